"""A client with a single connection is closed while another thread or task runs a command on it."""

import asyncio
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

import quoit
from quoit.client.testing import MemoryStore
from tests.client.fake import SILENCE, FakeNode
from tests.real.nodes import PATIENCE_S, until


@pytest.fixture
def node() -> Iterator[FakeNode]:
    with closing(FakeNode(SILENCE)) as node:
        yield node


async def _arrival(node: FakeNode) -> None:
    async with asyncio.timeout(PATIENCE_S):
        while not node.asked:
            await asyncio.sleep(0.001)


def test_another_thread_does_not_get_the_connection_of_a_waiting_command(node: FakeNode) -> None:
    with quoit.connect(f"redis://{node.address}") as db, ThreadPoolExecutor(1) as thread:
        with db.client() as single:
            taken = single.connection
            pop = thread.submit(single.lpop, "q")
            until(lambda: node.asked, "the pop")
        with db.client() as other:
            assert other.connection is not taken
            node.open[0].sendall(b"+job\r\n")
            assert pop.result(PATIENCE_S) == b"job"
            # Further threads may have waited for the client's lock, and go on with that connection.
            with db.client() as third:
                assert third.connection is not taken


def test_another_task_does_not_get_the_connection_of_a_waiting_command(node: FakeNode) -> None:
    async def main() -> None:
        async with quoit.connect_async(f"redis://{node.address}") as db:
            async with db.client() as single:
                pop = asyncio.ensure_future(single.lpop("q"))
                await _arrival(node)
            assert await db.set("k", 1) is True
            node.open[0].sendall(b"+job\r\n")
            assert await pop == b"job"
            assert not db.connection_pool._in_use_connections

    asyncio.run(main())


def test_a_task_gets_its_reply_although_its_client_has_closed_the_pool(node: FakeNode) -> None:
    async def main() -> None:
        node.once = b":1\r\n"
        node.answers.append(b"+job\r\n")
        db = quoit.connect_async(f"redis://{node.address}", single_connection_client=True)
        pop = asyncio.ensure_future(db.lpop("q"))
        await _arrival(node)
        await db.aclose()
        assert await pop == b"job"

    asyncio.run(main())


def test_a_task_in_memory_gets_the_job_that_it_has_taken(quoit_memory: MemoryStore) -> None:
    async def main() -> None:
        async with quoit_memory.async_client() as db:
            async with db.client() as single:
                pop = asyncio.ensure_future(single.blpop("q", PATIENCE_S))
                await asyncio.sleep(0)
            assert await db.rpush("q", "job") == 1
            assert await pop == (b"q", b"job")

    asyncio.run(main())


def test_a_thread_in_memory_gets_the_job_that_it_has_taken(quoit_memory: MemoryStore) -> None:
    with quoit_memory.client() as db, ThreadPoolExecutor(1) as thread:
        with db.client() as single:
            taken = single.connection
            pop = thread.submit(single.blpop, "q", PATIENCE_S)
            until(lambda: taken._sock.pipe.notify, "the pop")
        with db.client() as other:
            assert other.rpush("q", "job") == 1
            assert other.connection is not taken
        assert pop.result(PATIENCE_S) == (b"q", b"job")
