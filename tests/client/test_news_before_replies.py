"""A program with its own cache reads invalidations while a reply is missing."""

import asyncio
from contextlib import closing, suppress
from typing import Any

import pytest
import redis
from redis._parsers import _AsyncHiredisParser, _AsyncRESP3Parser

import quoit
from quoit.client.simulated import SimulatedCluster
from quoit.client.testing import MemoryStore
from tests.client.fake import FakeNode
from tests.client.test_cache import _CHANGED, _needs_redis_py
from tests.known_limits import limit
from tests.real.nodes import PATIENCE_S


@pytest.mark.slow
@pytest.mark.parametrize("reads_news", [False, True])
def test_nobody_gets_the_reply_to_a_command_that_was_sent_and_never_read(reads_news: bool) -> None:
    _needs_redis_py(6)
    cluster = SimulatedCluster(nodes=1)

    async def main() -> None:
        async with cluster.async_client(protocol=3, single_connection_client=True) as db:
            await db.client_tracking_on(bcast=True)
            cluster.client().set("k", "v")
            cluster.run(0.1)
            connection: Any = db.connection
            await connection.send_command("ECHO", "stale")
            if reads_news:
                await connection.read_response(push_request=True)
            assert await db.get("k") == b"v"

    asyncio.run(main())


@pytest.mark.parametrize("parser", [_AsyncHiredisParser, _AsyncRESP3Parser])
@pytest.mark.parametrize("reads", [1, 2, 3])
def test_only_a_missing_reply_costs_the_connection(parser: Any, reads: int) -> None:
    """A new connection would end the program's tracking."""
    _needs_redis_py(6)

    async def handle(message: Any) -> bytes:
        return b"handled"

    async def main(node: FakeNode) -> None:
        address = f"redis://{node.address}"
        async with (
            quoit.connect_async(address, protocol=3, parser_class=parser) as db,
            db.client() as single,
        ):
            connection: Any = single.connection
            connection._parser.set_invalidation_push_handler(handle)
            await connection.send_command("ECHO", "stale")
            read = [await connection.read_response(push_request=True) for _ in range(reads)]
            assert read == [b"handled", b"handled", b"stale"][:reads]
            assert await single.get("k") == b"v"

    with closing(FakeNode(2 * _CHANGED + b"+stale\r\n", b"+v\r\n")) as node:
        asyncio.run(main(node))
    assert len(node.open) == (1 if reads == 3 else 2)


@pytest.mark.parametrize("parser", [_AsyncHiredisParser, _AsyncRESP3Parser])
def test_the_news_of_a_broken_redirection_is_no_reply(parser: Any) -> None:
    _needs_redis_py(6)

    async def main(node: FakeNode) -> None:
        address = f"redis://{node.address}"
        async with (
            quoit.connect_async(address, protocol=3, parser_class=parser) as db,
            db.client() as single,
        ):
            connection: Any = single.connection
            await connection.send_command("ECHO", "stale")
            await connection.read_response(push_request=True)
            assert await single.get("k") == b"v"

    broken = b">2\r\n$21\r\ntracking-redir-broken\r\n:7\r\n"
    with closing(FakeNode(broken + b"+stale\r\n", b"+v\r\n")) as node:
        asyncio.run(main(node))


@pytest.mark.parametrize("reads_first", [False, True])
def test_in_memory_a_reader_of_news_does_not_get_the_replies_to_earlier_commands(
    quoit_memory: MemoryStore, reads_first: bool
) -> None:
    async def main() -> None:
        async with quoit_memory.async_client(protocol=3, single_connection_client=True) as db:
            await db.execute_command("CLIENT TRACKING", "ON", "BCAST")
            quoit_memory.client().set("k", "v")
            connection: Any = db.connection
            if reads_first:
                await connection.read_response(push_request=True)
            await connection.send_command("ECHO", "stale")
            if not reads_first:
                await connection.read_response(push_request=True)
            assert [await db.get("k"), await db.echo("new")] == [b"v", b"new"]

    asyncio.run(main())


def test_in_memory_a_reader_waits_for_news_while_other_tasks_use_its_connection(
    quoit_memory: MemoryStore,
) -> None:
    async def main() -> None:
        async with quoit_memory.async_client(protocol=3, single_connection_client=True) as db:
            await db.execute_command("CLIENT TRACKING", "ON")
            connection: Any = db.connection
            for value in (None, b"v"):
                reader = asyncio.ensure_future(connection.read_response(push_request=True))
                await asyncio.sleep(0)
                assert await db.get("k") == value
                await asyncio.sleep(0)
                assert not reader.done()
                quoit_memory.client().set("k", "v")
                await asyncio.wait_for(reader, PATIENCE_S)

    asyncio.run(main())


@limit("in memory, only asyncio waits for news", raises=redis.ConnectionError)
def test_in_memory_a_thread_waits_for_news(quoit_memory: MemoryStore) -> None:
    with quoit_memory.client(protocol=3, single_connection_client=True) as db:
        db.execute_command("CLIENT TRACKING", "ON")
        connection: Any = db.connection
        with suppress(redis.TimeoutError):
            connection.read_response(push_request=True, timeout=0.01)
