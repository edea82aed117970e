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
from quoit.client.testing import MemoryStore
from tests.client.fake import FakeNode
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
        return await pool.get_connection()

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
