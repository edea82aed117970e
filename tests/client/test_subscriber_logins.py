"""An asyncio subscriber calls `connect` within its own login, which must not begin another login."""

import asyncio
from collections.abc import Iterator
from typing import Any

import pytest

from quoit.client import numbers
from quoit.client.simulated import SimulatedCluster
from tests.client.plain import KINDS, Plain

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
