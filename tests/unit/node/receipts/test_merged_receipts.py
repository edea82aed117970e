"""What a merge does with receipts that have changed or were forgotten in one of the two shards."""

import pytest

from quoit.base import limits
from quoit.node.numbering import Claim, Counted
from quoit.node.services import waiting
from quoit.shard import forgetting
from quoit.storage.log import Log
from tests.unit.node.backups.test_backup_merges import drop_given_replies, give, take
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.receipts.test_receipts import count, lose_replies
from tests.unit.node.splits.test_splitting import merge, split


def increment(cluster, number, *, again):
    client = Client(cluster, 1)
    client.session.numbering = Counted(Claim(b"%08d" % number, 1, again=again), 1)
    return client.ask("INCR", "a")


def test_a_merge_ends_although_dropped_replies_have_made_the_shard_too_large(monkeypatch):
    monkeypatch.setattr(limits, "BATCH_BYTES_MAX", 2_000)
    cluster = Cluster(1, shards=2)
    for number in range(20):
        increment(cluster, number, again=0)
    give(cluster, 1, 0)
    drop_given_replies(cluster, 1)
    take(cluster, 0)
    assert increment(cluster, 0, again=1).startswith(b"-UNKNOWN this was applied")
    assert Client(cluster, 1).ask("GET", "a") == b"$2\r\n20\r\n"


@pytest.mark.slow
def test_a_merge_does_not_bring_back_a_job_that_another_worker_has_got(monkeypatch):
    monkeypatch.setattr(forgetting, "FORGET_MS", 2_000)
    monkeypatch.setattr(forgetting, "LASTING_MS", 250)
    monkeypatch.setattr(waiting, "_RECEIPT_US", 500_000)
    cluster = Cluster()
    other = Client(cluster, cluster.leader())
    first, second = (Client(cluster, number) for number in cluster.followers())
    count(first, 1, again=1)
    first.ask("BLPOP", "b", "0")
    lose_replies(cluster, first.number)
    other.ask("RPUSH", "b", "job")
    # The new shard gets a copy of the receipt with the job. It has no writes, so it never forgets that.
    split(cluster)
    first.node.commands.close_session(first.session)
    cluster.edit = None
    cluster.disconnect(first.number, other.number)
    cluster.connect(first.number, other.number)
    cluster.pass_ms(300, tick_ms=50)
    assert other.ask("LPOP", "b") == b"$3\r\njob\r\n"
    count(second, 1, again=1)
    second.ask("BLPOP", "b", "0")
    for _ in range(16):
        other.ask("INCR", "{b}busy")
        cluster.pass_ms(250, tick_ms=50)
    merge(cluster)
    other.ask("RPUSH", "b", "next")
    cluster.pass_s(1)
    assert second.replies == {1: b"*2\r\n$1\r\nb\r\n$4\r\nnext\r\n"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("pop", "reply"),
    [
        (("BLPOP", "b", "0"), b"*2\r\n$1\r\nb\r\n$3\r\njob\r\n"),
        (("BLMOVE", "b", "{b}busy", "LEFT", "LEFT", "0"), b"$3\r\njob\r\n"),
    ],
    ids=["BLPOP", "BLMOVE"],
)
def test_a_merge_keeps_the_receipt_of_a_job_for_which_a_repetition_has_waited_long(
    monkeypatch, pop, reply
):
    monkeypatch.setattr(forgetting, "FORGET_MS", 2_000)
    monkeypatch.setattr(forgetting, "LASTING_MS", 250)
    monkeypatch.setattr(waiting, "_RECEIPT_US", 500_000)
    cluster = Cluster()
    other = Client(cluster, cluster.leader())
    first, second = (Client(cluster, number) for number in cluster.followers())
    count(first, 1, again=1)
    first.ask(*pop)
    # The new shard gets a copy of the void receipt. It has no writes, so it never forgets that.
    split(cluster)
    cluster.pass_ms(1100, tick_ms=50)
    other.ask("INCR", "{b}count")
    cluster.pass_s(3)
    # The client never reads the reply, and sends the command again after the merge.
    other.ask("RPUSH", "b", "job", "next")
    assert first.replies == {1: reply}
    merge(cluster)
    count(second, 1, again=1)
    assert second.ask(*pop) == reply
    assert other.ask("LLEN", "b") == b":1\r\n"


