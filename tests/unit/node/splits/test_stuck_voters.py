"""A voter whose disk is nearly full leaves out a large write and all later entries. It still answers, flushes
and reports room, but no split or merge may count on it."""

import pytest

from quoit.base import limits
from tests.unit.node.disk.test_room_for_splits import ONE, split_beside
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_merging import lead
from tests.unit.node.splits.test_shard_orders import LOWER, UPPER
from tests.unit.node.splits.test_splitting import OK, split

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("consensus", ["raft", "paxos"])]
LARGE = "v" * (3 << 20)


def nearly_fill(cluster, *numbers):
    for number in numbers:
        cluster.disks[number].free_bytes = lambda: limits.DISK_RESERVE_BYTES + (1 << 20)
    cluster.pass_ms(600)


def test_a_split_does_not_count_on_a_stuck_voter_in_place_of_a_full_one(consensus):
    cluster = Cluster(consensus=consensus)
    leader = cluster.leader()
    stuck, full = cluster.followers()
    nearly_fill(cluster, stuck)
    assert Client(cluster, leader).ask("SET", LOWER, LARGE) == OK
    client = split_beside(cluster, [full], [full])
    assert client.ask("GET", "a") == ONE
    assert cluster.nodes[leader].replicas[0].state.epoch == 0

    del cluster.disks[stuck].free_bytes
    cluster.pass_s(6)
    assert cluster.nodes[leader].replicas[0].state.epoch == 1
    assert client.ask("GET", "a") == ONE


def two_shards(consensus):
    """Node 1 leads the lower shard, and node 2 the upper one."""
    cluster = Cluster(consensus=consensus)
    split(cluster)
    lead(cluster, 0, 1)
    lead(cluster, 1, 2)
    return cluster


def request_merge(cluster):
    """Repeat the request for two seconds, as the leader of the cluster's record does."""
    for _ in range(20):
        cluster.members[2].splitting.give(1, 0, 1)
        cluster.pass_ms(100)


def check_merge_waits_for_room(cluster, *numbers):
    client = Client(cluster, 2)
    assert client.ask("SET", UPPER, "0") == OK
    cluster.pass_s(3)
    request_merge(cluster)
    assert client.ask("INCR", UPPER) == b":1\r\n"

    for number in numbers:
        del cluster.disks[number].free_bytes
    cluster.pass_s(3)
    request_merge(cluster)
    assert cluster.nodes[1].replicas[0].state.taken == (1,)
    assert client.ask("GET", UPPER) == ONE


def test_no_slots_are_given_to_a_leader_whose_replica_of_the_giver_is_stuck(consensus):
    cluster = two_shards(consensus)
    nearly_fill(cluster, 1)
    assert Client(cluster, 2).ask("SET", UPPER, LARGE) == OK
    check_merge_waits_for_room(cluster, 1)


def test_no_slots_are_given_to_a_shard_whose_quorum_is_stuck(consensus):
    cluster = two_shards(consensus)
    nearly_fill(cluster, 2, 3)
    Client(cluster, 1).send("SET", LOWER, LARGE)
    check_merge_waits_for_room(cluster, 2, 3)
