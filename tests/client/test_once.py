"""`quoit.once` with a function `writes` that has not finished its work when it returns."""

import asyncio
import sys
import time
import uuid
from contextlib import closing, nullcontext, suppress
from pathlib import Path
from typing import Any

import pytest
import redis
from redis.asyncio.retry import Retry as AsyncRetry
from redis.backoff import NoBackoff
from redis.retry import Retry

import quoit
from quoit.base.limits import KEY_BYTES_MAX
from quoit.client import simulated
from quoit.client.simulated import SimulatedCluster
from quoit.client.simulated_lines import _Channel
from quoit.client.testing import MemoryStore
from quoit.sim.options import Options
from tests.client.fake import HANG_UP, FakeNode
from tests.known_limits import beyond, limit

_LOST_CANCEL = "before Python 3.13, a failing TaskGroup discards a cancellation"
_LEFT_CANCEL = "before Python 3.13, a failed TaskGroup looks like a cancellation"
_QUEUED = "after a lost connection, redis-py queues a read instead of running it"


def test_a_task_waits_for_the_future_that_queues_its_writes() -> None:
    async def count(tx: Any, key: str) -> None:
        await asyncio.sleep(0)
        tx.incr(key)

    async def main() -> None:
        db = quoit.connect_async(f"memory:{uuid.uuid4().hex}")  # Its mutant runs it twice.
        assert await quoit.once(db, 1, lambda tx: asyncio.gather(count(tx, "a"), count(tx, "b")))
        assert await db.mget("a", "b") == [b"1", b"1"]

    asyncio.run(main())


def test_a_task_is_not_done_if_nobody_runs_its_writes(tmp_path: Path) -> None:
    url = f"memory:{tmp_path.name}"
    db = quoit.connect(url)

    def generator(tx: Any) -> Any:
        yield tx.incr("a")

    async def async_generator(tx: Any) -> Any:
        yield tx.incr("a")

    async def main() -> None:
        with pytest.raises(TypeError, match="asyncio"):
            quoit.once(db, 1, lambda tx: asyncio.Future())
        for writes in generator, async_generator:
            with pytest.raises(TypeError, match="generator"):
                quoit.once(db, 1, writes)
            with pytest.raises(TypeError, match="generator"):
                await quoit.once(quoit.connect_async(url), 1, writes)

    asyncio.run(main())
    assert db.keys() == []


@pytest.mark.slow
@pytest.mark.real
def test_a_task_may_gather_its_reads(tmp_path: Path) -> None:
    """They share one connection. If they overlapped, it would be closed, and the task would begin again."""
    calls = 0

    async def add(tx: Any) -> None:
        nonlocal calls
        calls += 1
        assert calls == 1
        values = await asyncio.gather(tx.get("a"), tx.get("b"))
        tx.multi()
        tx.set("sum", sum(map(int, values)))

    async def fail(tx: Any) -> None:
        await asyncio.gather(tx.llen("a"), tx.get("a"), tx.get("b"))

    async def main() -> None:
        async with quoit.connect_async(f"file:{tmp_path}/data?idle_s=1") as db:
            await db.mset({"a": 1, "b": 2})
            assert await quoit.once(db, 1, add, "a", "b")
            with pytest.raises(redis.ResponseError, match="WRONGTYPE"):
                await quoit.once(db, 2, fail, "a", "b")
            assert asyncio.all_tasks() == {asyncio.current_task()}
            assert await db.get("sum") == b"3"

    asyncio.run(main())


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.parametrize("is_caught", [False, True])
def test_reads_that_outlive_a_task_leave_its_connection_alone(
    tmp_path: Path, is_caught: bool
) -> None:
    """If one part of `gather` fails, the others go on."""
    calls = 0

    async def read_on(tx: Any) -> None:
        for _ in range(3):
            await tx.get("a")

    async def writes(tx: Any) -> None:
        nonlocal calls
        calls += 1
        assert calls == 1
        try:
            await asyncio.gather(tx.llen("a"), read_on(tx))
        except redis.ResponseError:
            if not is_caught:
                raise

    async def main() -> None:
        async with quoit.connect_async(f"file:{tmp_path}/data?idle_s=1") as db:
            await db.set("a", 1)
            if is_caught:
                assert await quoit.once(db, 1, writes, "a")
            else:
                with pytest.raises(redis.ResponseError, match="WRONGTYPE"):
                    await quoit.once(db, 1, writes, "a")
            assert await db.exists("once:1") == is_caught

    asyncio.run(main())


def test_a_read_that_comes_during_the_commit_does_not_join_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """redis-py would wait for a reply too many, and then send the longer transaction again."""
    db = SimulatedCluster(nodes=1).async_client()
    is_sent, send = asyncio.Event(), _Channel.sendall
    parts: list[Any] = []

    def sendall(channel: _Channel, data: bytes) -> None:
        send(channel, data)
        if b"EXEC" in data:
            is_sent.set()

    async def read_late(tx: Any) -> None:
        await is_sent.wait()
        await tx.get("a")

    def writes(tx: Any) -> None:
        parts.append(asyncio.ensure_future(read_late(tx)))
        tx.multi()
        tx.incr("count")

    async def main() -> None:
        await db.set("a", 1)
        is_done = await quoit.once(db, 1, writes, "a")
        assert (is_done, await db.get("count")) == (True, b"1")
        with pytest.raises(RuntimeError, match="GET came after the end"):
            await parts[0]

    monkeypatch.setattr(_Channel, "sendall", sendall)
    asyncio.run(main())


