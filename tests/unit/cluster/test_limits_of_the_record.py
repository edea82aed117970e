"""What the cluster's record cannot do while it lacks a majority, or its leader is busy."""

import pytest

from quoit.base.slots import META_SHARD
from tests.known_limits import beyond
from tests.unit.cluster.site import NotYet, Site
from tests.unit.cluster.test_paused_leader import compute

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    "copies", [1, beyond("the record has no majority without the other node", 2)]
)
def test_one_of_two_nodes_declares_the_other_dead(copies):
    site = Site(2, founders=(1, 2), shards=1, replication_factor=copies)
    site.settings(dead_after_s=10, split=False)
    site.wait(2)
    other = site.cluster.follower(META_SHARD)
    site.cluster.stop(other)
    site.wait(30)
    assert site.state.node(other).state == "dead"


@pytest.mark.parametrize(
    "loses_another", [False, beyond("the record needs a majority without it", True, raises=NotYet)]
)
def test_a_removed_node_of_three_can_be_taken_back(loses_another):
    site = Site(3, shards=1)
    site.settings(split=False, replication_factor=2)
    site.insist("decommission", "n3")
    site.until(lambda: site.state.node(3).state == "removed")
    site.wait(2)
    if loses_another:
        site.cluster.stop(2)
    site.wait(2)
    site.command("recommission", "n3")
    assert site.state.node(3).state != "removed"


@pytest.mark.parametrize(
    "milliseconds", [5_000, beyond("a leader that reads nothing for 6 s decides nothing", 7_000)]
)
def test_a_leader_that_runs_very_long_commands_declares_a_node_dead(milliseconds):
    site = Site(founders=(1, 2, 3, 4), shards=1)
    site.settings(dead_after_s=10, split=False)
    site.wait(2)
    cluster, leader = site.cluster, site.cluster.leader(META_SHARD)
    cluster.stop(4)
    site.wait(7)
    for _ in range(0, 40_000, milliseconds):
        compute(cluster, leader, milliseconds)
    assert site.state.node(4).state == "dead"


@pytest.mark.parametrize(
    "milliseconds", [200, beyond("no majority has answered the leader recently", 1_000)]
)
def test_a_leader_that_runs_long_commands_in_a_row_splits_a_shard(milliseconds):
    site = Site(founders=(1, 2, 3, 4), shards=1)
    cluster, leader = site.cluster, site.cluster.leader(META_SHARD)
    assert len(site.state.shards) == 1
    cluster.still = {leader}
    for _ in range(0, 30_000, milliseconds):
        compute(cluster, leader, milliseconds)
        if leader in cluster.flushes:
            cluster.flush(leader)
    assert len(site.state.shards) > 1
