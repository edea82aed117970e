"""Two threads or tasks of a subscriber connect again at the same time. A login changes settings of its
connection, and neither may take those of the other one for the usual ones."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from queue import Queue
from threading import Event
from typing import Any

import pytest
import redis
from redis.asyncio.client import PubSub
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff

import quoit
from tests.client.fake import HANG_UP, FakeNode
from tests.real.nodes import PATIENCE_S


def test_the_connection_keeps_its_time_out_and_repeats_a_later_write() -> None:
    with (
        closing(FakeNode(HANG_UP, b":1\r\n")) as node,
        quoit.connect(f"redis://{node.address}", socket_timeout=77) as db,
        ThreadPoolExecutor(2) as threads,
    ):
        node.once = b":1\r\n"
        connection: Any = db.connection_pool.get_connection()
        connection.disconnect()
        usual = connection._connect
        gates: Queue[Event] = Queue()

        def connect_when_told() -> Any:
            gates.put(gate := Event())
            gate.wait(PATIENCE_S)
            return usual()

        connection._connect = connect_when_told
        logins = [(threads.submit(connection.connect), gates.get(True, PATIENCE_S)) for _ in "ab"]
        del connection._connect
        for login, gate in logins:
            gate.set()
            login.result(PATIENCE_S)
        db.connection_pool.release(connection)

        assert db.incr("n") == 1
        assert connection.socket_timeout == 77


class _Unlucky(PubSub):
    """Loses its connection whenever it renews its subscriptions.

    renewals  how many renewals have begun
    has_failed  whether one has ended
    """

    renewals = 0
    has_failed = False

    async def on_connect(self, connection: Any) -> None:
        self.renewals += 1
        connection.abort()
        try:
            await super().on_connect(connection)
        finally:
            self.has_failed = True


def test_a_connection_keeps_its_settings_if_a_task_subscribes_after_a_failed_renewal() -> None:
    """The renewal connects again within the login, which then goes on to the next node."""

    async def main(url: str) -> None:
        options = {"socket_timeout": 77, "socket_connect_timeout": 66}
        async with quoit.connect_async(url, retry=Retry(NoBackoff(), 1), **options) as db:
            subscriber = _Unlucky(db.connection_pool)
            await subscriber.subscribe("news")
            connection: Any = subscriber.connection
            usual, policy = connection._connect, connection.retry
            others: list[asyncio.Task[None]] = []

            async def connect_only_once() -> None:
                if not subscriber.renewals:
                    await usual()
                    return
                if asyncio.current_task() in others:
                    await asyncio.wait([first], timeout=PATIENCE_S)
                elif subscriber.has_failed and not others:
                    others.append(asyncio.create_task(subscriber.subscribe("more")))
                    await asyncio.sleep(0)
                raise ConnectionRefusedError

            await connection.disconnect()
            connection._connect = connect_only_once
            with pytest.raises(redis.ConnectionError):
                await (first := asyncio.create_task(subscriber.connect()))
            with pytest.raises(redis.ConnectionError):
                await others[0]
            await subscriber.aclose()
            assert connection.socket_timeout == 77
            assert connection.retry is policy

    with closing(FakeNode()) as one, closing(FakeNode()) as other:
        asyncio.run(main(f"redis://{one.address},{other.address}"))
