"""A node is replaced because its flushes hang. The new node causes a split, whose upper half never begins
on the old one."""

import pytest

from quoit.cluster.membership import Request
from quoit.cluster.state import REMOVED
from tests.unit.cluster.site import Site

pytestmark = pytest.mark.slow


@pytest.fixture
def split():
    site = Site(4, shards=1)
    site.cluster.still.add(3)
    site.join(4)
    site.until(lambda: site.cluster.nodes[3].shards.unborn)
    return site


@pytest.fixture
def site(split):
    site = split
    site.insist("decommission", "n3")
    site.until(lambda: not site.cluster.nodes[3].replicas)
    return site


def test_it_reports_the_half_as_long_as_it_is_a_member(split):
    member = split.cluster.members[3]
    (half,) = member.shards.unborn
    reports = member.rebalancer.reports
    assert reports.report(0).replicas == len(member.shards.replicas) + 1
    split.until(lambda: half in member.announcements.known)
    assert reports.report(0).replicas == len(member.shards.replicas) + 1


def test_it_is_removed_while_it_runs(site):
    site.until(lambda: site.state.node(3).state == REMOVED, 20)
    site.wait(5)
    site.check_whole()


def test_it_is_removed_once_it_is_stopped(site):
    site.cluster.stop(3)
    site.until(lambda: site.state.node(3).state == REMOVED, 20)
    site.wait(5)
    site.check_whole()


@pytest.mark.xfail(strict=True, reason="A split does not wait for a flush that hangs.")
def test_a_split_keeps_all_keys_available_if_the_quorum_needs_the_node():
    site = Site(3, shards=1, replication_factor=2)
    follower = next(one for one in site.members_of(0) if one != site.cluster.leader(0))
    site.cluster.still.add(follower)
    site.wait(16)
    assert not site.writer.refused


def _add_it_again(site, shard):
    """Move the shard off the node, and begin to add it again. Shard 1 is the half, and 2 a part of it."""
    cluster = site.cluster
    site.until(lambda: site.state.jobs and not site.state.running())
    site.operate("move", shard, min({1, 2, 4}.difference(site.members_of(shard))), 3)
    site.settings(rebalance=False)
    site.wait(2)
    request = Request(kind="add-replica", shard=shard, node=3)
    return cluster.members[cluster.leader(shard)].membership.begin(request)


@pytest.mark.parametrize("shard", [1, 2])
def test_a_new_replica_does_not_wait_for_ever_for_the_slots_of_the_half(split, shard):
    """No plan is made for any shard while the operation runs."""
    operation = _add_it_again(split, shard)
    split.cluster.pass_s(32)
    assert "its disk is full or hangs" in operation.reason
    split.insist("decommission", "n3")
    split.until(lambda: split.state.node(3).state == REMOVED, 20)


def test_it_gets_a_new_replica_when_the_flush_has_ended(split):
    operation = _add_it_again(split, 1)
    split.wait(2)
    split.cluster.still.clear()
    split.until(lambda: operation.state == "done", 20)
