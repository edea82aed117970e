"""Pinned receipts must not use up the room that a full disk's log keeps for deletions."""

import pytest

from quoit.shard import forgetting
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.receipts.test_receipts import count


@pytest.mark.slow
def test_a_full_disk_takes_deletions_after_a_long_pipeline_was_repeated(monkeypatch):
    monkeypatch.setattr(forgetting, "FORGET_MS", 300)
    cluster = Cluster(1, segment_bytes=1 << 20)
    repeater, other = Client(cluster, 1), Client(cluster, 1)
    for number in range(5):
        other.ask("SET", f"k{number}", "v")
    count(repeater, 1, depth=600, again=600)
    for _ in range(600):
        repeater.send("INCR", "n")
    cluster.run()
    cluster.disks[1].full()
    log = cluster.nodes[1].disk.log
    before = log.left_bytes
    for number in range(5):
        cluster.pass_ms(1100, tick_ms=100)
        assert other.ask("DEL", f"k{number}") == b":1\r\n"
    assert before - log.left_bytes < 600 * 25, "deleting all these receipts would take less"
