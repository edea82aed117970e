"""Commits that the program has asked for, but whose tasks have not run yet."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

import quoit
from quoit.client.simulated import SimulatedCluster

pytestmark = pytest.mark.slow


def note(change: quoit.Change) -> Any:
    return change.commit(lambda tx: tx.rpush("seen", change.value))


def noted_by(program: Callable[[Any], Awaitable[None]]) -> list[int]:
    """What is noted of the changes 0, 1 and 2, if a plain loop takes those that `program` leaves."""

    async def main() -> list[int]:
        db: Any = SimulatedCluster(nodes=1).async_client()
        async with db:
            for number in range(3):
                await db.set(f"orders:{number}", number)
            consumer = quoit.changes(db, "orders:*", name="notes", block=False)
            await program(consumer)
            async for change in consumer:
                await note(change)
            return [int(one) for one in await db.lrange("seen", 0, -1)]

    return asyncio.run(main())


@pytest.mark.parametrize("skips", [True, False])
def test_an_awaited_commit_does_not_overtake_a_new_task(skips: bool) -> None:
    async def program(consumer: Any) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(note(await anext(consumer)))
            second = await anext(consumer)
            assert await (second.skip() if skips else note(second))

    assert noted_by(program) == ([0, 2] if skips else [0, 1, 2])


def test_a_commit_that_lets_a_task_go_first_is_not_overtaken_meanwhile() -> None:
    async def program(consumer: Any) -> None:
        first, second, third = [note(change) async for change in consumer]
        others = asyncio.gather(first, third)
        await second
        await others

    assert noted_by(program) == [0, 1, 2]


def test_a_program_can_cancel_all_new_tasks_but_the_last_one() -> None:
    async def program(consumer: Any) -> None:
        changes = [change async for change in consumer]
        *earlier, last = [asyncio.create_task(note(change)) for change in changes]
        for task in earlier:
            task.cancel()
        assert await last

    assert noted_by(program) == [2]


def test_a_commit_does_not_wait_for_a_coroutine_that_has_no_task() -> None:
    async def program(consumer: Any) -> None:
        first = note(await anext(consumer))
        assert await note(await anext(consumer))
        assert not await first

    assert noted_by(program) == [1, 2]
