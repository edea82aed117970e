"""Chunks of snapshots and acknowledgements that are sent again."""

import pytest

from quoit.cluster.membership import Request
from quoit.storage.memory import MemoryEngine
from tests.unit.node.harness import Client, Cluster

pytestmark = pytest.mark.slow


def copying(size, **settings):
    """Node 1 is about to copy two values of this size to node 2."""
    cluster = Cluster(2, founders=(1,), replication_factor=1, **settings)
    for key in "ab":
        assert Client(cluster, 1).ask("SET", key, "v" * size) == b"+OK\r\n"
    cluster.members[1].membership.begin(Request(kind="add-replica", shard=0, node=2))
    return cluster


def let_follower_lag(cluster, patch):
    patch.setattr(MemoryEngine, "is_behind", property(lambda one: one is cluster.engines[2]))


def check_that_the_copy_takes_half_a_minute(cluster):
    """docs/reference/limits.md states this limit."""
    cluster.pass_s(25)
    assert not cluster.nodes[2].counters["snapshots_installed"]
    cluster.pass_s(8)
    assert cluster.nodes[2].counters["snapshots_installed"] == 1


def test_a_large_first_chunk_waits_long_after_the_disk_has_lagged_briefly(monkeypatch):
    cluster = copying(10 << 20)
    with monkeypatch.context() as patch:
        let_follower_lag(cluster, patch)
        cluster.pass_s(1)
    check_that_the_copy_takes_half_a_minute(cluster)


def test_a_large_chunk_waits_long_after_the_disk_was_briefly_full():
    cluster = copying(10 << 20, snapshot_bytes_per_s=10 << 20)
    cluster.pass_ms(500)
    cluster.disks[2].full()
    cluster.pass_s(1)
    cluster.disks[2].full(False)
    check_that_the_copy_takes_half_a_minute(cluster)


def test_a_restarted_leader_ignores_the_acknowledgement_of_its_earlier_transfer(monkeypatch):
    cluster = copying(100_000, snapshot_bytes_per_s=1000)
    cluster.pass_s(1)
    _, old = cluster.members[2].membership.incoming.answered[0]
    let_follower_lag(cluster, monkeypatch)
    cluster.stop(1)
    cluster.start(1)
    cluster.pass_s(2)
    cluster.nodes[2].on_peer(1, False)
    cluster.nodes[2].on_peer(1, True)
    cluster.run()
    sending = cluster.members[1].snapshots.sending[0, 2]
    assert sending.chunk.number == old.number
    assert not sending.ready
