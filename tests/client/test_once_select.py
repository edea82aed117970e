"""`quoit.once` with a function `writes` that selects another database."""

import asyncio
import uuid
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any

import pytest
import redis

import quoit
from quoit.client.simulated import SimulatedCluster
from quoit.client.testing import MemoryStore


class Worker:
    """Delivers tasks to one client, for threads or for asyncio.

    store  gives further clients
    """

    def __init__(self, store: Any, runner: asyncio.Runner | None) -> None:
        self.store, self._runner = store, runner
        self.db = store.async_client() if runner else store.client()

    def result(self, value: Any) -> Any:
        async def wait() -> Any:
            return await value

        return self._runner.run(wait()) if self._runner else value

    def deliver(self, id: int, *steps: Callable[[Any], Any]) -> bool:
        """Run a task that takes the steps before `tx.multi()`, and then counts."""

        def writes(tx: Any) -> None:
            for step in steps:
                with suppress(redis.ResponseError):
                    step(tx)
            tx.multi()
            tx.incr("count")

        async def writes_async(tx: Any) -> None:
            for step in steps:
                with suppress(redis.ResponseError):
                    await (step(tx) or tx)
            tx.multi()
            tx.incr("count")

        return self.result(quoit.once(self.db, id, writes_async if self._runner else writes, "x"))

    def count(self, db: int = 1) -> int:
        return int(self.store.client(db=db).get("count") or 0)


@pytest.fixture(params=["memory", "cluster"])
def store(request: pytest.FixtureRequest) -> Any:
    if request.param == "memory":
        return MemoryStore(f"memory:{uuid.uuid4().hex}")
    return SimulatedCluster(nodes=1)


@pytest.fixture(params=["threads", "asyncio"])
def worker(request: pytest.FixtureRequest, store: Any) -> Iterator[Worker]:
    with asyncio.Runner() as runner:
        yield Worker(store, runner if request.param == "asyncio" else None)


def select(tx: Any) -> Any:
    return tx.select(1)


@pytest.mark.parametrize("unwatches", [False, True])
def test_a_task_that_is_overtaken_looks_for_its_key_in_the_right_database(
    worker: Worker, unwatches: bool
) -> None:
    def overtake(tx: Any) -> None:
        Worker(worker.store, None).deliver(1, select)

    unwatch = [lambda tx: tx.unwatch()] * unwatches
    assert not worker.deliver(1, select, *unwatch, overtake)
    assert worker.count() == 1


def test_a_task_that_fails_leaves_no_connection_in_another_database(worker: Worker) -> None:
    def fail(tx: Any) -> None:
        raise KeyError

    assert worker.deliver(1)
    with pytest.raises(KeyError):
        worker.deliver(2, select, fail)
    assert not worker.deliver(1)


def test_a_connection_opens_again_in_the_clients_database(worker: Worker) -> None:
    assert worker.deliver(1, select)
    worker.result(worker.db.connection_pool.disconnect())
    assert not worker.deliver(1, select)
    assert worker.count() == 1


@pytest.mark.parametrize("later", [[], [lambda tx: tx.get("x")], [lambda tx: tx.select(2), select]])
def test_a_task_begins_again_in_the_clients_database_if_its_connection_breaks(
    worker: Worker, later: list[Any]
) -> None:
    kills = [partial(worker.store.client().client_kill_filter, _type="normal")]

    def kill(tx: Any) -> None:
        while kills:
            kills.pop()()

    assert worker.deliver(1, select, kill, *later)
    assert worker.store.client().exists("once:1")
    assert not worker.deliver(1)
    assert worker.count() == 1


@pytest.mark.parametrize("later", [[], [lambda tx: tx.unwatch()]])
def test_a_reset_gives_the_pool_no_connection_in_another_database(
    worker: Worker, later: list[Any]
) -> None:
    assert worker.deliver(
        1, select, *later, lambda tx: tx.reset(), lambda tx: worker.db.set("other", 1)
    )
    assert worker.store.client().exists("other", "once:1") == 2


def test_a_select_that_was_refused_changes_nothing(worker: Worker) -> None:
    assert worker.deliver(1, lambda tx: tx.select(99))
    assert worker.count(0) == 1


def test_a_select_may_be_one_string(worker: Worker) -> None:
    def one_string(tx: Any) -> Any:
        return tx.execute_command("SELECT 1")

    for is_first in (True, False):
        assert Worker(worker.store, None).deliver(1, one_string) is is_first
        assert quoit.once(worker.store.client(), 2, one_string) is is_first
        assert worker.deliver(3, one_string) is is_first
    assert worker.count() == 2


@pytest.mark.parametrize("is_queued", [False, True])
def test_the_key_belongs_to_the_database_that_the_client_has_selected(
    worker: Worker, is_queued: bool
) -> None:
    for is_first in (True, False):
        worker.result(worker.db.select(1))
        if is_queued:
            done = quoit.once(worker.db, 1, lambda tx: tx.select(2).incr("count").select(1))
            assert worker.result(done) is is_first
        else:
            assert worker.deliver(1, lambda tx: tx.select(2)) is is_first
    assert worker.count(2) == 1


@pytest.mark.parametrize("last", [1, 2])
def test_a_task_that_fails_keeps_the_database_that_the_client_has_selected(
    worker: Worker, last: int
) -> None:
    def fail(tx: Any) -> None:
        raise KeyError

    worker.result(worker.db.select(1))
    assert worker.deliver(1)
    with pytest.raises(KeyError):
        worker.deliver(2, lambda tx: tx.select(2), lambda tx: tx.select(last), fail)
    assert not worker.deliver(1)


def test_a_task_may_select_without_the_right_to_client_info(worker: Worker) -> None:
    def refuse(reply: Any) -> None:
        raise redis.exceptions.NoPermissionError

    worker.db.set_response_callback("CLIENT", refuse)
    assert worker.deliver(1, select)
    assert not worker.deliver(1, select)
    assert worker.count() == 1


@pytest.mark.parametrize("name", ["UNWATCH", "unwatch", b"UNWATCH", "RESET"])
def test_a_task_that_is_overtaken_counts_once_however_it_has_ended_its_watch(
    worker: Worker, name: str | bytes
) -> None:
    def overtake(tx: Any) -> None:
        Worker(worker.store, None).deliver(1)

    assert not worker.deliver(1, lambda tx: tx.execute_command(name), overtake)
    assert worker.count(db=0) == 1
