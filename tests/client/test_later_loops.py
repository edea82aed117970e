"""A program keeps its asyncio client from one `asyncio.run` to the next, as its tests may do."""

import asyncio
from typing import Any

import pytest

from quoit.client.testing import MemoryStore


@pytest.mark.parametrize("is_derived", [False, True])
def test_tasks_of_a_later_loop_wait_for_a_single_connection(
    quoit_memory: MemoryStore, is_derived: bool
) -> None:
    db: Any = quoit_memory.async_client(single_connection_client=not is_derived)
    single = db.client() if is_derived else db

    async def main() -> Any:
        both = asyncio.gather(single.blpop("jobs"), single.incr("count"))
        await asyncio.sleep(0)
        with quoit_memory.client() as other:
            other.rpush("jobs", "a")
        return (await both)[1]

    assert [asyncio.run(main()), asyncio.run(main())] == [1, 2]
    asyncio.run(single.aclose())


def test_tasks_of_a_later_loop_enter_a_client_that_another_task_is_closing(
    quoit_memory: MemoryStore,
) -> None:
    db = quoit_memory.async_client()

    async def count(passes: int) -> None:
        for _ in range(passes):
            await asyncio.sleep(0)
        async with db:
            await db.incr("count")

    async def main() -> None:
        await asyncio.gather(count(0), count(2))

    asyncio.run(main())
    asyncio.run(main())
    with quoit_memory.client() as other:
        assert other.get("count") == b"4"


def test_a_single_connection_that_a_task_of_another_loop_holds_is_refused(
    quoit_memory: MemoryStore,
) -> None:
    """That loop may never run again, so waiting for it could take for ever."""
    single: Any = quoit_memory.async_client(single_connection_client=True)

    async def leave_pop() -> None:
        pops.append(asyncio.create_task(single.blpop("jobs")))
        await asyncio.sleep(0)

    async def ping() -> None:
        task = asyncio.create_task(single.ping())
        await asyncio.sleep(0)
        assert task.done()
        with pytest.raises(RuntimeError, match="different event loop"):
            task.result()

    pops: list[asyncio.Task[Any]] = []
    with asyncio.Runner() as first:
        first.run(leave_pop())
        asyncio.run(ping())
    assert asyncio.run(single.ping())
    asyncio.run(single.aclose())
