"""The garbage collector ends the commit of a closed event loop while another loop uses the consumer."""

import asyncio
import gc
import weakref
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest

import quoit
from quoit.client.changes import Changes
from quoit.client.simulated import SimulatedCluster


@pytest.fixture
def no_automatic_collections() -> Iterator[None]:
    gc.freeze()
    gc.disable()
    yield
    gc.enable()
    gc.unfreeze()


@pytest.mark.slow
@pytest.mark.usefixtures("no_automatic_collections")
@pytest.mark.parametrize(
    ("written_before", "method"),
    [(1, "_decoded"), (3, "_is_offset")],
    ids=["while a reply is read", "while a change is handed out"],
)
def test_no_change_is_lost_when_an_abandoned_commit_is_collected(
    monkeypatch: pytest.MonkeyPatch, written_before: int, method: str
) -> None:
    cluster = SimulatedCluster(nodes=1)
    db = cluster.client()
    keys = [b"{orders}:1", b"{orders}:2", b"{orders}:3"]
    consumer = quoit.changes(cluster.async_client(), "{orders}:*", name="notes", block=False)

    async def begin() -> weakref.ref[asyncio.Task[Any]]:
        is_writing = asyncio.Event()

        async def endless(tx: Any) -> None:
            is_writing.set()
            await asyncio.Future()

        task = asyncio.create_task((await anext(consumer)).commit(endless))
        await is_writing.wait()
        return weakref.ref(task)

    async def go_on() -> None:
        async for change in consumer:
            await change.commit(lambda tx, key=change.key: tx.rpush("done", key))

    for key in keys[:written_before]:
        db.set(key, 1)
    with closing(asyncio.new_event_loop()) as loop:
        loop.set_exception_handler(lambda *_: None)  # asyncio reports the pending task.
        abandoned = loop.run_until_complete(begin())
    for key in keys[written_before:]:
        db.set(key, 1)
    usual = getattr(Changes, method)

    def collecting(*args: Any) -> Any:
        gc.collect()
        return usual(*args)

    monkeypatch.setattr(Changes, method, collecting)
    assert abandoned() is not None
    asyncio.run(go_on())
    assert abandoned() is None
    assert db.lrange("done", 0, -1) == keys


@pytest.mark.slow
@pytest.mark.usefixtures("no_automatic_collections")
def test_a_nested_commit_does_not_wait_after_an_abandoned_one_is_collected() -> None:
    cluster = SimulatedCluster(nodes=1)
    cluster.client().set("{orders}:1", 1)

    async def first_change() -> quoit.Change:
        return await anext(quoit.changes(cluster.async_client(), "{orders}:*", name="notes"))

    async def begin() -> weakref.ref[asyncio.Task[Any]]:
        is_writing = asyncio.Event()

        async def endless(tx: Any) -> None:
            is_writing.set()
            await asyncio.Future()

        task = asyncio.create_task((await first_change()).commit(endless))
        await is_writing.wait()
        return weakref.ref(task)

    async def go_on() -> None:
        change = await first_change()

        async def skip(tx: Any) -> None:
            gc.collect()
            assert await change.skip()

        async with asyncio.timeout(10):
            assert not await change.commit(skip)

    with closing(asyncio.new_event_loop()) as loop:
        loop.set_exception_handler(lambda *_: None)  # asyncio reports the pending task.
        abandoned = loop.run_until_complete(begin())
    assert abandoned() is not None
    asyncio.run(go_on())
    assert abandoned() is None
