"""The limits of plans that docs/explanation/placement.md states."""

import pytest

from quoit.base import limits
from quoit.base.slots import META_SHARD
from quoit.cluster.planning import begin_plan
from quoit.node.disk import Disk
from tests.known_limits import beyond
from tests.unit.cluster.site import Site
from tests.unit.node.harness import Client


@pytest.mark.slow
def test_a_lower_factor_can_leave_the_only_replica_on_a_full_disk():
    site = Site(size=3, shards=1)
    site.settings(split=False)
    site.wait(1)
    full = site.state.shards[0].replicas[0]
    site.cluster.disks[full].free_bytes = lambda: limits.DISK_RESERVE_BYTES - 1
    site.wait(3)
    client = Client(site.cluster, 1)
    assert client.ask("SET", "k", "v") == b"+OK\r\n"

    site.settings(replication_factor=1)
    site.until(lambda: site.members_of(0) == (full,))
    assert client.ask("SET", "k", "v").startswith(b"-DISKFULL")

    site.settings(replication_factor=3)
    site.until(lambda: client.ask("SET", "k", "v") == b"+OK\r\n")
    del site.cluster.disks[full].free_bytes
    site.check_whole()


@pytest.mark.slow
def test_a_job_can_wait_for_a_lost_node_that_is_not_dead_yet():
    site = Site(size=4, shards=1, consensus="raft")
    site.settings(rebalance=False)
    site.wait(2)
    site.cluster.stop(3)
    site.join(4)
    site.wait(5)
    site.settings(rebalance=True)
    site.until(lambda: any("too few replicas that can be reached" in why for why in site.reasons()))
    site.wait(5)
    assert site.state.running() is not None
    members = [set(site.members_of(shard.id)) for shard in site.state.shards]
    assert {1, 2, 3, 4} in members
    assert min(len(nodes - {3}) for nodes in members) == 2
    assert not site.writer.refused

    site.insist("decommission", "n3")
    site.check_whole()


@pytest.fixture
def slow_disks(monkeypatch):
    """The disks in this list report log syncs of 300 ms."""
    slow = []
    monkeypatch.setattr(Disk, "take_slowest_us", lambda disk, now_us: 300_000 * (disk in slow))
    return slow


def apply_plan(site):
    """`quoit ring apply --no-wait`."""
    leader = site.cluster.members[site.cluster.leader(META_SHARD)]
    seen = leader.rebalancer.observed(site.cluster.clock.us)
    leader.cluster.propose(begin_plan(site.state, seen), lambda outcome: None)


@pytest.mark.slow
@pytest.mark.parametrize("applies", [True, beyond("only a plan balances the leaders", False)])
def test_a_node_that_was_slow_gets_its_share_of_the_leaderships_back(slow_disks, applies):
    site = Site(size=3, shards=3)
    cluster = site.cluster
    site.wait(2)
    slow_disks.append(cluster.nodes[2].disk)
    site.until(lambda: not cluster.nodes[2].serving)
    slow_disks.clear()
    site.wait(2)
    if applies:
        apply_plan(site)
    site.until(lambda: cluster.nodes[2].serving, 70)


@pytest.mark.slow
@pytest.mark.parametrize("rebalances", [True, False])
def test_a_lost_replica_is_replaced_although_another_one_has_moved_to_its_target(
    slow_disks, rebalances
):
    site = Site(size=4, shards=1)
    site.settings(rebalance=False, split=False)
    site.join(4)
    slow_disks.append(site.cluster.nodes[4].disk)
    site.cluster.stop(3)
    site.wait(8)
    site.insist("decommission", "n3")
    site.until(lambda: site.state.running())
    site.operate("move", 0, 4, source=1 if site.cluster.leader(0) == 2 else 2)
    slow_disks.clear()
    site.until(lambda: site.state.node(3).state == "removed")
    site.settings(rebalance=rebalances)
    site.until(lambda: set(site.members_of(0)) == {1, 2, 4}, 15)
    site.check_whole()
