"""Receipts that a merge brings stay for their two minutes, whatever their stamps are. Others still go."""

import pytest

from quoit.node.node import Node
from quoit.shard import forgetting, retiming
from quoit.shard.receipts import receipts_range, renewed
from tests.known_limits import beyond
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


@pytest.mark.slow
@pytest.mark.parametrize(
    ("pop", "writers"),
    [
        ("LPOP q", "ab"),
        beyond("each merge renews the receipts of pops that both shards have", "BLPOP q 0", "ab"),
        beyond("an idle half brings back what the other has forgotten", "LPOP q", "b"),
    ],
)
def test_a_receipt_goes_although_its_shard_keeps_splitting_and_merging(monkeypatch, pop, writers):
    monkeypatch.setattr(Node, "check", lambda node: None)
    monkeypatch.setattr(forgetting, "FORGET_MS", FORGET_MS)
    cluster = Cluster()
    other = Client(cluster, cluster.leader())
    other.ask("RPUSH", "q", "job", "secret")
    worker = Client(cluster, cluster.follower())
    assert b"job" in worker.ask("BLPOP", "q", "0")
    assert b"secret" in connection(cluster, other.number).ask(*pop.split())
    for child in range(1, 13):
        split(cluster, child=child)
        for _ in range(4):
            for key in writers:  # The upper half has "a", and the lower one "b".
                other.ask("INCR", key)
            cluster.pass_ms(FORGET_MS // 16, tick_ms=50)
        giver = other.node.serving[child]
        assert cluster.members[other.number].splitting.give(child, 0, giver.state.epoch) == ""
        cluster.pass_ms(300)
        assert child in other.node.serving[0].state.taken
    kept = cluster.engines[other.number].scan(*receipts_range(0))
    assert not any(b"secret" in receipt for _, receipt in kept)
