"""A write-all voter loses the other voters and elects itself. Only a replica without a vote learns that."""

import pytest

from tests.unit.node.harness import Client, Cluster

pytestmark = [pytest.mark.slow, pytest.mark.only("paxos")]

ONE = b"$1\r\n1\r\n"


def with_guest(role):
    """Returns a cluster in which `k` is 1, its leader, the two followers, and the node without a vote."""
    cluster = Cluster(4, quorum="all")
    leader = cluster.leader()
    core = cluster.nodes[leader].replicas[0].core
    first = core.members
    (guest,) = (node for node in cluster.nodes if node not in first.voters)
    members = first.with_observers((guest,)) if role == "observer" else first.with_learner(guest)
    core.change(members, cluster.clock.us)
    cluster.pass_s(1)
    Client(cluster, leader).ask("SET", "k", "1")
    return cluster, leader, [node for node in first.voters if node != leader], guest


def read(cluster, node):
    client = Client(cluster, node)
    ticket = client.send("GET", "k")
    cluster.pass_ms(100)
    return client.replies.get(ticket)


@pytest.mark.parametrize(
    ("role", "was_away"), [("observer", False), ("observer", True), ("learner", True)]
)
def test_the_leader_goes_on_reading_while_that_voter_is_away(role, was_away):
    cluster, leader, (near, far), guest = with_guest(role)
    for node in (leader, near):
        cluster.disconnect(far, node)
        if was_away:
            cluster.disconnect(guest, node)
    assert Client(cluster, leader).ask("SET", "open", "1") is None
    cluster.pass_s(2)
    for node in (leader, near) if was_away else ():
        cluster.connect(guest, node)
    cluster.pass_s(1)
    assert [read(cluster, node) for node in (leader, near)] == [ONE, ONE]

    for node in (leader, near):
        cluster.connect(far, node)
    cluster.pass_s(3)
    assert Client(cluster, guest).ask("SET", "k", "2") == b"+OK\r\n"
    cluster.pass_ms(100)
    assert len({node.replicas[0].state.applied_index for node in cluster.nodes.values()}) == 1


def test_the_leader_outbids_an_observers_ballot_when_all_voters_answer():
    """The voter that used this ballot may have lost its log."""
    cluster, leader, _, guest = with_guest("observer")
    observer = cluster.nodes[guest].replicas[0].core
    observer.become_follower(observer.next_ballot(), 0, cluster.clock.us)
    cluster.pass_s(3)
    assert Client(cluster, leader).ask("SET", "k", "2") == b"+OK\r\n"
    cluster.pass_ms(100)
    assert observer.applied_index == cluster.nodes[leader].replicas[0].core.applied_index


@pytest.mark.parametrize("how", ["closed", "silent"])
@pytest.mark.parametrize("dies", [False, True])
def test_the_observer_finds_the_serving_leader_of_a_shard_that_a_split_has_created(how, dies):
    """Leaders of such shards announce themselves before they serve."""
    cluster, leader, _, guest = with_guest("observer")
    assert cluster.members[leader].splitting.begin(0, 1, 1, 0) == ""
    cluster.pass_s(2)
    far = next(node for node in cluster.followers(1) if node != guest)
    for node in sorted(cluster.nodes.keys() - {far, guest}):
        if how == "closed":
            cluster.disconnect(far, node)
        else:
            cluster.slow |= {(far, node), (node, far)}
    cluster.pass_s(2)
    if dies:
        cluster.stop(far)
    client = Client(cluster, guest)
    # Each election of that voter draws the observer away for a moment, so several reads may fail.
    for _ in range(20):
        client.send("GET", "k")
        cluster.pass_s(1)
        if ONE in client.replies.values():
            break
    assert ONE in client.replies.values()
