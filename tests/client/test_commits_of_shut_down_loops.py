"""A program closes the asynchronous generators of an event loop without cancelling its tasks."""

import asyncio
from contextlib import closing
from typing import Any

import pytest

import quoit
from quoit.client.simulated import SimulatedCluster


@pytest.mark.slow
def test_the_change_of_an_unfinished_commit_comes_again() -> None:
    cluster = SimulatedCluster(nodes=1)
    db = cluster.client()
    keys = [b"{orders}:1", b"{orders}:2"]
    for key in keys:
        db.set(key, 1)
    consumer = quoit.changes(cluster.async_client(), "{orders}:*", name="notes", block=False)

    async def begin() -> asyncio.Task[Any]:
        is_writing = asyncio.Event()

        async def endless(tx: Any) -> None:
            is_writing.set()
            await asyncio.Future()

        task = asyncio.create_task((await anext(consumer)).commit(endless))
        await is_writing.wait()
        return task

    async def go_on() -> None:
        async for change in consumer:
            await change.commit(lambda tx, key=change.key: tx.rpush("done", key))

    with closing(asyncio.new_event_loop()) as loop:
        unfinished = loop.run_until_complete(begin())
        loop.run_until_complete(loop.shutdown_asyncgens())
        asyncio.run(go_on())
        unfinished.cancel()
        loop.run_until_complete(asyncio.gather(unfinished, return_exceptions=True))
    assert db.lrange("done", 0, -1) == keys
