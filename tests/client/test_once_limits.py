"""Limits of `quoit.once` and `quoit.changes` that react-to-changes.md states."""

import asyncio
import enum
from typing import Any

import pytest

import quoit
from quoit.client import once_guards
from quoit.client.simulated import SimulatedCluster
from quoit.client.testing import MemoryStore
from tests.known_limits import beyond


def test_a_pipeline_of_the_task_writes_in_each_attempt(quoit_memory: MemoryStore, caplog) -> None:
    once_guards._warn_of_pipeline.cache_clear()
    db = quoit_memory.client()

    def count(tx: Any) -> None:
        if tx.get("n") == b"20":
            return  # Each write causes a conflict, and so another attempt.
        tx.multi()
        tx.pipeline().incr("n").execute()

    assert quoit.once(db, 1, count, "n")
    assert db.get("n") == b"20"
    assert caplog.text.count("tx.pipeline() does not belong") == 1


def test_a_message_before_multi_is_sent_in_each_attempt(quoit_memory: MemoryStore) -> None:
    db = quoit_memory.client()
    receivers = []

    def announce(tx: Any) -> None:
        receivers.append(tx.publish("news", "done"))
        db.setnx("watched", 1)

    with db.pubsub() as subscriber:
        subscriber.subscribe("news")
        assert quoit.once(db, 1, announce, "watched")
    assert receivers == [1, 1]


def test_a_task_counts_as_done_without_the_work_that_it_returns(quoit_memory: MemoryStore) -> None:
    unawaited = []

    async def count(tx: Any) -> None:
        tx.incr("n")

    def in_a_list(tx: Any) -> list[Any]:
        unawaited.append(count(tx))
        return unawaited[-1:]

    async def without_await(tx: Any) -> Any:
        return in_a_list(tx)[0]

    async def main() -> None:
        db = quoit_memory.async_client()
        assert await quoit.once(db, 1, lambda tx: map(tx.incr, ["n"]))
        assert await quoit.once(db, 2, in_a_list)
        assert await quoit.once(db, 3, without_await)
        assert await db.get("n") is None

    asyncio.run(main())
    for coroutine in unawaited:
        coroutine.close()


def test_an_empty_offset_counts_as_none(quoit_cluster: SimulatedCluster) -> None:
    db = quoit_cluster.client()
    db.mset({"orders:1": 1, "changes:sum": "", "changes:new": ""})
    consumer = quoit.changes(db, "orders:*", name="sum", block=False)
    assert next(consumer).commit(lambda tx: tx.incr("sum"))
    assert not list(consumer) and db.get("sum") == b"1"
    assert not list(quoit.changes(db, "orders:*", name="new", start="$", block=False))
    assert db.get("changes:new")


@pytest.mark.parametrize(("is_stopped", "total"), [(True, b"11"), (False, b"10")])
def test_deleting_the_offset_resets_only_a_stopped_consumer(
    quoit_cluster: SimulatedCluster, is_stopped: bool, total: bytes
) -> None:
    def add_up(consumer: Any) -> None:
        for one in consumer:
            one.commit(lambda tx, one=one: tx.incrby("sum", int(one.value)))

    db = quoit_cluster.client()
    db.set("orders:1", 1)
    first = quoit.changes(db, "orders:*", name="sum", block=False)
    add_up(first)
    db.delete("changes:sum", "sum")
    db.set("orders:2", 10)
    if not is_stopped:
        add_up(first)
    add_up(quoit.changes(db, "orders:*", name="sum", block=False))
    assert db.get("sum") == total


def test_the_time_to_keep_a_task_may_be_an_enum(quoit_memory: MemoryStore) -> None:
    class Keep(enum.IntEnum):
        DAY = 86400

    async def main() -> None:
        async with quoit_memory.async_client() as db:
            for is_first in (True, False):
                assert await quoit.once(db, 1, lambda tx: tx.incr("n"), keep_s=Keep.DAY) is is_first
            with pytest.raises(ValueError, match="keep_s"):
                await quoit.once(db, 2, lambda tx: tx.incr("n"), keep_s=True)
            assert await db.get("n") == b"1"

    asyncio.run(main())


@pytest.mark.parametrize(
    "member",
    [
        enum.StrEnum("Task", {"BONUS": "bonus"}).BONUS,
        enum.IntEnum("Task", {"BONUS": 17}).BONUS,
        beyond("the key has its name", enum.Enum("Task", {"BONUS": "bonus"}, type=str).BONUS),
        beyond("the key has its name", enum.Enum("Task", {"BONUS": 17}, type=int).BONUS),
    ],
)
def test_a_member_of_an_enum_is_the_same_task_as_its_value(
    quoit_memory: MemoryStore, member: Any
) -> None:
    db = quoit_memory.client()
    assert quoit.once(db, member, lambda tx: tx.incr("n"))
    assert not quoit.once(db, member.value, lambda tx: tx.incr("n"))


def test_a_task_that_a_released_build_has_done_for_a_member_of_an_enum_stays_done(
    quoit_memory: MemoryStore,
) -> None:
    db = quoit_memory.client()
    db.set("once:Task.BONUS", 1)
    member = enum.Enum("Task", {"BONUS": "bonus"}, type=str).BONUS
    assert not quoit.once(db, member, lambda tx: tx.incr("n"))
