"""One thread closes an asyncio client while the event loop of another thread uses it."""

import asyncio
import itertools
import sys
import threading
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from types import FrameType
from typing import Any

import pytest
import redis

import quoit
from quoit.client.memory_async import AsyncMemoryConnection
from quoit.client.nodes import AsyncNodeConnection
from quoit.client.testing import MemoryStore
from quoit.client.versions import _COMMAND_NAME
from tests.client.fake import HANG_UP, FakeNode
from tests.known_limits import limit
from tests.real.nodes import PATIENCE_S

_Start = Callable[[Coroutine[Any, Any, Any]], Future[Any]]
_NO_LOCK = "a pool closes its connections without regard to other threads"
_TRACED = ("quoit.client.pool", "quoit.client.careful_async", "redis.asyncio.connection")


@pytest.fixture
def start() -> Iterator[_Start]:
    """Starts a coroutine in the event loop of another thread."""
    with closing(asyncio.new_event_loop()) as loop:
        thread = threading.Thread(target=loop.run_forever)
        thread.start()
        yield lambda coroutine: asyncio.run_coroutine_threadsafe(coroutine, loop)
        loop.call_soon_threadsafe(loop.stop)
        thread.join()


def _close_with_pause(db: Any, line: int, pause: Callable[[], None]) -> bool:
    """Close `db`, and call `pause` before so many lines have run. Returns whether there were enough."""
    lines = itertools.count()

    def trace(frame: FrameType, event: str, _: object) -> Any:
        if event == "line" and next(lines) == line:
            pause()
        return trace if frame.f_globals["__name__"] in _TRACED else None

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        asyncio.run(db.aclose())
    finally:
        sys.settrace(before)
    return next(lines) > line


@pytest.mark.slow
@limit(_NO_LOCK, RuntimeError)
def test_closing_succeeds_whenever_another_thread_opens_a_connection(start: _Start) -> None:
    async def take(pool: Any) -> Any:
        return await pool.get_connection(*_COMMAND_NAME)

    async def use(pool: Any, connections: list[Any]) -> None:
        for connection in connections:
            await pool.release(connection)
        assert await db.set("k", 1) is True
        await db.aclose()

    def pause() -> None:
        taken.append(start(take(db.connection_pool)).result(PATIENCE_S))

    with closing(FakeNode()) as node:
        for line in itertools.count():
            db = quoit.connect_async(f"redis://{node.address}")
            taken: list[Any] = []
            start(db.set("k", 1)).result(PATIENCE_S)
            has_paused = _close_with_pause(db, line, pause)
            start(use(db.connection_pool, taken)).result(PATIENCE_S)
            if not has_paused:
                break
        assert line > 5


@limit(_NO_LOCK, redis.ConnectionError)
def test_commands_in_memory_get_their_replies_although_another_thread_closes_the_client(
    quoit_memory: MemoryStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    read = AsyncMemoryConnection.read_response
    db = quoit_memory.async_client()

    async def close_and_read(*args: Any, **options: Any) -> Any:
        monkeypatch.undo()
        with ThreadPoolExecutor(1) as thread:
            thread.submit(asyncio.run, db.aclose()).result()
        return await read(*args, **options)

    async def main() -> None:
        async with db:
            await db.ping()
            monkeypatch.setattr(AsyncMemoryConnection, "read_response", close_and_read)
            assert await db.incr("k") == 1
            # Only now does the loop learn of the closing, which came before this pop.
            assert await db.blpop("q", 0.001) is None

    asyncio.run(main())


def _before_reads(monkeypatch: pytest.MonkeyPatch, do: Callable[[Any], None]) -> None:
    """Call `do` with the connection before each read of the login for a repeated write."""
    read = AsyncNodeConnection.read_response

    async def do_and_read(connection: Any, *args: Any, **options: Any) -> Any:
        if connection.numbers.doubt is not None and connection._logs_in:
            do(connection)
        return await read(connection, *args, **options)

    monkeypatch.setattr(AsyncNodeConnection, "read_response", do_and_read)


def test_a_write_is_not_repeated_without_its_number_if_its_login_loses_count(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A thread that calls the connection's own `disconnect` can reset the count at any moment."""

    async def main() -> None:
        async with quoit.connect_async(f"redis://{node.address}") as db:
            with pytest.raises(quoit.OutcomeUnknown):
                await db.incr("k")

    _before_reads(monkeypatch, lambda connection: connection._forget_replies())
    with closing(FakeNode(HANG_UP)) as node:
        node.once = b":1\r\n"
        asyncio.run(main())
        assert node.names == [b"INCRBY"]


@pytest.mark.parametrize("single", [False, True])
def test_closing_ends_a_pop_that_waits_in_memory_in_another_thread(
    start: _Start, quoit_memory: MemoryStore, single: bool
) -> None:
    db = quoit_memory.async_client(single_connection_client=single)
    asyncio.run(db.ping())
    pop = start(db.blpop("q", 0))
    start(asyncio.sleep(0)).result(PATIENCE_S)
    asyncio.run(db.aclose())
    with pytest.raises(redis.ConnectionError):
        pop.result(PATIENCE_S)


@pytest.mark.parametrize("single", [False, True])
def test_closing_succeeds_if_the_pop_in_memory_that_it_wakes_is_faster(
    start: _Start, quoit_memory: MemoryStore, single: bool
) -> None:
    db = quoit_memory.async_client(single_connection_client=single)
    asyncio.run(db.ping())
    pop = start(db.blpop("q", 0))
    start(asyncio.sleep(0)).result(PATIENCE_S)
    (connection,) = db.connection_pool._in_use_connections
    channel = connection._channel

    def close() -> None:
        del channel.close
        channel.close()
        pop.exception(PATIENCE_S)

    channel.close = close
    asyncio.run(db.aclose())
    assert type(pop.exception(PATIENCE_S)) is redis.ConnectionError


@pytest.mark.parametrize("single", [False, True])
def test_a_pop_in_memory_takes_nothing_after_the_closing_although_its_loop_is_busy(
    start: _Start, quoit_memory: MemoryStore, single: bool
) -> None:
    is_busy, is_pushed = threading.Event(), threading.Event()

    async def work() -> None:
        is_busy.set()
        is_pushed.wait(PATIENCE_S)

    db, other = quoit_memory.async_client(single_connection_client=single), quoit_memory.client()
    start(db.ping()).result(PATIENCE_S)
    pop = start(db.blpop("q", 0))
    start(work())
    assert is_busy.wait(PATIENCE_S)
    asyncio.run(db.aclose())
    other.rpush("q", "job")
    is_pushed.set()
    error = pop.exception(PATIENCE_S)
    assert other.lrange("q", 0, -1) == [b"job"]
    assert type(error) is redis.ConnectionError


def test_a_write_in_memory_stays_in_the_selected_database_whenever_it_begins_during_the_closing(
    start: _Start, quoit_memory: MemoryStore
) -> None:
    def pause() -> None:
        start(db.incr("k")).result(PATIENCE_S)

    for line in itertools.count():
        db = quoit_memory.async_client()
        start(db.select(3)).result(PATIENCE_S)
        if not _close_with_pause(db, line, pause):
            break
        start(db.aclose()).result(PATIENCE_S)
    assert quoit_memory.client().get("k") is None
    assert int(quoit_memory.client(db=3).get("k")) == line > 5