@pytest.mark.parametrize("is_async", [False, True])
def test_a_task_begins_again_if_it_has_missed_the_loss_of_its_connection(is_async: bool) -> None:
    """redis-py then forgets the watched keys, and the writes that were queued."""
    cluster = SimulatedCluster(nodes=1)
    other, calls = cluster.client(), []

    def break_connection() -> None:
        calls.append(1)
        if len(calls) == 1:
            other.client_kill_filter(_type="normal")
            other.set("count", 10)

    def writes(tx: Any) -> None:
        count = int(tx.get("count"))
        break_connection()
        with suppress(redis.RedisError):
            tx.get("optional")
        tx.multi()
        tx.set("count", count + 1)

    async def writes_async(tx: Any) -> None:
        count = int(await tx.get("count"))
        break_connection()
        with suppress(KeyError):
            await asyncio.gather(_fail(), tx.get("optional"))
        tx.multi()
        tx.set("count", count + 1)

    other.set("count", 0)
    if is_async:
        assert asyncio.run(quoit.once(cluster.async_client(), 1, writes_async, "count"))
    else:
        assert quoit.once(cluster.client(), 1, writes, "count")
    assert other.get("count") == b"11"


@pytest.mark.slow
@pytest.mark.parametrize(("breaks", "error"), [(1, None), (10, redis.ConnectionError)])
def test_a_task_begins_again_if_a_read_of_its_task_group_loses_the_connection(
    breaks: int, error: type[Exception] | None
) -> None:
    cluster = SimulatedCluster(nodes=1)
    other, calls = cluster.client(), []

    async def writes(tx: Any) -> None:
        calls.append(1)
        if len(calls) <= breaks:
            other.client_kill_filter(_type="normal")
        async with asyncio.TaskGroup() as group:
            reads = [group.create_task(tx.get(key)) for key in "ab"]
        tx.multi()
        tx.set("sum", sum(int(read.result()) for read in reads))

    other.mset({"a": 1, "b": 2})
    with pytest.raises(error) if error else nullcontext():
        assert asyncio.run(quoit.once(cluster.async_client(), 1, writes, "a", "b"))
    assert other.get("sum") == (None if error else b"3")


def test_a_time_limit_raises_its_own_error_after_a_task_group_has_lost_the_connection(
    quoit_memory: MemoryStore,
) -> None:
    """A CancelledError would end the program's worker silently."""
    other, calls = quoit_memory.client(), []

    async def writes(tx: Any) -> None:
        calls.append(1)
        if len(calls) == 1:
            other.client_kill_filter(_type="normal")
        async with asyncio.TaskGroup() as group:
            group.create_task(tx.get("a"))

    async def work() -> None:
        async with quoit_memory.async_client() as db, asyncio.timeout(None) as time_limit:
            assert await quoit.once(db, 1, writes, "a") and len(calls) == 2
            time_limit.reschedule(0)
            await asyncio.Event().wait()

    with pytest.raises(TimeoutError):
        asyncio.run(work())


@pytest.mark.parametrize(
    "waits_in_block", [False, beyond(_LOST_CANCEL, True) if sys.version_info < (3, 13) else True]
)
def test_a_task_does_not_begin_again_if_it_is_cancelled_while_its_task_group_fails(
    quoit_memory: MemoryStore, waits_in_block: bool
) -> None:
    other, calls = quoit_memory.client(), []

    async def fetch(caller: Any) -> None:
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0)
            caller.cancel()
            await asyncio.sleep(0)

    async def writes(tx: Any) -> None:
        calls.append(1)
        async with asyncio.TaskGroup() as group:
            if len(calls) == 1:
                other.client_kill_filter(_type="normal")
                group.create_task(fetch(asyncio.current_task()))
            read = group.create_task(tx.get("a"))
            if waits_in_block:
                await read
        tx.multi()
        tx.set("a", 1)

    async def work() -> None:
        async with quoit_memory.async_client() as db:
            await quoit.once(db, 1, writes, "a")

    with suppress(asyncio.CancelledError, ExceptionGroup):
        asyncio.run(work())
    assert calls and other.keys() == []


@pytest.mark.parametrize("keys", ["a", beyond(_QUEUED, "ab", raises=redis.RedisError)])
def test_a_task_begins_again_if_it_goes_on_after_a_read_that_has_lost_the_connection(
    quoit_memory: MemoryStore, keys: str
) -> None:
    other, calls = quoit_memory.client(), []

    def writes(tx: Any) -> None:
        calls.append(1)
        if len(calls) == 1:
            other.client_kill_filter(_type="normal")
        for key in keys:
            with suppress(redis.RedisError):
                tx.get(key)
        tx.multi()
        tx.incr("count")

    assert quoit.once(quoit_memory.client(), 1, writes, *keys)
    assert len(calls) == 2 and other.get("count") == b"1"


@pytest.mark.parametrize(
    "has_failed",
    [
        False,
        beyond(_LEFT_CANCEL, True, raises=ExceptionGroup) if sys.version_info < (3, 13) else True,
    ],
)
def test_a_task_begins_again_if_its_second_task_group_loses_the_connection(
    quoit_memory: MemoryStore, has_failed: bool
) -> None:
    other, calls = quoit_memory.client(), []

    async def fetch() -> None:
        if has_failed:
            raise KeyError

    async def writes(tx: Any) -> None:
        calls.append(1)
        with suppress(ExceptionGroup):
            async with asyncio.TaskGroup() as group:
                group.create_task(fetch())
        if len(calls) == 1:
            other.client_kill_filter(_type="normal")
        async with asyncio.TaskGroup() as group:
            group.create_task(tx.get("a"))

    async def work() -> None:
        async with quoit_memory.async_client() as db:
            assert await quoit.once(db, 1, writes, "a") and len(calls) == 2

    asyncio.run(work())


