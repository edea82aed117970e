"""The garbage collector ends the commit of a closed event loop while another loop uses the consumer."""

import asyncio
import gc
import threading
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


def _abandon_a_commit(consumer: Changes) -> weakref.ref[asyncio.Task[Any]]:
    """Close an event loop while it commits the consumer's next change."""

    async def begin() -> weakref.ref[asyncio.Task[Any]]:
        is_writing = asyncio.Event()

        async def endless(tx: Any) -> None:
            is_writing.set()
            await asyncio.Future()

        task = asyncio.create_task((await anext(consumer)).commit(endless))
        await is_writing.wait()
        return weakref.ref(task)

    with closing(asyncio.new_event_loop()) as loop:
        loop.set_exception_handler(lambda *_: None)  # asyncio reports the pending task.
        return loop.run_until_complete(begin())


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

    async def go_on() -> None:
        async for change in consumer:
            await change.commit(lambda tx, key=change.key: tx.rpush("done", key))

    for key in keys[:written_before]:
        db.set(key, 1)
    abandoned = _abandon_a_commit(consumer)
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
    consumer = quoit.changes(cluster.async_client(), "{orders}:*", name="notes")
    other = quoit.changes(cluster.async_client(), "{orders}:*", name="other")

    async def go_on() -> None:
        change = await anext(other)

        async def skip(tx: Any) -> None:
            gc.collect()
            assert await change.skip()

        async with asyncio.timeout(10):
            assert not await change.commit(skip)

    abandoned = _abandon_a_commit(consumer)
    assert abandoned() is not None
    asyncio.run(go_on())
    assert abandoned() is None


@pytest.mark.slow
@pytest.mark.usefixtures("no_automatic_collections")
def test_no_commit_passes_one_that_another_thread_is_collecting(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    cluster = SimulatedCluster(nodes=1)
    db = cluster.client()
    keys = [b"{orders}:1", b"{orders}:2"]
    for key in keys:
        db.set(key, 1)
    consumer = quoit.changes(cluster.async_client(), "{orders}:*", name="notes", block=False)
    collector = threading.Thread(target=gc.collect)
    is_paused, may_go_on = threading.Event(), threading.Event()
    usual = Changes._start_again

    def start_again(self: Changes) -> None:
        if threading.current_thread() is collector:
            is_paused.set()
            may_go_on.wait()
        usual(self)

    async def go_on() -> None:
        async for change in consumer:
            await change.commit(lambda tx, key=change.key: tx.rpush("done", key))

    _abandon_a_commit(consumer)
    monkeypatch.setattr(Changes, "_start_again", start_again)
    collector.start()
    try:
        assert is_paused.wait(60)
        asyncio.run(go_on())
    finally:
        may_go_on.set()
        collector.join()
    assert db.lrange("done", 0, -1) == keys
