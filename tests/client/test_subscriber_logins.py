"""An asyncio subscriber uses its connection during its login, from the same task and from others."""

import asyncio
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest
from redis.asyncio.client import PubSub

import quoit
from quoit.client import numbers
from quoit.client.careful_async import AsyncCareful
from quoit.client.simulated import SimulatedCluster
from tests.client.fake import FakeNode
from tests.client.plain import KINDS, Plain
from tests.real.nodes import PATIENCE_S

SUBSCRIBED = b"*3\r\n+subscribe\r\n+news\r\n:1\r\n"
NOT_UPGRADED = "CLIENT ONCE is possible when all nodes of the cluster have been upgraded"


@pytest.fixture
def cluster() -> SimulatedCluster:
    return SimulatedCluster()


@pytest.fixture(params=KINDS)
def db(request: pytest.FixtureRequest, cluster: SimulatedCluster) -> Iterator[Any]:
    async def wait(awaitable: Any) -> Any:
        return await awaitable

    make = cluster.client if request.param == "sync" else cluster.async_client
    with asyncio.Runner() as runner:
        yield Plain(make(), lambda one: runner.run(wait(one)))


def _subscribed(db: Any) -> Any:
    subscriber = db.pubsub()
    subscriber.subscribe("news")
    assert subscriber.get_message(timeout=None)["type"] == "subscribe"
    return subscriber


def _check_move(cluster: SimulatedCluster, subscriber: Any) -> None:
    cluster.kill(1)
    assert subscriber.get_message(timeout=None)["type"] == "subscribe"
    assert cluster.client(2).publish("news", "hello") == 1
    assert subscriber.get_message(timeout=None)["data"] == b"hello"