@pytest.mark.slow
def test_a_lost_connection_hides_no_other_error_of_a_task_group() -> None:
    cluster = SimulatedCluster(nodes=1)
    other = cluster.client()

    async def writes(tx: Any) -> None:
        other.client_kill_filter(_type="normal")
        async with asyncio.TaskGroup() as group:
            with suppress(asyncio.CancelledError):
                await asyncio.wait([group.create_task(tx.get("a"))])
            raise KeyError

    with pytest.raises(ExceptionGroup) as raised:
        asyncio.run(quoit.once(cluster.async_client(), 1, writes, "a"))
    assert raised.value.subgroup(KeyError) and raised.value.subgroup(redis.WatchError)
    assert other.keys() == []


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.parametrize("is_async", [False, True])
def test_a_task_takes_effect_once_if_plain_redis_py_has_closed_its_connection(
    tmp_path: Path, is_async: bool
) -> None:
    """It does so after any exception during a read, such as a time-out, and goes on without the WATCH."""
    options: Any = {"unix_socket_path": f"{tmp_path}/sock", "decode_responses": True}
    # With a time-out, redis-py sends by asyncio.wait_for, which can swallow a cancellation in Python 3.11.
    options["socket_timeout"] = None
    calls = []

    def overtake_and_count(tx: Any) -> None:
        calls.append(1)
        if len(calls) == 10:  # Only the last attempt goes on to commit.
            assert quoit.once(other, 1, lambda tx: tx.incr("count"))
        tx.multi()
        tx.incr("count")

    def writes(tx: Any) -> None:
        with pytest.raises(UnicodeDecodeError):
            tx.get("binary")
        overtake_and_count(tx)

    async def writes_async(tx: Any) -> None:
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0):
                await tx.xread({"stream": "$"}, block=0)
        overtake_and_count(tx)

    async def main() -> bool:
        async with redis.asyncio.Redis(**options) as db:
            return await quoit.once(db, 1, writes_async, "binary")

    with quoit.connect(f"file:{tmp_path}?idle_s=1") as other:
        other.set("binary", b"\xff")
        if is_async:
            assert not asyncio.run(main())
        else:
            with redis.Redis(**options) as db:
                assert not quoit.once(db, 1, writes, "binary")
        assert other.get("count") == b"1"


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("caught", [0, 1, 2])
def test_a_task_gives_up_if_its_reads_break_every_time(is_async: bool, caught: int) -> None:
    cluster = SimulatedCluster(nodes=1)
    other, calls = cluster.client(), []

    def break_connection() -> None:
        calls.append(1)
        assert len(calls) < 50
        other.client_kill_filter(_type="normal")

    def writes(tx: Any) -> None:
        break_connection()
        for read in range(2):
            with suppress(redis.RedisError if read < caught else KeyError):
                tx.get("optional")

    async def writes_async(tx: Any) -> None:
        break_connection()
        for read in range(2):
            with suppress(redis.RedisError if read < caught else KeyError):
                await tx.get("optional")

    with pytest.raises(redis.ConnectionError, match=r"10 attempts.*nothing was changed"):
        if is_async:
            asyncio.run(quoit.once(cluster.async_client(), 1, writes_async, "count"))
        else:
            quoit.once(cluster.client(), 1, writes, "count")
    assert (len(calls), other.keys()) == (10, [])


@pytest.mark.parametrize("in_memory", [False, True])
def test_a_task_gives_up_if_it_cancels_a_read_every_time(tmp_path: Path, in_memory: bool) -> None:
    url, calls = f"memory:{tmp_path.name}", []
    db = quoit.connect_async(url) if in_memory else SimulatedCluster(nodes=1).async_client()

    async def writes(tx: Any) -> None:
        calls.append(1)
        assert len(calls) < 50
        with suppress(TimeoutError):
            async with asyncio.timeout(0):
                await tx.xread({"stream": "$"}, block=0)

    with pytest.raises(redis.ConnectionError, match="10 attempts") as raised:
        asyncio.run(quoit.once(db, 1, writes, "count"))
    assert isinstance(raised.value.__cause__, asyncio.CancelledError)


