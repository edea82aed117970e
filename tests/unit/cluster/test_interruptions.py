"""What the cluster finishes by itself: after a cancelled job, and after a move that nobody follows."""

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.planning import cancel_job
from tests.unit.cluster.site import Refused, Site

pytestmark = pytest.mark.slow


def with_spare_node(**more):
    """All shards are on n1 to n3. n4 is empty, and rebalance is off."""
    site = Site(**more)
    site.settings(rebalance=False, split=False, rebalance_moves=1, dead_after_s=8)
    site.join(4)
    site.until(lambda: site.state.node(4).state == "live")
    return site


def cancel(site):
    """`quoit job cancel`, as soon as a job runs."""
    site.until(lambda: site.state.running())
    site.until(lambda: any(one.cluster.leads for one in site.cluster.members.values()))
    leader = site.cluster.members[site.cluster.leader(META_SHARD)]
    seen = leader.rebalancer.observed(site.cluster.clock.us)
    change = cancel_job(site.state, seen, site.state.running().id, "cancelled by request")
    leader.cluster.propose(change, lambda outcome: None)
    site.until(lambda: not site.state.running())


def has_replicas(site, node):
    return any(node in site.members_of(shard.id) for shard in site.state.shards)


def test_a_node_that_dies_during_its_paused_decommission_is_rebuilt():
    site = with_spare_node()
    site.insist("decommission", "n3")
    cancel(site)
    site.settings(rebalance=True)
    site.cluster.stop(3)
    site.wait(6)
    assert len(site.state.jobs) == 1 and has_replicas(site, 3)
    site.until(lambda: site.state.node(3).state == "removed", 30)
    site.check_whole()


def test_the_decommission_of_a_dead_node_can_be_paused():
    site = with_spare_node()
    site.cluster.stop(3)
    site.until(lambda: site.state.node(3).state == "dead")
    site.wait(2)
    site.insist("decommission", "n3")
    cancel(site)
    site.wait(12)
    assert len(site.state.jobs) == 1 and has_replicas(site, 3)


def test_a_node_that_dies_after_its_decommission_was_taken_back_is_rebuilt():
    """The other nodes are then those for which the cancelled job was planned."""
    site = with_spare_node()
    site.insist("decommission", "n3")
    cancel(site)
    site.insist("recommission", "n3")
    site.cluster.stop(3)
    site.until(lambda: site.state.node(3).state == "dead")
    site.settings(rebalance=True)
    site.until(lambda: not has_replicas(site, 3), 20)


def test_a_cancelled_rebuild_goes_on_when_the_dead_node_is_removed():
    site = with_spare_node()
    site.cluster.stop(3)
    site.until(lambda: site.state.node(3).state == "dead")
    site.settings(rebalance=True)
    cancel(site)
    site.wait(6)
    assert len(site.state.jobs) == 1 and has_replicas(site, 3)
    site.insist("remove", "n3")
    site.until(lambda: not has_replicas(site, 3), 20)


def test_nobody_is_told_to_wait_until_a_decommissioned_node_is_declared_dead():
    site = with_spare_node()
    site.insist("decommission", "n3")
    cancel(site)
    site.cluster.stop(3)
    site.wait(3)
    site.settings(replication_factor=4)
    with pytest.raises(Refused, match=r"add a node first.*decommission n3$"):
        site.command("remove", "n3")