def test_a_subscriber_moves_if_it_began_before_the_cluster_recognized_commands(
    cluster: SimulatedCluster, db: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    heard = numbers.Numbers.heard
    with monkeypatch.context() as early:
        early.setattr(numbers.Numbers, "heard", lambda self, reply: heard(self, NOT_UPGRADED))
        subscriber = _subscribed(db)
    real_s = numbers.real_s
    monkeypatch.setattr(numbers, "real_s", lambda: real_s() + 3600)
    _check_move(cluster, subscriber)


def test_a_subscriber_finishes_a_login_during_which_other_connections_fail(
    cluster: SimulatedCluster, db: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    subscriber = _subscribed(db)
    hosts = db.connection_pool.connection_kwargs["hosts"]
    connect, logins = cluster.connect, []

    def connect_while_others_fail(node: int, pipe: Any) -> Any:
        connection = connect(node, pipe)
        logins.append(node)
        hosts.avoid((f"n{node}", subscriber.connection.port), is_stall=False)
        return connection

    cluster.kill(1)
    with monkeypatch.context() as failing:
        failing.setattr(cluster, "connect", connect_while_others_fail)
        assert subscriber.get_message(timeout=None)["type"] == "subscribe"
    assert logins == [2]


@pytest.mark.parametrize("opener", ["connect", "send_command"])
def test_a_listener_waits_for_the_login_of_another_task(opener: str) -> None:
    """`subscribe` opens the connection only in `send_command` if that was closed after `connect`: because
    of `max_age`, or by another task during the pause between two attempts."""

    async def main(db: Any) -> None:
        async with db, db.pubsub() as subscriber, asyncio.timeout(PATIENCE_S):
            await subscriber.connect()
            connection, policy = subscriber.connection, subscriber.connection.retry
            await connection.disconnect()
            sender = subscriber.execute_command if opener == "connect" else connection.send_command
            sending = asyncio.create_task(sender("SUBSCRIBE", "news"))
            while not connection._unread:
                await asyncio.sleep(0)
            assert connection.retry is policy
            assert connection.is_connected, "taking the policy has broken the login"
            assert (await subscriber.get_message(timeout=None))["type"] == "subscribe"
            await sending
            assert not any(connection.hosts.failures.values())
            assert len(node.open) == 2

    with closing(FakeNode(SUBSCRIBED)) as node:
        asyncio.run(main(quoit.connect_async(f"redis://{node.address}")))


@pytest.mark.slow
@pytest.mark.xfail(strict=True, raises=TimeoutError, reason="the task waits for the login")
def test_a_login_function_may_await_a_task_of_its_own() -> None:
    """In Python 3.11, `asyncio.wait_for` creates such a task."""

    async def log_in(connection: Any) -> None:
        await asyncio.create_task(connection.on_connect())

    async def main() -> None:
        db = quoit.connect_async(url, redis_connect_func=log_in)
        async with db, asyncio.timeout(0.5):
            assert await db.set("b", 1)

    with closing(FakeNode()) as node:
        url = f"redis://{node.address}"
        asyncio.run(main())


@pytest.mark.parametrize("action", ["subscribe", "listen", "check"])
def test_a_task_of_a_login_function_uses_the_subscriber_only_after_the_login(action: str) -> None:
    jobs, tasks = [], []

    async def log_in(connection: Any) -> None:
        if jobs:
            tasks.append(asyncio.create_task(jobs.pop()()))
        await connection.on_connect()

    async def main(db: Any) -> None:
        async with db, db.pubsub() as subscriber, asyncio.timeout(PATIENCE_S):
            await subscriber.subscribe("news")
            assert await subscriber.get_message(timeout=None)
            connection = subscriber.connection
            await connection.disconnect()
            actions = {
                "subscribe": lambda: subscriber.subscribe("news"),
                "listen": lambda: subscriber.get_message(timeout=None),
                "check": lambda: connection.send_command("PING", subscriber.HEALTH_CHECK_MESSAGE),
            }
            jobs.append(actions[action])
            await connection.connect()
            assert await tasks[0] or await subscriber.get_message(timeout=None)
            assert node.names[:2] == [b"SUBSCRIBE"] * 2
            assert len(node.open) == 2

    with closing(FakeNode(*[SUBSCRIBED] * 3)) as node:
        asyncio.run(
            main(quoit.connect_async(f"redis://{node.address}/1", redis_connect_func=log_in))
        )


def test_a_task_that_a_connect_callback_leaves_behind_may_ping() -> None:
    tasks = []

    class Subscriber(PubSub):
        async def on_connect(self, connection: Any) -> None:
            if not tasks:
                tasks.append(asyncio.create_task(self.ping()))
                await asyncio.sleep(0)
            await super().on_connect(connection)

    async def main(db: Any) -> None:
        async with db, Subscriber(db.connection_pool) as subscriber, asyncio.timeout(PATIENCE_S):
            await subscriber.subscribe("news")
            assert await subscriber.get_message(timeout=None)
            await subscriber.connection.disconnect()
            await subscriber.connect()
            await tasks[0]
            assert len(node.open) == 2

    with closing(FakeNode(SUBSCRIBED)) as node:
        asyncio.run(main(quoit.connect_async(f"redis://{node.address}/1")))


def test_a_task_of_a_connect_callback_waits_if_the_pool_gives_it_the_same_connection(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """With a login inside another one, the node would not recognize a write that comes again."""
    # Before redis-py 8.2, the pool keeps the connection of a subscriber that is closed during a login.
    monkeypatch.setattr(AsyncCareful, "is_failing", False)
    tasks = []

    class Subscriber(PubSub):
        async def on_connect(self, connection: Any) -> None:
            await self.aclose()
            opening = connection._opening
            tasks.append(asyncio.create_task(db.set("a", 1)))
            await asyncio.sleep(0)
            assert connection in db.connection_pool._in_use_connections
            assert connection._opening is opening

    async def main() -> None:
        async with db, Subscriber(db.connection_pool) as subscriber, asyncio.timeout(PATIENCE_S):
            await subscriber.connect()
            connection = subscriber.connection
            await connection.disconnect()
            await connection.connect()
            assert await tasks[0]

    with closing(FakeNode()) as node:
        db = quoit.connect_async(f"redis://{node.address}")
        asyncio.run(main())


def test_a_task_of_a_login_function_sends_nothing_before_the_database_is_selected() -> None:
    tasks = []

    async def log_in(connection: Any) -> None:
        tasks.append(asyncio.create_task(connection.send_command("INCR", "a")))
        await asyncio.sleep(0)
        assert not tasks[0].done()
        await connection.on_connect()

    async def main(db: Any) -> None:
        connection = db.connection_pool.make_connection()
        await connection.connect()
        await tasks[0]
        await connection.disconnect()

    with closing(FakeNode()) as node:
        url = f"redis://{node.address}/1"
        asyncio.run(main(quoit.connect_async(url, redis_connect_func=log_in)))
