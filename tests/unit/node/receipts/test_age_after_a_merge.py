"""Receipts that a merge brings stay for their two minutes, whatever their stamps are."""

import pytest

from quoit.shard import forgetting, retiming
from quoit.shard.receipts import renewed
from tests.unit.node.expiry.test_clock_errors import HOUR_MS, Cluster
from tests.unit.node.harness import Client
from tests.unit.node.held_letters import key_in
from tests.unit.node.receipts.test_late_originals import connection
from tests.unit.node.splits.test_splitting import merge, split

FORGET_MS = 8_000


@pytest.mark.slow
def test_a_write_counts_once_if_a_merge_has_left_its_receipt_an_early_stamp(monkeypatch):
    """Leaders of builds up to bd7f650c do that. tests/upgrade/test_receipt_ages.py runs one."""
    monkeypatch.setattr(forgetting, "FORGET_MS", FORGET_MS)
    monkeypatch.setattr(
        retiming, "renewed", lambda records, now_ms: renewed(records, now_ms - HOUR_MS)
    )
    cluster = Cluster()
    split(cluster)
    lower, upper = key_in(cluster, 0), key_in(cluster, 1)
    for _ in range(10):
        Client(cluster, cluster.leader()).ask("SET", lower, "v")
        cluster.pass_ms(FORGET_MS // 8, tick_ms=50)
    assert connection(cluster, 1).ask("INCR", upper) == b":1\r\n"
    merge(cluster)
    cluster.move_leader()
    Client(cluster, cluster.leader()).ask("SET", lower, "v")
    assert connection(cluster, 1, again=1).ask("INCR", upper) == b":1\r\n"
