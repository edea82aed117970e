"""Receipts go after their two minutes, and no earlier, although the shard has a new leader or is new."""

import pytest

from quoit.shard import forgetting, receipts
from tests.unit.node.expiry.test_clock_errors import HOUR_MS, Cluster
from tests.unit.node.harness import Client
from tests.unit.node.held_letters import key_in
from tests.unit.node.receipts.test_late_originals import connection
from tests.unit.node.splits.test_splitting import split

pytestmark = pytest.mark.slow
FORGET_MS = 4_000


@pytest.fixture
def cluster(monkeypatch):
    """Its shard has a receipt with the reply `secret`."""
    monkeypatch.setattr(forgetting, "FORGET_MS", FORGET_MS)
    cluster = Cluster()
    plain = Client(cluster, cluster.leader())
    plain.ask("SET", "a", "secret")
    assert b"secret" in connection(cluster, cluster.leader()).ask("GETDEL", "a")
    for _ in range(3):
        cluster.pass_ms(FORGET_MS // 8, tick_ms=50)
        plain.ask("SET", "a", "later")
    return cluster


def is_kept_after_a_write(cluster, shard):
    leader = cluster.leader(shard)
    Client(cluster, leader).ask("SET", key_in(cluster, shard, "other"), "v")
    kept = cluster.engines[leader].scan(*receipts.receipts_range(shard))
    return any(b"secret" in receipt for _, receipt in kept)


def new_leader(cluster):
    cluster.move_leader()
    return 0


def new_shard(cluster):
    split(cluster)
    return 1


@pytest.mark.parametrize("change", [new_leader, new_shard])
def test_the_first_write_after_a_change_forgets_old_receipts(cluster, change):
    cluster.pass_ms(FORGET_MS * 5 // 4, tick_ms=50)
    assert not is_kept_after_a_write(cluster, change(cluster))


@pytest.mark.parametrize("change", [new_leader, new_shard])
def test_young_receipts_stay_after_a_change_although_the_clocks_have_jumped(cluster, change):
    for clock in cluster.clocks.values():
        clock.ahead_ms = HOUR_MS
    assert is_kept_after_a_write(cluster, change(cluster))


@pytest.mark.parametrize("change", [new_leader, new_shard])
def test_a_clock_that_was_ahead_for_a_while_makes_no_later_receipt_old(monkeypatch, change):
    monkeypatch.setattr(forgetting, "FORGET_MS", FORGET_MS)
    cluster = Cluster()
    leader = cluster.leader()
    for number in cluster.followers():
        cluster.clocks[number].ahead_ms = HOUR_MS
    for _ in range(10):
        Client(cluster, leader).ask("SET", "a", "secret")
        cluster.pass_ms(FORGET_MS // 8, tick_ms=50)
    for clock in cluster.clocks.values():
        clock.ahead_ms = 0
    assert b"secret" in connection(cluster, leader).ask("GETDEL", "a")
    assert is_kept_after_a_write(cluster, change(cluster))
