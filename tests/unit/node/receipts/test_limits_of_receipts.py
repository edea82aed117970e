"""A write or a job can double once the receipt that guards it is gone (docs/reference/limits.md)."""

import pytest

from quoit.shard import forgetting, pinned
from quoit.shard.receipts import POPPED_BYTES_MAX
from quoit.storage.log import Log
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.receipts.test_held_back_writes import counting, forget
from tests.unit.node.receipts.test_receipts import count, lose_replies
from tests.unit.node.splits.test_splitting import merge, split

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("lasting_ms", "most"),
    [
        (forgetting.LASTING_MS, pinned.PINNED_MAX),
        beyond("a pin lasts for a day", 500, pinned.PINNED_MAX),
        beyond("a shard pins only so many receipts", forgetting.LASTING_MS, 0),
    ],
)
def test_a_first_attempt_that_is_very_late_does_not_count_again(monkeypatch, lasting_ms, most):
    monkeypatch.setattr(forgetting, "FORGET_MS", 300)
    monkeypatch.setattr(forgetting, "LASTING_MS", lasting_ms)
    monkeypatch.setattr(pinned, "PINNED_MAX", most)
    cluster = Cluster()
    counting(cluster, 1, again=1).ask("INCR", "a")
    forget(cluster)
    counting(cluster, 1).ask("INCR", "a")
    assert Client(cluster, 1).ask("GET", "a") == b"$1\r\n1\r\n"


@pytest.mark.parametrize("has_room", [True, beyond("a full disk takes no pin", False)])
def test_a_late_deletion_does_not_undo_a_write_that_followed_its_repetition(monkeypatch, has_room):
    monkeypatch.setattr(forgetting, "FORGET_MS", 300)
    cluster = Cluster()
    other = Client(cluster, 1)
    other.ask("SET", "a", "old")
    with monkeypatch.context() as patch:
        patch.setattr(Log, "has_room", has_room)
        cluster.pass_ms(100)
        assert counting(cluster, 1, again=1).ask("DEL", "a") == b":1\r\n"
    cluster.pass_ms(100)
    assert other.ask("SET", "a", "new") == b"+OK\r\n"
    forget(cluster)
    counting(cluster, 1).ask("DEL", "a")
    assert other.ask("GET", "a") == b"$3\r\nnew\r\n"


@pytest.mark.parametrize(
    "lasting_ms",
    [forgetting.LASTING_MS, beyond("an idle shard's copy outlives the receipt of a return", 250)],
)
def test_a_late_merge_does_not_give_a_returned_job_to_a_second_worker(monkeypatch, lasting_ms):
    monkeypatch.setattr(forgetting, "FORGET_MS", 2_000)
    monkeypatch.setattr(forgetting, "LASTING_MS", lasting_ms)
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
    for _ in range(6):
        cluster.pass_s(1)
        other.ask("INCR", "{b}busy")
    merge(cluster)
    count(second, 1, again=1)
    assert second.ask("BLPOP", "b", "0") is None


@pytest.mark.parametrize("line", ["LPOP jobs", "BLPOP jobs 0"])
@pytest.mark.parametrize("delay_ms", [250, 700])
def test_a_large_job_reaches_its_client_if_the_leader_is_only_late(line, delay_ms):
    cluster = Cluster()
    leader, follower = cluster.leader(), cluster.follower()
    job = b"x" * POPPED_BYTES_MAX
    Client(cluster, leader).ask("RPUSH", "jobs", job)
    client = Client(cluster, follower)
    cluster.slow.add((leader, follower))
    ticket = client.send(*line.split())
    cluster.pass_ms(delay_ms)
    cluster.release()
    cluster.pass_ms(200)
    assert cluster.leader() == leader
    assert job in client.replies[ticket]
