"""No task can leave the pool for asyncio locked."""

import asyncio
import itertools
import os
import uuid
from contextlib import closing, suppress
from typing import Any

import pytest
import redis

import quoit
from tests.client.fake import FakeNode
from tests.client.interruptions import interrupted
from tests.known_limits import limit

pytestmark = pytest.mark.skipif(redis.VERSION < (7, 2), reason="older pools need their lock")


def at_once(coroutine: Any) -> Any:
    """The result of a coroutine that must not wait."""
    with closing(coroutine), pytest.raises(StopIteration) as end:
        coroutine.send(None)
    return end.value.value


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_the_pool_works_after_an_exception_at_any_place() -> None:
    raised = []

    def handler() -> None:
        raised.append(None)
        raise KeyboardInterrupt

    async def main() -> None:
        db: Any = quoit.connect_async(f"memory:{uuid.uuid4().hex}", max_connections=10_000)
        pool = db.connection_pool
        for place in itertools.count(1):
            assert at_once(db.echo(place)) == b"%d" % place
            with suppress(KeyboardInterrupt), interrupted(place, handler):
                await pool.release(await pool.get_connection())
            if len(raised) < place:
                break
        await db.aclose()

    asyncio.run(main())


def test_the_pool_does_not_wait_for_a_connection_that_it_closes() -> None:
    """Other tasks could exceed `max_connections` meanwhile."""

    async def main(node: FakeNode) -> None:
        pool: Any = quoit.connect_async(f"redis://{node.address}").connection_pool
        connection = await pool.get_connection()
        connection.mark_for_reconnect()
        at_once(pool.release(connection))
        assert not connection.is_connected
        assert pool.get_available_connection() is connection

    with closing(FakeNode()) as node:
        asyncio.run(main(node))


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@limit("the exception can come just after the client has taken its lock")
def test_a_single_connection_is_unlocked_after_an_exception_at_any_place() -> None:
    raised = []

    def handler() -> None:
        raised.append(None)
        raise KeyboardInterrupt

    async def main() -> None:
        url = f"memory:{uuid.uuid4().hex}"
        for place in itertools.count(1):
            db: Any = await quoit.connect_async(url, single_connection_client=True)
            with suppress(KeyboardInterrupt), interrupted(place, handler):
                await db.echo(place)
            is_locked = db._single_conn_lock.locked()
            await db.aclose()
            assert not is_locked
            if len(raised) < place:
                break

    asyncio.run(main())


def test_the_connections_that_its_parent_uses_leave_room_for_those_of_a_child() -> None:
    """Nobody in the child releases them, as when a task starts a process of `multiprocessing`."""

    async def in_child(db: Any) -> None:
        assert await db.set("key", 1)
        own = [await db.connection_pool.get_connection() for _ in range(2)]
        with pytest.raises(redis.ConnectionError, match="Too many connections"):
            await db.get("key")
        await db.connection_pool.release(own[0])
        assert await db.set("key", 2)

    async def main(node: FakeNode) -> int:
        url = f"redis://{node.address}?socket_connect_timeout=30"
        async with quoit.connect_async(url, max_connections=2) as db:
            used = [await db.connection_pool.get_connection() for _ in range(2)]
            if not (child := os.fork()):
                try:
                    asyncio.run(in_child(db))
                    os._exit(0)
                finally:
                    os._exit(1)
            status = os.waitpid(child, 0)[1]
            assert all(one.is_connected for one in used)
            return status

    with closing(FakeNode()) as node:
        assert asyncio.run(main(node)) == 0
        assert node.names == [b"SET", b"SET"]
