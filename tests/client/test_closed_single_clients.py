"""A client with a single connection, or a pipeline, is closed while another thread or task runs a command on
it."""

import asyncio
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

import quoit
from quoit.client.testing import MemoryStore
from tests.client.fake import SILENCE, FakeNode
from tests.known_limits import limit
from tests.real.nodes import PATIENCE_S, until

_RELEASED = "closing a client puts its connection back, even if a command still uses it"


@pytest.fixture
def node() -> Iterator[FakeNode]:
    with closing(FakeNode(SILENCE)) as node:
        yield node


async def _arrival(node: FakeNode) -> None:
    async with asyncio.timeout(PATIENCE_S):
        while not node.asked:
            await asyncio.sleep(0.001)


@limit(_RELEASED)
def test_another_thread_does_not_get_the_connection_of_a_waiting_command(node: FakeNode) -> None:
    with quoit.connect(f"redis://{node.address}") as db, ThreadPoolExecutor(1) as thread:
        with db.client() as single:
            taken = single.connection
            pop = thread.submit(single.lpop, "q")
            until(lambda: node.asked, "the pop")
        is_free = taken in db.connection_pool._available_connections
        node.open[0].sendall(b"+job\r\n")
        assert pop.result(PATIENCE_S) == b"job"
        assert not is_free


@limit(_RELEASED, raises=KeyError)
def test_a_task_in_memory_gets_the_job_that_it_has_taken(quoit_memory: MemoryStore) -> None:
    async def main() -> None:
        async with quoit_memory.async_client() as db:
            async with db.client() as single:
                pop = asyncio.ensure_future(single.blpop("q", PATIENCE_S))
                await asyncio.sleep(0)
            assert await db.rpush("q", "job") == 1
            assert await pop == (b"q", b"job")

    asyncio.run(main())


def test_a_cancelled_pipeline_does_not_use_up_the_pool(node: FakeNode) -> None:
    async def main() -> None:
        async with quoit.connect_async(f"redis://{node.address}", max_connections=1) as db:
            async with db.pipeline(transaction=False) as pipe:
                run = asyncio.ensure_future(pipe.get("k").execute())
                await _arrival(node)
                run.cancel()
            await asyncio.wait([run])
            assert await db.set("k", 1) is True

    asyncio.run(main())
