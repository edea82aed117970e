"""A cancelled commit does not disturb the order of a consumer's other commits."""

import asyncio
from typing import Any

import pytest

import quoit
from quoit.client.simulated import SimulatedCluster
from tests.client.test_background_commits import note, noted_by

pytestmark = pytest.mark.slow


def test_a_new_task_behind_a_cancelled_one_is_not_overtaken() -> None:
    async def program(consumer: Any) -> None:
        first, second, third = [change async for change in consumer]
        asyncio.create_task(first.commit()).cancel()
        task = asyncio.create_task(note(second))
        await note(third)
        await task

    assert noted_by(program) == [1, 2]


def test_a_change_comes_again_if_the_loop_stops_just_after_its_commit_has_begun() -> None:
    cluster = SimulatedCluster(nodes=1)
    db: Any = cluster.client()
    for number in range(3):
        db.set(f"orders:{number}", number)
    consumer = quoit.changes(cluster.async_client(), "orders:*", name="notes", block=False)

    async def begin() -> Any:
        first, second = await anext(consumer), await anext(consumer)
        asyncio.create_task(first.commit()).cancel()
        return asyncio.create_task(note(second))

    async def go_on() -> None:
        async for change in consumer:
            await note(change)

    with asyncio.Runner() as stopped:
        task = stopped.run(begin())
        assert not task.done()
        asyncio.run(go_on())
        assert db.lrange("seen", -2, -1) == [b"1", b"2"]