def test_a_task_survives_any_number_of_conflicts(tmp_path: Path) -> None:
    db = quoit.connect(f"memory:{tmp_path.name}")

    def writes(tx: Any) -> None:
        with suppress(redis.DataError):
            tx.get(None)
        if int(tx.get("count") or 0) < 20:
            db.incr("count")

    assert quoit.once(db, 1, writes, "count")


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.parametrize("is_async", [False, True])
def test_a_task_takes_effect_once_if_a_health_check_replaces_its_connection(
    tmp_path: Path, is_async: bool
) -> None:
    """If the PING before MULTI fails, plain redis-py sends the transaction on a new connection."""
    options: Any = {"unix_socket_path": f"{tmp_path}/sock", "health_check_interval": 1000}
    options["retry"] = (AsyncRetry if is_async else Retry)(NoBackoff(), 1)

    def writes(tx: Any) -> None:
        other.client_kill_filter(_type="normal")
        assert quoit.once(other, 1, lambda tx: tx.incr("count"))
        tx.connection.next_health_check = -1
        tx.incr("count")

    async def main() -> bool:
        async with redis.asyncio.Redis(**options) as db:
            return await quoit.once(db, 1, writes)

    with quoit.connect(f"file:{tmp_path}?idle_s=1") as other:
        other.ping()
        if is_async:
            assert not asyncio.run(main())
        else:
            with redis.Redis(**options) as db:
                assert not quoit.once(db, 1, writes)
        assert other.get("count") == b"1"


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize(
    "cause", ["reply", "check before a read", "check before MULTI", "every reply"]
)
def test_a_task_begins_again_if_plain_redis_py_has_replaced_its_connection(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, is_async: bool, cause: str
) -> None:
    """The new one does not watch what the task has read. If that happens every time, the task commits
    because its keys have not changed."""
    options: Any = {"unix_socket_path": f"{tmp_path}/sock", "decode_responses": True}
    options["retry"] = (AsyncRetry if is_async else Retry)(NoBackoff(), 1)
    options["health_check_interval"] = 1000 if "check" in cause else 0
    calls = []

    def disturb(tx: Any) -> list[str]:
        """Returns the keys to read next."""
        calls.append(1)
        if len(calls) > 1:
            return ["binary"] if cause == "every reply" else []
        if "check" in cause:
            other.client_kill_filter(_type="normal")
            tx.connection.next_health_check = -1
        other.set("count", 10)
        return ["binary"] if "reply" in cause else ["text"] if "read" in cause else []

    def writes(tx: Any) -> None:
        count = int(tx.get("count"))
        for key in disturb(tx):
            with suppress(UnicodeDecodeError):
                tx.get(key)
        tx.multi()
        tx.set("count", count + 1)

    async def writes_async(tx: Any) -> None:
        count = int(await tx.get("count"))
        for key in disturb(tx):
            with suppress(UnicodeDecodeError):
                await tx.get(key)
        tx.multi()
        tx.set("count", count + 1)

    async def main() -> bool:
        async with redis.asyncio.Redis(**options) as db:
            return await quoit.once(db, 1, writes_async, "count")

    with quoit.connect(f"file:{tmp_path}?idle_s=1") as other:
        other.mset({"count": 0, "binary": b"\xff"})
        if is_async:
            assert asyncio.run(main())
        else:
            with redis.Redis(**options) as db:
                assert quoit.once(db, 1, writes, "count")
        assert other.get("count") == b"11"
    assert ("comparing its keys" in caplog.text) == (cause == "every reply")


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("watches", [(), ("count",)])
def test_a_task_keeps_its_watches_if_plain_redis_py_is_closed_meanwhile(
    tmp_path: Path, is_async: bool, watches: tuple[str, ...]
) -> None:
    """Any user of a shared client can close all of its connections. They open again when they are used."""
    options: Any = {"unix_socket_path": f"{tmp_path}/sock"}

    def queue(tx: Any, count: bytes | None) -> None:
        if not other.exists("count"):
            # Without watches, another worker does the same task.
            assert quoit.once(other, 2 if watches else 1, lambda tx: tx.incr("count"))
        if watches:
            tx.multi()
            tx.set("count", int(count or 0) + 1)
        else:
            tx.incr("count")

    def writes(tx: Any) -> None:
        count = tx.get("count") if watches else None
        if count is None:
            tx.connection_pool.disconnect()
        queue(tx, count)

    async def writes_async(tx: Any) -> None:
        count = await tx.get("count") if watches else None
        if count is None:
            await tx.connection_pool.disconnect()
        queue(tx, count)

    async def main() -> bool:
        async with redis.asyncio.Redis(**options) as db:
            return await quoit.once(db, 1, writes_async, *watches)

    with quoit.connect(f"file:{tmp_path}?idle_s=1") as other, redis.Redis(**options) as db:
        other.ping()
        is_done = asyncio.run(main()) if is_async else quoit.once(db, 1, writes, *watches)
        assert (is_done, other.get("count")) == ((True, b"2") if watches else (False, b"1"))


