"""The limits of plans that docs/explanation/placement.md states."""

import pytest

from quoit.base import limits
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
