"""An event loop runs again after another one has taken over its consumer."""

import asyncio
from typing import Any

import pytest

import quoit
from quoit.client.simulated import SimulatedCluster


@pytest.mark.slow
def test_a_commit_does_not_wait_for_those_of_another_loop() -> None:
    cluster = SimulatedCluster(nodes=1)
    cluster.client().mset({"{orders}:1": 1, "{orders}:2": 2})
    consumer = quoit.changes(cluster.async_client(), "{orders}:*", name="notes", block=False)

    async def begin() -> Any:
        first, second = await anext(consumer), await anext(consumer)
        asyncio.create_task(first.commit()).cancel()
        return first, asyncio.create_task(second.commit())

    async def take_over(old: quoit.Change) -> Any:
        assert not await old.commit()
        change = await anext(consumer)
        return asyncio.create_task(change.commit(lambda tx: asyncio.Event().wait()))

    with asyncio.Runner() as one, asyncio.Runner() as other:
        first, task = one.run(begin())
        endless = other.run(take_over(first))
        one.run(asyncio.wait_for(task, 10))
        assert not endless.done()
