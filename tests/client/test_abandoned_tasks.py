"""Tasks whose event loop was stopped or closed without cancelling them."""

import asyncio
import gc
import sys
import uuid
import weakref
from collections.abc import Coroutine, Iterator
from contextlib import closing
from typing import Any

import pytest
import redis

import quoit


@pytest.fixture
def url() -> str:
    return f"memory:{uuid.uuid4().hex}"


@pytest.fixture
def printed(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[str]]:
    """The exceptions that Python prints for the finalizers of this test's objects."""
    found: list[str] = []
    gc.freeze()
    monkeypatch.setattr(sys, "unraisablehook", lambda one: found.append(repr(one.exc_value)))
    yield found
    gc.unfreeze()


def _begin(loop: asyncio.AbstractEventLoop, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
    """Run `work` until it waits, and stop the loop."""
    loop.set_exception_handler(
        lambda *_: None
    )  # asyncio reports each pending task that is collected.
    task = loop.create_task(work)
    for _ in range(10):
        loop.run_until_complete(asyncio.sleep(0))
    assert not task.done()
    return task


def _abandon(work: Coroutine[Any, Any, Any]) -> weakref.ref[asyncio.Task[Any]]:
    with closing(asyncio.new_event_loop()) as loop:
        return weakref.ref(_begin(loop, work))


def test_a_task_that_is_collected_with_its_pool_can_release_its_connection(
    url: str, printed: list[str]
) -> None:
    async def use() -> None:
        pool = quoit.connect_async(url).connection_pool
        connection = pool.get_available_connection()
        try:
            await asyncio.Future()
        finally:
            await pool.release(connection)

    task = _abandon(use())
    gc.collect()
    assert task() is None
    assert printed == []


def test_a_connection_cannot_be_released_twice(url: str) -> None:
    pool = quoit.connect_async(url).connection_pool
    connection = pool.get_available_connection()
    asyncio.run(pool.release(connection))
    with pytest.raises(KeyError):
        asyncio.run(pool.release(connection))


@pytest.mark.parametrize("single", [False, True])
@pytest.mark.parametrize("timeout", [0, 1000])
@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_a_blocking_command_in_a_closed_loop_takes_nothing(
    url: str, printed: list[str], single: bool, timeout: int
) -> None:
    db = quoit.connect(url)
    db.ping()
    task = _abandon(quoit.connect_async(url, single_connection_client=single).blpop("q", timeout))
    db.rpush("q", "a")
    assert db.lpop("q") == b"a"
    gc.collect()
    assert task() is None
    assert printed == []


def test_a_blocking_command_in_a_stopped_loop_goes_on_waiting(url: str) -> None:
    db = quoit.connect_async(url)
    _abandon(db.blpop("q"))
    with closing(asyncio.new_event_loop()) as loop:
        task = _begin(loop, db.blpop("q"))
        quoit.connect(url).rpush("q", "a", "b")
        assert list(loop.run_until_complete(task)) == [b"q", b"a"]


def test_a_connection_outlives_the_loop_in_which_it_has_waited(url: str) -> None:
    db = quoit.connect_async(url, single_connection_client=True)
    number = asyncio.run(db.client_id())
    with closing(asyncio.new_event_loop()) as loop:
        task = _begin(loop, db.blpop("q"))
        quoit.connect(url).rpush("q", "a")
        loop.run_until_complete(task)
    assert asyncio.run(db.client_id()) == number
    asyncio.run(db.aclose())


@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_a_pipeline_in_a_closed_loop_ends_at_its_blocking_command(
    url: str, printed: list[str]
) -> None:
    _abandon(quoit.connect_async(url).pipeline(transaction=False).blpop("q").lpop("q").execute())
    db = quoit.connect(url)
    db.rpush("q", "a", "b")
    gc.collect()
    assert db.llen("q") == 2
    # The pipeline of redis-py 8.1 ends with `asyncio.shield`, which needs a loop.
    assert printed == [] or redis.VERSION[:2] == (8, 1)
