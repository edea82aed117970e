"""In which order followers get their snapshots."""

import pytest

from quoit.node.services import snapshots
from quoit.storage.memory import MemoryEngine
from tests.unit.node.harness import Client, Cluster


@pytest.mark.slow
def test_a_follower_whose_disk_hangs_keeps_others_waiting_only_once(monkeypatch):
    monkeypatch.setattr(snapshots, "KEEP_US", 3_000_000)
    monkeypatch.setattr(snapshots, "TRANSFERS_MAX", 1)
    cluster = Cluster(5, shards=4, replication_factor=5, log_tail_entries=1, flush_log_bytes=600)
    engines = cluster.engines
    cluster.stop(4)
    cluster.stop(5)
    cluster.settle()
    for number in range(60):
        Client(cluster, 1).ask("SET", f"k{number}", "x" * 200)
    monkeypatch.setattr(MemoryEngine, "is_behind", property(lambda self: self is engines[5]))
    cluster.start(5)
    cluster.pass_s(1)
    cluster.start(4)
    cluster.pass_s(3)
    assert len(list(engines[4].scan(b"m", b"n"))) == 60
    monkeypatch.undo()
    cluster.pass_s(4)
    assert len(list(engines[5].scan(b"m", b"n"))) == 60
