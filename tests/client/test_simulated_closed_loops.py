"""A simulated connection has no socket that would close itself after its event loop has ended."""

import asyncio
import gc
import sys
from contextlib import closing
from typing import Any

import pytest

from quoit.client.simulated import SimulatedCluster

pytestmark = pytest.mark.filterwarnings("ignore::ResourceWarning")


@pytest.mark.parametrize("single", [False, True])
def test_closing_the_client_ends_the_pop_of_a_closed_loop(
    monkeypatch: pytest.MonkeyPatch, single: bool
) -> None:
    # Older releases of redis-py raise RuntimeError when Python collects the abandoned task.
    monkeypatch.setattr(sys, "unraisablehook", lambda one: None)
    cluster = SimulatedCluster(nodes=1)
    db, worker = cluster.client(), cluster.async_client(single_connection_client=single)

    async def arrival() -> None:
        while not db.info()["blocked_clients"]:
            await asyncio.sleep(0)

    with closing(asyncio.new_event_loop()) as loop:
        loop.set_exception_handler(lambda *_: None)
        pop: Any = loop.create_task(worker.blpop("jobs"))
        loop.run_until_complete(arrival())
    asyncio.run(worker.aclose())
    db.rpush("jobs", "job")
    cluster.run(1)
    jobs = db.lrange("jobs", 0, -1)
    del pop
    gc.collect()
    assert jobs == [b"job"]


def test_a_subscriber_that_a_later_loop_has_closed_no_longer_counts() -> None:
    cluster = SimulatedCluster(nodes=1)
    subscriber = cluster.async_client().pubsub()

    async def subscribe() -> None:
        await subscriber.subscribe("news")
        assert await subscriber.get_message(timeout=1)

    asyncio.run(subscribe())
    asyncio.run(subscriber.aclose())
    assert cluster.client().publish("news", "hello") == 0


def test_later_loops_leave_no_connections_behind() -> None:
    cluster = SimulatedCluster(nodes=1)
    db = cluster.async_client()
    assert [len(asyncio.run(db.client_list())) for _ in range(3)] == [1, 1, 1]
