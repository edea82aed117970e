"""A voter whose disk is nearly full leaves out a large write and all later entries. It still answers, flushes
and reports room, but no split or merge may count on it."""

import pytest

from quoit.base import limits
from tests.unit.node.disk.test_room_for_splits import ONE, split_beside
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_shard_orders import LOWER
from tests.unit.node.splits.test_splitting import OK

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
