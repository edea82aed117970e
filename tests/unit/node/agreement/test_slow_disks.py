"""Shards get a leader although each log write takes longer than an election time-out."""

import pytest

from tests.unit.node.harness import Client, Cluster

STEP_MS = 50


def restart(cluster):
    for number in list(cluster.nodes):
        cluster.power_off(number)
    for number in range(1, cluster.size + 1):
        cluster.start(number)


def gets_leaders(cluster, write_ms, fast=(), shards=1):
    """Whether all shards are served within the time of 12 log writes."""
    cluster.held = set(cluster.nodes) - set(fast)
    began = {}
    for now_ms in range(0, 12 * write_ms, STEP_MS):
        for number in list(cluster.writes):
            if now_ms - began.setdefault(number, now_ms) >= write_ms:
                del began[number]
                cluster.persist(number)
        cluster.pass_ms(STEP_MS, STEP_MS)
        if len({shard for node in cluster.nodes.values() for shard in node.serving}) == shards:
            return True
    return False


@pytest.mark.parametrize(("size", "write_ms"), [(1, 700), (2, 400), (3, 800), (3, 2_000), (5, 800)])
def test_a_cluster_with_slow_disks_starts(size, write_ms):
    cluster = Cluster(size, replication_factor=size)
    restart(cluster)
    assert gets_leaders(cluster, write_ms)


@pytest.mark.parametrize(("size", "fast"), [(3, 0), (3, 1), (5, 2)])
def test_a_dead_leader_is_replaced_although_that_needs_the_vote_of_a_slow_node(size, fast):
    cluster = Cluster(size, replication_factor=size)
    cluster.power_off(cluster.leader())
    assert gets_leaders(cluster, 900, list(cluster.nodes)[:fast])


@pytest.mark.only("paxos")
@pytest.mark.parametrize("fast", [(), (1,)])
def test_a_write_all_leader_waits_for_slow_promises(fast):
    cluster = Cluster(3, quorum="all")
    restart(cluster)
    assert gets_leaders(cluster, 900, fast)


def test_the_child_of_a_split_gets_a_leader():
    cluster = Cluster(3)
    assert cluster.members[cluster.leader()].splitting.begin(0, 7_000, 1, 0) == ""
    assert gets_leaders(cluster, 900, shards=2)


def test_a_candidate_whose_disk_hangs_holds_up_no_election():
    cluster = Cluster(5, replication_factor=5)
    cluster.power_off(cluster.leader())
    first, *others = cluster.nodes
    cluster.held = {first}
    cluster.nodes[first].replicas[0].core.campaign_soon(0)
    assert gets_leaders(cluster, 150, others)


def write_slowly(cluster, client, count):
    """Each disk needs 1.2 s for each of these writes."""
    for _ in range(count):
        cluster.held = set(cluster.nodes)
        client.send("INCR", "n")
        cluster.pass_ms(1_200, STEP_MS)
        cluster.held = set()
        cluster.pass_ms(STEP_MS, STEP_MS)


def test_a_leader_stays_if_all_disks_are_equally_slow():
    cluster = Cluster()
    client = Client(cluster, cluster.leader())
    term = client.node.replicas[0].core.term
    write_slowly(cluster, client, 3)
    assert client.node.replicas[0].core.term == term
    assert list(client.replies.values()) == [b":1\r\n", b":2\r\n", b":3\r\n"]


@pytest.mark.parametrize("which", [0, 1])
def test_a_slow_leader_hands_over_to_the_first_follower_that_is_fast_again(which):
    cluster = Cluster()
    client = Client(cluster, cluster.leader())
    fast = cluster.followers()[which]
    write_slowly(cluster, client, 1)
    cluster.held = set(cluster.nodes) - {fast}
    client.send("INCR", "n")
    cluster.pass_ms(1_100, STEP_MS)
    cluster.held = set()
    cluster.pass_ms(STEP_MS, STEP_MS)
    assert cluster.leader() == fast
