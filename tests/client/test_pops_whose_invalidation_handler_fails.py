"""The program's handler for invalidations raises an exception while a pop waits. Older releases of
redis-py do not look at the connection of a single client after a command, so that has to end the pop."""

import asyncio
from typing import Any

import pytest
import redis

import quoit
from quoit.client.testing import MemoryStore

pytestmark = pytest.mark.skipif(
    redis.VERSION < (6, 2), reason="with hiredis, this release has no handlers for invalidations"
)


def _fail(news: object) -> None:
    raise LookupError


def test_the_pop_takes_no_element(quoit_memory: MemoryStore) -> None:
    db: Any = quoit.connect(quoit_memory.url, protocol=3, single_connection_client=True)
    with db, quoit_memory.client() as other:
        db.execute_command("CLIENT", "TRACKING", "ON")
        db.get("k")
        db.connection._parser.set_invalidation_push_handler(_fail)
        other.set("k", "v")
        with pytest.raises(LookupError):
            db.blpop("jobs", 0)
        other.rpush("jobs", "job")
        assert other.lrange("jobs", 0, -1) == [b"job"]


def test_the_pop_of_a_task_takes_no_element(quoit_memory: MemoryStore) -> None:
    async def fail(news: object) -> None:
        _fail(news)

    async def main() -> None:
        db: Any = quoit.connect_async(quoit_memory.url, protocol=3, single_connection_client=True)
        async with db:
            await db.execute_command("CLIENT", "TRACKING", "ON")
            await db.get("k")
            db.connection._parser.set_invalidation_push_handler(fail)
            other.set("k", "v")
            with pytest.raises(LookupError):
                await db.blpop("jobs", 0)
            other.rpush("jobs", "job")
            assert other.lrange("jobs", 0, -1) == [b"job"]

    with quoit_memory.client() as other:
        asyncio.run(main())
