"""An overloaded node gives its shards to faster leaders."""

import pytest

from tests.unit.node.agreement.test_old_reads import isolate
from tests.unit.node.harness import Cluster


def overload(cluster, node, seconds):
    """Time passes while the node measures slow turns."""
    for _ in range(2 * seconds):
        cluster.members[node].rebalancer.reports.lag_us = 900_000
        cluster.pass_ms(500, tick_ms=50)


@pytest.mark.slow
def test_an_overloaded_node_gives_up_a_shard_that_it_won_while_the_preferred_leader_stalled():
    cluster = Cluster(shards=1, meta_shard=True, give_back_after_us=10_000_000)
    cluster.pass_s(12)
    preferred = cluster.leader()
    isolate(cluster, preferred)
    cluster.pass_s(2)
    cluster.cut.clear()
    cluster.pass_s(2)
    winner = cluster.leader()
    assert winner != preferred
    overload(cluster, winner, 15)
    assert cluster.leader() != winner
