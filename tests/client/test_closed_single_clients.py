"""A client with a single connection, or a pipeline, is closed while another thread or task runs a command on
it."""

import asyncio
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import Any

import pytest
import redis.asyncio

import quoit
from quoit.client.testing import MemoryStore
from tests.client.fake import SILENCE, FakeNode
from tests.known_limits import limit
from tests.real.nodes import PATIENCE_S, until


@pytest.fixture
def node() -> Iterator[FakeNode]:
    with closing(FakeNode(SILENCE)) as node:
        yield node


async def _arrival(node: FakeNode) -> None:
    async with asyncio.timeout(PATIENCE_S):
        while not node.asked:
            await asyncio.sleep(0.001)


def _counts(db: Any) -> tuple[int, int]:
    """How many connections of the pool are in use, and how many are free."""
    pool = db.connection_pool
    return len(pool._in_use_connections), len(pool._available_connections)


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
        assert _counts(db) == (0, 1)


def test_a_task_in_memory_gets_the_job_that_it_has_taken(quoit_memory: MemoryStore) -> None:
    async def main() -> None:
        async with quoit_memory.async_client() as db:
            async with db.client() as single:
                pop = asyncio.ensure_future(single.blpop("q", PATIENCE_S))
                await asyncio.sleep(0)
            assert await db.rpush("q", "job") == 1
            assert await pop == (b"q", b"job")

    asyncio.run(main())


@limit("redis-py's own class releases the connection twice", raises=KeyError)
def test_a_client_that_the_program_has_built_gets_its_job(quoit_memory: MemoryStore) -> None:
    async def main() -> None:
        async with quoit_memory.async_client() as db:
            async with redis.asyncio.Redis(connection_pool=db.connection_pool).client() as single:
                pop = asyncio.ensure_future(single.blpop("q", PATIENCE_S))
                await asyncio.sleep(0)
            quoit_memory.client().rpush("q", "job")
            assert await pop == (b"q", b"job")

    asyncio.run(main())


def test_waiting_threads_keep_the_connection_and_then_return_it(quoit_memory: MemoryStore) -> None:
    jobs = [b"a", b"b", b"c"]
    with quoit_memory.client(max_connections=2) as db, ThreadPoolExecutor(3) as threads:
        for _ in range(5):
            single: Any = db.client()
            pops = [threads.submit(single.blpop, "q", PATIENCE_S) for _ in jobs]
            until(lambda calls=single._calls: len(calls) == len(jobs), "the pops")
            single.close()
            single.close()
            db.rpush("q", *jobs)
            assert sorted(pop.result(PATIENCE_S)[1] for pop in pops) == jobs
            assert _counts(db) == (0, 2)


@pytest.mark.parametrize("cancelled", [0, 1, 3])
def test_waiting_tasks_keep_the_connection_and_then_return_it(
    quoit_memory: MemoryStore, cancelled: int
) -> None:
    async def main() -> None:
        async with quoit_memory.async_client(max_connections=2) as db:
            for _ in range(5):
                async with db.client() as single:
                    pops = [asyncio.ensure_future(single.blpop("q", PATIENCE_S)) for _ in range(3)]
                    await asyncio.sleep(0)
                    for pop in pops[:cancelled]:
                        pop.cancel()
                await db.rpush("q", "a", "b", "c")
                await asyncio.wait(pops)
                taken = [pop.result()[1] for pop in pops[cancelled:]]
                assert taken + await db.lrange("q", 0, -1) == [b"a", b"b", b"c"]
                await db.delete("q")
                assert _counts(db) in [(0, 1), (0, 2)]

    asyncio.run(main())


def test_a_later_command_opens_an_asyncio_client_again(quoit_memory: MemoryStore) -> None:
    async def main() -> None:
        async with quoit_memory.async_client() as db:
            single = db.client()
            pop = asyncio.ensure_future(single.blpop("q", 0.01))
            await asyncio.sleep(0)
            await single.aclose()
            await single.execute_command("WATCH", "k")
            assert await pop is None
            await db.set("k", 1)
            await single.execute_command("MULTI")
            assert await single.execute_command("EXEC") is None
            await single.aclose()
            assert _counts(db) == (0, 2)

    asyncio.run(main())


def test_a_task_that_outlasts_its_closed_pool_leaves_no_connection_open(node: FakeNode) -> None:
    async def main() -> None:
        node.once = b":1\r\n"
        node.answers.append(b"+job\r\n")
        db = quoit.connect_async(f"redis://{node.address}", single_connection_client=True)
        pop = asyncio.ensure_future(db.lpop("q"))
        await _arrival(node)
        taken: Any = db.connection
        await db.aclose()
        assert await pop == b"job"
        assert _counts(db) == (0, 1)
        assert not taken.is_connected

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


def test_a_single_client_uses_the_pool_that_its_parent_has_now(
    connect: Callable[..., Any], quoit_memory: MemoryStore
) -> None:
    """The tests of programs give a global client the pool of another store."""
    db, other = connect(quoit_memory.url), connect(quoit_memory.url, db=1)
    getattr(db, "_target", db).connection_pool = other.connection_pool
    with db.client() as single:
        single.set("k", 1)
    assert other.get("k") == b"1"
    assert quoit_memory.client().get("k") is None


def test_a_single_client_needs_no_reference_to_its_parent(quoit_memory: MemoryStore) -> None:
    with quoit_memory.client().client() as single:
        assert single.set("k", 1) is True


@limit("as in redis-py, the connection goes back to the pool in the database that it has selected")
def test_the_select_of_a_closed_client_does_not_move_the_writes_of_others(
    connect: Callable[..., Any], quoit_memory: MemoryStore
) -> None:
    db = connect(quoit_memory.url)
    with db.client() as single:
        single.select(1)
    db.set("k", 1)
    assert quoit_memory.client().get("k") == b"1"