@pytest.mark.slow
@pytest.mark.parametrize("is_full", [False, True], ids=["late repetition", "full disk"])
def test_a_merge_brings_back_no_job_although_nothing_has_renewed_its_receipt(monkeypatch, is_full):
    monkeypatch.setattr("quoit.shard.pinned.PINNED_MAX", 0)  # A pin would keep the receipt, too.
    monkeypatch.setattr(forgetting, "FORGET_MS", 2_000)
    monkeypatch.setattr(waiting, "_RECEIPT_US", 500_000)
    cluster = Cluster()
    other = Client(cluster, cluster.leader())
    first, second = (Client(cluster, number) for number in cluster.followers())
    for number in range(16):
        other.ask("SET", f"{{b}}{number}", "v")
    count(first, 1, again=1)
    first.ask("BLPOP", "b", "0")
    lose_replies(cluster, first.number)
    other.ask("RPUSH", "b", "job")
    split(cluster)
    first.node.commands.close_session(first.session)
    cluster.edit = None
    cluster.disconnect(first.number, other.number)
    cluster.connect(first.number, other.number)
    cluster.pass_ms(300, tick_ms=50)
    assert other.ask("LPOP", "b") == b"$3\r\njob\r\n"
    count(second, 1, again=1)
    with monkeypatch.context() as patch:
        if is_full:
            second.ask("BLPOP", "b", "0")
            patch.setattr(Log, "has_room", False)
        for number in range(16):
            cluster.pass_ms(250, tick_ms=50)
            assert other.ask("DEL", f"{{b}}{number}") == b":1\r\n"
    cluster.pass_ms(600, tick_ms=50)
    assert not second.replies
    merge(cluster)
    if not is_full:
        second.ask("BLPOP", "b", "0")
    cluster.pass_s(1)
    assert not second.replies
    other.ask("RPUSH", "b", "next")
    assert second.replies == {1: b"*2\r\n$1\r\nb\r\n$4\r\nnext\r\n"}


@pytest.mark.slow
def test_a_waiting_pop_keeps_its_receipt_when_the_clocks_jump_ahead_by_days(monkeypatch):
    monkeypatch.setattr(forgetting, "FORGET_MS", 2_000)
    monkeypatch.setattr(waiting, "_RECEIPT_US", 500_000)
    cluster = Cluster()
    other = Client(cluster, cluster.leader())
    first, second = (Client(cluster, number) for number in cluster.followers())
    count(first, 1, again=1)
    first.ask("BLPOP", "b", "0")
    lose_replies(cluster, first.number)
    other.ask("RPUSH", "b", "job")
    split(cluster)
    first.node.commands.close_session(first.session)
    cluster.edit = None
    cluster.disconnect(first.number, other.number)
    cluster.connect(first.number, other.number)
    cluster.pass_ms(300, tick_ms=50)
    assert other.ask("LPOP", "b") == b"$3\r\njob\r\n"
    count(second, 1, again=1)
    second.ask("BLPOP", "b", "0")
    for shift_ms in (0, 2 * forgetting.LASTING_MS):
        cluster.clock.wall_shift_ms = shift_ms
        for _ in range(14):
            other.ask("INCR", "{b}busy")
            cluster.pass_ms(250, tick_ms=50)
    merge(cluster)
    other.ask("RPUSH", "b", "next")
    cluster.pass_s(1)
    assert second.replies == {1: b"*2\r\n$1\r\nb\r\n$4\r\nnext\r\n"}


@pytest.mark.only("paxos")
def test_with_write_all_a_waiting_pop_opens_no_write_while_a_replica_is_away(monkeypatch):
    monkeypatch.setattr(forgetting, "FORGET_MS", 2_000)
    monkeypatch.setattr(waiting, "_RECEIPT_US", 500_000)
    cluster = Cluster(quorum="all")
    here, away = cluster.followers()
    worker, reader = Client(cluster, here), Client(cluster, here)
    reader.ask("SET", "a", "1")
    count(worker, 1, again=1)
    worker.ask("BLPOP", "b", "0")
    cluster.stop(away)
    assert reader.transact("GET a") == b"*1\r\n$1\r\n1\r\n"
    cluster.pass_s(1)
    assert reader.ask("GET", "a") == b"$1\r\n1\r\n"
    assert reader.transact("GET a") == b"*1\r\n$1\r\n1\r\n"
    cluster.start(away)
    cluster.pass_s(2)
    reader.ask("RPUSH", "b", "job")
    assert worker.replies == {1: b"*2\r\n$1\r\nb\r\n$3\r\njob\r\n"}
