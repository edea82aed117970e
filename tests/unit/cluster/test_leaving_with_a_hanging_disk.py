"""A node is replaced because its flushes hang. The new node causes a split, whose upper half never begins
on the old one."""

import pytest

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
