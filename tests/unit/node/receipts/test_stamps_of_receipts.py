"""Receipts are forgotten in order, so one whose stamp the log has not reached would keep all later ones."""

import pytest

from quoit.shard import forgetting, receipts
from tests.unit.node.expiry.test_clock_errors import HOUR_MS, Cluster
from tests.unit.node.harness import Client
from tests.unit.node.held_letters import key_in
from tests.unit.node.receipts.test_late_originals import UNCHANGED, connection, overtake


@pytest.mark.slow
@pytest.mark.parametrize("spans", [False, True])
def test_a_command_that_is_skipped_under_a_wrong_clock_keeps_no_later_receipt(monkeypatch, spans):
    monkeypatch.setattr(forgetting, "FORGET_MS", 1_000)
    cluster = Cluster(shards=2)
    key, far = key_in(cluster, 0), key_in(cluster, 1)
    words = ("MSET", key, "1", far, "1") if spans else ("INCR", key)
    overtake(cluster, key_in(cluster, 0, "later"), 2)
    wrong = cluster.clocks[cluster.leader()]
    wrong.ahead_ms = 1000 * HOUR_MS
    assert connection(cluster, 2, depth=2, again=2).ask(*words).startswith(UNCHANGED)
    leader = cluster.move_leader()
    wrong.ahead_ms = 0

    def is_kept():
        kept = cluster.engines[leader].scan(*receipts.receipts_range(0))
        return any(b"secret" in receipt for _, receipt in kept)

    Client(cluster, leader).ask("SET", key, "secret")
    Client(cluster, cluster.follower()).ask("GETDEL", key)
    assert is_kept()
    for _ in range(2):
        cluster.pass_s(2)
        Client(cluster, leader).ask("SET", key, "v")
    assert not is_kept()
