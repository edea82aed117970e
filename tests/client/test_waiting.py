"""Clients that wait: blocking commands, subscribers, and tasks that are cancelled meanwhile."""

import asyncio
import secrets
from collections.abc import Iterator
from contextlib import closing

import pytest

import quoit
from tests.client.fake import SILENCE, FakeNode


@pytest.fixture
def node() -> Iterator[FakeNode]:
    with closing(FakeNode()) as found:
        yield found


async def _turns(count: int) -> None:
    for _ in range(count):
        await asyncio.sleep(0)


@pytest.mark.parametrize("turns", range(1, 5))
def test_a_task_can_be_cancelled_while_it_sends(node: FakeNode, turns: int) -> None:
    async def main() -> None:
        async with quoit.connect_async(f"redis://{node.address}") as db:
            await db.set("k", 1)
            node.answers.append(SILENCE)
            task = asyncio.ensure_future(db.incr("n"))
            await _turns(turns)
            task.cancel()
            await asyncio.wait([task])
            assert task.cancelled()

    asyncio.run(main())


@pytest.mark.parametrize("turns", range(5))
def test_a_task_can_be_cancelled_while_a_store_in_memory_wakes_it(turns: int) -> None:
    async def main() -> None:
        db = quoit.connect_async(f"memory:{secrets.token_hex(4)}")
        task = asyncio.ensure_future(db.blpop(["q"], 100))
        await _turns(5)
        await db.rpush("q", "a")
        await _turns(turns)
        was_running = task.cancel()
        await asyncio.wait([task])
        assert task.cancelled() == was_running

    asyncio.run(main())
