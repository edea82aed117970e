"""With write-all, a voter that is cut off elects itself again and again. No report counts it as a leader."""

import msgspec
import pytest

from quoit.cli.status import sentence
from quoit.gateways.admin.health import leaderless, losses
from quoit.gateways.resp.commands.cluster import _info
from tests.unit.cluster.test_observers import observed_site
from tests.unit.node.harness import Client, Cluster

pytestmark = [pytest.mark.slow, pytest.mark.only("paxos")]


def _cut_off(cluster, site, how):
    for inside in site:
        for outside in sorted(cluster.nodes.keys() - site):
            if how == "closed":
                cluster.disconnect(inside, outside)
            else:
                cluster.slow.add((inside, outside))
            if how == "silent":
                cluster.slow.add((outside, inside))


def _heal(cluster):
    cluster.release()
    for link in sorted(cluster.cut):
        cluster.connect(*link)
    cluster.pass_s(3)
    assert not any(leaderless(member.status()) for member in cluster.members.values())


def _check_that_no_leader_is_named(cluster, site):
    elected = set()
    for _ in range(60):
        cluster.pass_ms(50)
        for node in site:
            if cluster.nodes[node].replicas[0].core.leader in site:
                elected.add(node)
                status = cluster.members[node].status()
                assert 0 in leaderless(status)
                assert "cluster_state:fail" in _info(status)
                is_healthy, text = sentence(msgspec.to_builtins(status))
                assert not is_healthy and "or reads" not in text
    assert elected == site


@pytest.mark.parametrize("how", ["closed", "silent"])
@pytest.mark.parametrize(("voters", "inside"), [(2, 1), (3, 1), (5, 2)])
def test_a_minority_names_no_leader_but_goes_on_reading(voters, inside, how):
    cluster = Cluster(voters, quorum="all", replication_factor=voters)
    Client(cluster, 1).ask("SET", "k", "v")
    cluster.pass_s(1)
    site = set(cluster.followers()[:inside])
    _cut_off(cluster, site, how)
    cluster.pass_s(5)
    _check_that_no_leader_is_named(cluster, site)
    assert Client(cluster, min(site)).ask("EXISTS", "k") == b":1\r\n"
    _heal(cluster)


def test_a_voter_whose_own_messages_are_lost_does_not_name_itself():
    cluster = Cluster(quorum="all")
    site = {cluster.follower()}
    _cut_off(cluster, site, "silent")
    cluster.pass_s(2)
    cluster.slow = {link for link in cluster.slow if link[0] in site}
    _check_that_no_leader_is_named(cluster, site)
    _heal(cluster)


def test_an_observer_does_not_name_the_voter_with_which_it_is_cut_off():
    cluster = observed_site(consensus="paxos", quorum="all", shards=1).cluster
    site = {cluster.leader(), 4}
    _cut_off(cluster, site, "closed")
    cluster.pass_s(2)
    _check_that_no_leader_is_named(cluster, site)
    _heal(cluster)


def test_a_leader_counts_again_when_a_majority_answers_although_it_cannot_commit():
    cluster = Cluster(quorum="all")
    cluster.stop(3)
    cluster.disconnect(1, 2)
    cluster.pass_s(3)
    cluster.connect(1, 2)
    cluster.pass_s(3)
    assert not any(leaderless(cluster.members[node].status()) for node in (1, 2))


@pytest.mark.parametrize("how", ["election", "hand-over"])
def test_an_ordinary_leader_counts_before_anybody_has_answered_it(how):
    cluster = Cluster(quorum="all")
    for node in cluster.nodes:
        _cut_off(cluster, {node}, "closed")
    cluster.pass_s(3)
    _heal(cluster)
    former, named = cluster.leader(), []

    def look(source, target, frame):
        core = cluster.nodes[source].replicas[0].core
        if core.is_leader and not core.contact.acknowledged:
            named.append(cluster.members[source].status().shards[0].leader)
        return frame

    cluster.edit = look
    if how == "election":
        cluster.stop(former)
    else:
        cluster.nodes[former].shards.hand_over(cluster.clock.us)
    cluster.pass_s(2)
    assert named and all(named)


def test_a_follower_that_its_leader_does_not_hear_learns_that_writes_have_stopped():
    cluster = Cluster(2, quorum="all", replication_factor=2)
    follower = cluster.follower()
    # A hanging disk keeps it from electing itself.
    cluster.held.add(follower)
    cluster.slow.add((follower, cluster.leader()))
    cluster.pass_s(3)
    for _ in range(60):
        cluster.pass_ms(50)
        status = cluster.members[follower].status()
        assert leaderless(status) or losses(status)
    cluster.held.clear()
    _heal(cluster)
    assert not any(losses(member.status()) for member in cluster.members.values())


@pytest.mark.parametrize("how", ["closed", "silent"])
def test_a_node_without_a_replica_keeps_the_serving_leader_of_a_shard_that_a_split_has_created(how):
    cluster = Cluster(4, quorum="all")
    assert cluster.members[cluster.leader()].splitting.begin(0, 1, 1, 0) == ""
    cluster.pass_s(4)
    leader = cluster.leader(1)
    voters = cluster.nodes[leader].replicas[1].core.members.voters
    (outsider,) = cluster.nodes.keys() - set(voters)
    far = next(node for node in voters if node != leader)
    client = Client(cluster, outsider)
    assert client.ask("SET", "k", "1") == b"+OK\r\n"
    for node in set(voters) - {far}:
        if how == "closed":
            cluster.disconnect(far, node)
        else:
            cluster.slow |= {(far, node), (node, far)}
    cluster.pass_s(5)
    assert client.ask("GET", "k") == b"$1\r\n1\r\n"