def test_a_task_does_not_give_up_if_it_was_committed_during_its_last_attempt() -> None:
    cluster = SimulatedCluster(nodes=1)
    other, calls = cluster.client(), []

    def writes(tx: Any) -> None:
        calls.append(1)
        other.client_kill_filter(_type="normal")
        if len(calls) == 10:
            assert quoit.once(other, 1, lambda tx: tx.incr("count"))
        tx.get("count")

    assert not quoit.once(cluster.client(), 1, writes, "count")


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("wait_s", [0, 12, 60])
def test_a_task_whose_key_can_be_watched_but_not_read_pauses_until_wait_is_over(
    wait_s: int, is_async: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A Redis server answers so while it loads its data."""

    async def main(url: str) -> bool:
        async with quoit.connect_async(url) as db:
            return await quoit.once(db, 1, lambda tx: tx.incr("count"))

    def call(url: str) -> bool:
        if is_async:
            return asyncio.run(main(url))
        with quoit.connect(url) as db:
            return quoit.once(db, 1, lambda tx: tx.incr("count"))

    # After these answers, the node claims that the task is done.
    with closing(FakeNode(*[b"+OK\r\n", b"-LOADING not yet\r\n"] * 12)) as node:
        # Each attempt takes six seconds.
        monkeypatch.setattr("quoit.client.once_reads.real_s", lambda: 3 * len(node.names))
        if wait_s:
            with pytest.raises(redis.ConnectionError, match=f"could not be read for {wait_s} s"):
                call(f"redis://{node.address}?wait={wait_s}")
            assert node.names == [b"WATCH", b"GET"] * (1 + wait_s // 6)
        else:
            began_s = time.monotonic()
            assert not call(f"redis://{node.address}")
            assert time.monotonic() - began_s >= 0.25


@pytest.mark.parametrize("is_async", [False, True])
def test_a_task_that_has_lost_its_connection_once_outwaits_a_server_that_is_loading(
    is_async: bool,
) -> None:
    """That is what a task sees if a Redis server restarts while it runs."""

    def writes(tx: Any) -> Any:
        return tx.get("count")

    async def main(url: str) -> bool:
        async with quoit.connect_async(url) as db:
            return await quoit.once(db, 1, writes, "count")

    begins = [b"+OK\r\n", b"$-1\r\n"]
    loads = [b"+OK\r\n", b"-LOADING not yet\r\n"] * 10
    commits = [b"$-1\r\n", b"+OK\r\n", b"+QUEUED\r\n", b"*1\r\n+OK\r\n"]
    with closing(FakeNode(*begins, HANG_UP, *loads, *begins, *commits)) as node:
        url = f"redis://{node.address}"
        if is_async:
            assert asyncio.run(main(url))
        else:
            with quoit.connect(url) as db:
                assert quoit.once(db, 1, writes, "count")
        assert node.names.count(b"EXEC") == 1


@pytest.mark.parametrize("is_async", [False, True])
def test_a_task_gives_up_if_each_read_of_a_watched_key_loses_the_connection(is_async: bool) -> None:
    """That happens if the value is too large for the time-out. The last attempt begins with its DUMP."""

    async def main(url: str) -> None:
        async with quoit.connect_async(url) as db:
            await quoit.once(db, 1, lambda tx: tx.get("large"), "large")

    # After these answers, the node claims that the task is done.
    with closing(FakeNode(*[b"+OK\r\n", b"$-1\r\n", HANG_UP] * 30)) as node:
        url = f"redis://{node.address}"
        with pytest.raises(redis.ConnectionError, match="in 10 attempts, a read from tx failed"):
            if is_async:
                asyncio.run(main(url))
            else:
                with quoit.connect(url) as db:
                    quoit.once(db, 1, lambda tx: tx.get("large"), "large")
        assert node.names.count(b"DUMP") == 1


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("watches", [(), ("count",)])
def test_a_task_gives_up_if_each_commit_is_lost_on_its_way(
    monkeypatch: pytest.MonkeyPatch, is_async: bool, watches: tuple[str, ...]
) -> None:
    """The client sends it again, and the node answers as after a conflict, because the WATCH is gone."""
    cluster, send = SimulatedCluster(nodes=1), _Channel.sendall
    calls: list[int] = []
    lost: list[int] = []

    def sendall(channel: _Channel, data: bytes) -> None:
        if b"EXEC" in data and len(lost) < min(len(calls), 30):
            lost.append(1)
            channel.pipe.close()
        else:
            send(channel, data)

    def writes(tx: Any) -> None:
        calls.append(1)
        if watches:
            tx.multi()
        tx.incr("count")

    monkeypatch.setattr(_Channel, "sendall", sendall)
    with pytest.raises(redis.ConnectionError, match="not committed in 10 attempts"):
        if is_async:
            asyncio.run(quoit.once(cluster.async_client(), 1, writes, *watches))
        else:
            quoit.once(cluster.client(), 1, writes, *watches)
    assert (len(calls), cluster.client().exists("count", "once:1")) == (10, 0)


@pytest.mark.parametrize("is_async", [False, True])
def test_a_task_gives_up_if_another_transaction_in_it_always_loses_its_connection(
    is_async: bool,
) -> None:
    """redis-py raises WatchError for that, although there is no conflict."""
    cluster = SimulatedCluster(nodes=1)

    def writes(tx: Any) -> None:
        with quoit.connect(url) as other, other.pipeline() as reads:
            reads.watch("price")
            reads.get("price")

    async def writes_async(tx: Any) -> None:
        async with quoit.connect_async(url) as other, other.pipeline() as reads:
            await reads.watch("price")
            await reads.get("price")

    with closing(FakeNode(*[b"+OK\r\n", b"-LOADING not yet\r\n"] * 20)) as node:
        url = f"redis://{node.address}"
        with pytest.raises(redis.ConnectionError, match="in 10 attempts"):
            if is_async:
                asyncio.run(quoit.once(cluster.async_client(), 1, writes_async))
            else:
                quoit.once(cluster.client(), 1, writes)
        assert node.names == [b"WATCH", b"GET"] * 10


def test_a_task_may_ask_for_any_number_of_attempts(quoit_memory: MemoryStore) -> None:
    refusals = [redis.WatchError("not yet") for _ in range(20)]

    def writes(tx: Any) -> None:
        if refusals:
            raise refusals.pop()

    assert quoit.once(quoit_memory.client(), 1, writes)


async def _fail() -> None:
    raise KeyError


def test_a_cancelled_task_leaves_no_read_on_its_connection(tmp_path: Path) -> None:
    db = quoit.connect_async(f"memory:{tmp_path.name}")
    reads: list[Any] = []

    async def writes(tx: Any) -> None:
        reads.append(asyncio.ensure_future(tx.xread({"stream": "$"}, block=0)))
        await asyncio.gather(_fail(), *reads)

    async def main() -> None:
        task = asyncio.ensure_future(quoit.once(db, 1, writes, "stream"))
        for _ in range(20):
            await asyncio.sleep(0)
        task.cancel()
        await asyncio.wait([task], timeout=30)
        assert task.cancelled() and reads[0].cancelled() and not await db.keys()

    asyncio.run(main())


def test_a_task_takes_effect_once_if_its_pipeline_renames_the_keys(tmp_path: Path) -> None:
    class Prefixed(redis.asyncio.client.Pipeline):
        def execute_command(self, *args: Any, **options: Any) -> Any:
            return super().execute_command(args[0], b"app:" + args[1], *args[2:], **options)

    db: Any = quoit.connect_async(f"memory:{tmp_path.name}")
    db.pipeline = lambda: Prefixed(db.connection_pool, db.response_callbacks, True, None)

    async def main() -> None:
        done = [await quoit.once(db, 1, lambda tx: tx.incr(b"count")) for _ in range(2)]
        assert (done, await db.get("app:count")) == ([True, False], b"1")

    asyncio.run(main())


@limit(
    "after a conflict, the task's key is checked under the name that it has without the subclass"
)
def test_a_task_takes_effect_once_if_single_methods_of_its_pipeline_rename_the_keys() -> None:
    class Prefixed(redis.client.Pipeline):
        def get(self, key: Any) -> Any:
            return super().get(b"app:" + key)

        def set(self, key: Any, *args: Any, **options: Any) -> Any:
            return super().set(b"app:" + key, *args, **options)

        def watch(self, *keys: Any) -> Any:
            return super().watch(*(b"app:" + key for key in keys))

    db: Any = quoit.connect(f"memory:{uuid.uuid4().hex}")
    db.pipeline = lambda: Prefixed(db.connection_pool, db.response_callbacks, True, None)
    rivals = [
        lambda: (db.set("app:once:1", 1), db.delete("app:once:1")),
        lambda: quoit.once(db, 1, lambda tx: tx.incr("count")),
    ]

    def writes(tx: Any) -> None:
        if rivals:
            rivals.pop(0)()
        tx.incr("count")

    quoit.once(db, 1, writes)
    assert db.get("count") == b"1"


@pytest.mark.parametrize("unwatches", [False, True])
def test_a_task_takes_effect_once_if_its_pipeline_queues_in_a_coroutine(unwatches: bool) -> None:
    class Traced(redis.asyncio.client.Pipeline):
        async def execute_command(self, *args: Any, **options: Any) -> Any:
            return await super().execute_command(*args, **options)

    db: Any = quoit.connect_async(f"memory:{uuid.uuid4().hex}")
    db.pipeline = lambda: Traced(db.connection_pool, db.response_callbacks, True, None)

    async def writes(tx: Any) -> None:
        if unwatches:
            await tx.unwatch()
        tx.multi()
        await tx.incr("count")

    async def main() -> None:
        done = [await quoit.once(db, 1, writes, "count") for _ in range(2)]
        assert (done, await db.get("count")) == ([True, False], b"1")

    asyncio.run(main())


@pytest.mark.parametrize("is_coroutine", [False, True])
def test_a_task_takes_effect_once_if_its_pipeline_has_its_own_set(is_coroutine: bool) -> None:
    class Silent(redis.asyncio.client.Pipeline):
        def set(self, *args: Any, **options: Any) -> Any:
            super().set(*args, **options)

    class Slow(redis.asyncio.client.Pipeline):
        async def set(self, *args: Any, **options: Any) -> Any:
            with pytest.raises(RuntimeError, match="after the end"):
                await asyncio.create_task(write_late(self))
            return await super().set(*args, **options)

    async def write_late(tx: Any) -> None:
        await tx.incr("count")

    db: Any = quoit.connect_async(f"memory:{uuid.uuid4().hex}")
    kind = Slow if is_coroutine else Silent
    db.pipeline = lambda: kind(db.connection_pool, db.response_callbacks, True, None)

    async def main() -> None:
        done = [await quoit.once(db, 1, lambda tx: tx.incr("count")) for _ in range(2)]
        assert (done, await db.get("count")) == ([True, False], b"1")

    asyncio.run(main())


def test_a_synchronous_task_commits_if_the_set_of_its_pipeline_returns_nothing() -> None:
    class Silent(redis.client.Pipeline):
        def set(self, *args: Any, **options: Any) -> Any:
            super().set(*args, **options)

    db: Any = quoit.connect(f"memory:{uuid.uuid4().hex}")
    db.pipeline = lambda: Silent(db.connection_pool, db.response_callbacks, True, None)
    done = [quoit.once(db, 1, lambda tx: tx.incr("count")) for _ in range(2)]
    assert (done, db.get("count")) == ([True, False], b"1")


@pytest.mark.parametrize("command", ["SADD", "SET"])
@pytest.mark.parametrize("in_task", [False, True])
def test_a_task_stays_with_its_key_if_set_queues_another_command_first(
    in_task: bool, command: str
) -> None:
    class Later:
        def __init__(self, coroutine: Any) -> None:
            self.coroutine = coroutine

        def __await__(self) -> Any:
            return self.coroutine.__await__()

    class Indexing(redis.asyncio.client.Pipeline):
        def set(self, name: Any, *args: Any, **options: Any) -> Any:
            self.execute_command(command, "index", name)
            wrap = asyncio.create_task if in_task else Later
            return wrap(self.store(name, *args, **options))

        async def store(self, *args: Any, **options: Any) -> None:
            super().set(*args, **options)

    db: Any = quoit.connect_async(f"memory:{uuid.uuid4().hex}")
    db.pipeline = lambda: Indexing(db.connection_pool, db.response_callbacks, True, None)

    async def main() -> None:
        for _ in range(2):
            with suppress(RuntimeError):
                await quoit.once(db, 1, lambda tx: tx.incr("count"))
        assert await db.get("count") == (None if in_task else b"1")

    asyncio.run(main())


@pytest.mark.parametrize("command", ["SET", "GETSET"])
def test_a_task_takes_effect_once_if_its_pipeline_returns_futures_of_the_replies(
    command: str,
) -> None:
    class Deferred(redis.asyncio.client.Pipeline):
        futures: tuple[asyncio.Future[Any], ...] = ()

        def set(self, name: Any, value: Any, **options: Any) -> Any:
            return self.execute_command(command, name, value)

        def pipeline_execute_command(self, *args: Any, **options: Any) -> Any:
            super().pipeline_execute_command(*args, **options)
            self.futures += (asyncio.get_running_loop().create_future(),)
            return self.futures[-1]

        async def execute(self, raise_on_error: bool = True) -> Any:
            replies = await super().execute(raise_on_error)
            for future, reply in zip(self.futures, replies, strict=True):
                future.set_result(reply)
            return replies

    db: Any = quoit.connect_async(f"memory:{uuid.uuid4().hex}")
    db.pipeline = lambda: Deferred(db.connection_pool, db.response_callbacks, True, None)

    def writes(tx: Any) -> None:
        tx.incr("count")

    async def main() -> None:
        done = [await asyncio.wait_for(quoit.once(db, 1, writes), 30) for _ in range(2)]
        assert (done, await db.get("count")) == ([True, False], b"1")

    asyncio.run(main())


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("in_memory", [False, True])
@pytest.mark.parametrize("watches", [(), ("count",)])
def test_a_task_gives_up_if_it_closes_its_client_every_time(
    tmp_path: Path, is_async: bool, in_memory: bool, watches: tuple[str, ...]
) -> None:
    store = MemoryStore(f"memory:{tmp_path.name}") if in_memory else SimulatedCluster(nodes=1)
    db: Any = store.async_client() if is_async else store.client()
    calls = []

    def writes(tx: Any) -> Any:
        calls.append(1)
        assert len(calls) < 50
        return db.aclose() if is_async else db.close()

    with pytest.raises(redis.ConnectionError, match=r"10 attempts.*nothing was changed"):
        result = quoit.once(db, 1, writes, *watches)
        asyncio.run(result)
    assert (len(calls), store.client().keys()) == (10, [])


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("name", ["DISCARD", "discard", b"EXEC", "RESET"])
def test_a_task_cannot_queue_the_end_of_its_transaction(name: str | bytes, is_async: bool) -> None:
    url = f"memory:{uuid.uuid4().hex}"

    def writes(tx: Any) -> None:
        tx.incr("a").execute_command(name).incr("b")

    with pytest.raises(ValueError, match="nothing was changed"):
        if is_async:
            asyncio.run(quoit.once(quoit.connect_async(url), 1, writes))
        else:
            quoit.once(quoit.connect(url), 1, writes)
    assert quoit.connect(url).keys() == []


def _deliver(url: str, is_async: bool, writes: Any, writes_async: Any, *watches: str) -> bool:
    if is_async:
        return asyncio.run(quoit.once(quoit.connect_async(url), 1, writes_async, *watches))
    return quoit.once(quoit.connect(url), 1, writes, *watches)


@pytest.mark.parametrize("is_async", [False, True])
def test_the_end_of_with_tx_keeps_the_watches_and_the_queued_writes(is_async: bool) -> None:
    url = f"memory:{uuid.uuid4().hex}"
    other = quoit.connect(url)

    def queue(tx: Any, count: bytes | None) -> None:
        other.set("count", 10, nx=True)
        tx.multi()
        tx.set("count", int(count or 0) + 1)

    def writes(tx: Any) -> None:
        with tx:
            count = tx.get("count")
        with tx:
            queue(tx, count)

    async def writes_async(tx: Any) -> None:
        async with tx:
            count = await tx.get("count")
        async with tx:
            queue(tx, count)

    assert _deliver(url, is_async, writes, writes_async, "count")
    assert other.get("count") == b"11"


@pytest.mark.parametrize("is_async", [False, True])
def test_a_task_is_not_done_if_it_closes_tx_with_its_writes(is_async: bool) -> None:
    url = f"memory:{uuid.uuid4().hex}"
    with pytest.raises(ValueError, match="nothing was changed"):
        _deliver(url, is_async, lambda tx: tx.incr("a").close(), lambda tx: tx.incr("a").aclose())
    assert quoit.connect(url).keys() == []
    assert _deliver(url, is_async, lambda tx: tx.close(), lambda tx: tx.aclose())


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("by_exception", [False, True])
def test_a_task_may_drop_its_queued_writes_on_purpose(
    by_exception: bool, is_async: bool, caplog: pytest.LogCaptureFixture
) -> None:
    url = f"memory:{uuid.uuid4().hex}"

    def writes(tx: Any) -> None:
        with suppress(KeyError), tx:
            tx.incr("a")
            if by_exception:
                raise KeyError
            tx.reset()

    async def writes_async(tx: Any) -> None:
        with suppress(KeyError):
            async with tx:
                tx.incr("a")
                if by_exception:
                    raise KeyError
                await tx.reset()

    assert _deliver(url, is_async, writes, writes_async)
    assert quoit.connect(url).keys() == [b"once:1"]
    assert "has dropped" in caplog.text


@pytest.mark.parametrize("is_async", [False, True])
def test_a_task_watches_its_renamed_key_again(is_async: bool) -> None:
    url = f"memory:{uuid.uuid4().hex}"
    db: Any = quoit.connect_async(url) if is_async else quoit.connect(url)

    class Prefixed(type(db.pipeline())):
        def execute_command(self, name: str, *args: Any, **options: Any) -> Any:
            keys = [b"app:" + key for key in args[:1]]
            return super().execute_command(name, *keys, *args[1:], **options)

    def writes(tx: Any) -> Any:
        quoit.connect(url).set("app:once:1", 1)
        return tx.unwatch()

    db.pipeline = lambda: Prefixed(db.connection_pool, db.response_callbacks, True, None)
    done = quoit.once(db, 1, writes, "count")
    assert not (asyncio.run(done) if is_async else done)


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.parametrize("is_async", [False, True])
def test_a_task_takes_effect_once_if_plain_redis_py_is_closed_right_after_its_watch(
    tmp_path: Path, is_async: bool
) -> None:
    db: Any = (redis.asyncio.Redis if is_async else redis.Redis)(
        unix_socket_path=f"{tmp_path}/sock"
    )

    def close(reply: Any) -> Any:
        del db.response_callbacks["WATCH"]
        return db.connection_pool.disconnect()

    def writes(tx: Any) -> None:
        assert quoit.once(other, 1, lambda tx: tx.incr("count"))
        tx.incr("count")

    async def main() -> bool:
        async with db:
            return await quoit.once(db, 1, writes)

    db.set_response_callback("WATCH", close)
    with quoit.connect(f"file:{tmp_path}?idle_s=1") as other:
        other.ping()
        is_done = asyncio.run(main()) if is_async else quoit.once(db, 1, writes)
        assert (is_done, other.get("count")) == (False, b"1")


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("changes", ["during the task", "before EXEC", "a key of its own WATCH"])
def test_a_task_overwrites_nothing_if_plain_redis_py_replaces_every_connection(
    tmp_path: Path, is_async: bool, changes: str
) -> None:
    db: Any = (redis.asyncio.Redis if is_async else redis.Redis)(
        unix_socket_path=f"{tmp_path}/sock"
    )
    watched = "other" if "own" in changes else "count"
    calls = []

    def change_late(reply: Any) -> Any:
        if len(calls) == 10 and not other.exists("count"):
            other.set("count", 10)
        return reply

    def queue(tx: Any, count: bytes | None) -> None:
        calls.append(1)
        if changes != "before EXEC":
            other.incrby("count", 10)
        tx.multi()
        tx.set("count", int(count or 0) + 1)

    def writes(tx: Any) -> None:
        if "own" in changes:
            tx.watch("count")
        queue(tx, tx.get("count"))
        db.close()

    async def writes_async(tx: Any) -> None:
        if "own" in changes:
            await tx.watch("count")
        queue(tx, await tx.get("count"))
        await db.aclose()

    async def main() -> bool:
        async with db:
            return await quoit.once(db, 1, writes_async, watched)

    def deliver() -> bool:
        return asyncio.run(main()) if is_async else quoit.once(db, 1, writes, watched)

    with quoit.connect(f"file:{tmp_path}?idle_s=1") as other:
        other.ping()
        if changes == "before EXEC":
            db.set_response_callback("DUMP", change_late)
            assert deliver() and other.get("count") == b"11"
        else:
            with pytest.raises(redis.ConnectionError, match=r"10 attempts.*nothing was changed"):
                deliver()
            assert other.mget("count", "once:1") == [b"100", None]


def test_a_task_begins_again_if_a_read_breaks_after_its_writes_were_queued(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """redis-py 5.0 then closes the pipeline for asyncio, which is no mistake of the task."""
    send, faults = _Channel.sendall, [ConnectionResetError("reset")]

    def sendall(channel: _Channel, data: bytes) -> None:
        if b"late" in data and faults:
            raise faults.pop()
        send(channel, data)

    async def writes(tx: Any) -> None:
        read = tx.get("late")
        tx.multi()
        tx.incr("n")
        with suppress(redis.WatchError):
            await read

    async def main() -> None:
        async with SimulatedCluster(nodes=1).async_client() as db:
            assert await quoit.once(db, 1, writes, "n")
            assert (await db.get("n"), faults) == (b"1", [])

    monkeypatch.setattr(_Channel, "sendall", sendall)
    asyncio.run(main())


@pytest.mark.slow
@pytest.mark.parametrize("is_async", [False, True])
def test_a_task_gives_up_while_only_the_shard_of_its_writes_is_down(
    monkeypatch: pytest.MonkeyPatch, is_async: bool
) -> None:
    spread = {"shards": 5, "replication_factor": 1}
    monkeypatch.setattr(simulated, "Options", lambda **usual: Options(**usual | spread))
    cluster, calls = SimulatedCluster(), []
    cluster.run(2)
    alive = cluster.leader("once:1")
    key = next(key for key in "abcdefghij" if cluster.leader(key) != alive)
    cluster.kill(cluster.leader(key))
    cluster.run(3)

    def writes(tx: Any) -> None:
        calls.append(1)
        assert len(calls) <= 10
        tx.incr(key)

    with pytest.raises(redis.ConnectionError, match=r"10 attempts.*has no leader"):
        if is_async:
            asyncio.run(quoit.once(cluster.async_client(alive), 1, writes))
        else:
            quoit.once(cluster.client(alive), 1, writes)
    assert not cluster.client(alive).exists("once:1")


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("watches", [(), ("price",)])
@pytest.mark.parametrize("is_overtaken", [False, True])
def test_a_task_ends_although_other_keys_of_its_slot_are_deleted_in_each_attempt(
    quoit_memory: Any, is_async: bool, watches: tuple[str, ...], is_overtaken: bool
) -> None:
    other = quoit_memory.client()
    other.set("price", 1)
    calls, late = [], 4 if watches else 2

    def writes(tx: Any) -> None:
        calls.append(1)
        assert len(calls) <= 2 * late
        other.rpush("{once:1}queue", "job")
        other.lpop("{once:1}queue")
        if len(calls) == late and is_overtaken:
            assert quoit.once(other, 1, lambda tx: tx.incr("count"))
        elif len(calls) == late:
            other.incr("price")
        if watches:
            tx.multi()
        tx.incr("count")

    async def main() -> bool:
        async with quoit_memory.async_client() as db:
            return bool(await quoit.once(db, 1, writes, *watches))

    is_done = asyncio.run(main()) if is_async else quoit.once(other, 1, writes, *watches)
    assert (is_done, other.get("count")) == (not is_overtaken, b"1")
    assert len(calls) == (2 * late if watches and is_done else late)


@pytest.mark.slow
@pytest.mark.parametrize("is_async", [False, True])
def test_a_task_gives_up_if_the_shard_of_its_key_goes_down_after_conflicts(
    monkeypatch: pytest.MonkeyPatch, is_async: bool
) -> None:
    spread = {"shards": 5, "replication_factor": 1}
    monkeypatch.setattr(simulated, "Options", lambda **usual: Options(**usual | spread))
    cluster, attempts = SimulatedCluster(), []
    cluster.run(2)
    dying = cluster.leader("once:1")
    key = next(key for key in "abcdefghij" if cluster.leader(key) != dying)
    other = cluster.client(cluster.leader(key))
    db: Any = (cluster.async_client if is_async else cluster.client)(cluster.leader(key))

    def pipeline(usual: Any = db.pipeline) -> Any:
        attempts.append(1)
        assert len(attempts) <= 10
        if len(attempts) == 4:
            cluster.kill(dying)
            cluster.run(3)
        return usual()

    db.pipeline = pipeline
    with pytest.raises(redis.ConnectionError, match="has no leader"):
        result: Any = quoit.once(db, 1, lambda tx: other.incr(key), key)
        asyncio.run(result)


def test_a_conflict_does_not_make_a_task_slower_than_its_rivals(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    db, send = SimulatedCluster(nodes=1).client(), _Channel.sendall
    sent: list[bytes] = []

    def writes(tx: Any) -> None:
        db.set("n", 1, nx=True)
        sent.clear()

    monkeypatch.setattr(_Channel, "sendall", lambda to, data: (sent.append(data), send(to, data)))
    assert quoit.once(db, 1, writes, "n")
    assert b"MULTI" in sent[0]


def test_a_task_whose_id_is_too_long_for_a_key_changes_nothing(quoit_memory: MemoryStore) -> None:
    db, longest = quoit_memory.client(), "x" * (KEY_BYTES_MAX - len("once:"))
    with pytest.raises(ValueError, match="nothing was changed"):
        quoit.once(db, longest + "x", lambda tx: tx.incr("n"))
    with pytest.raises(ValueError, match="nothing was changed"):
        asyncio.run(quoit.once(quoit_memory.async_client(), longest + "x", lambda tx: tx.incr("n")))
    assert quoit.once(db, longest, lambda tx: tx.incr("n"))
    assert db.get("n") == b"1"
