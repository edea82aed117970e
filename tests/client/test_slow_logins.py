"""Logins at a node that does not answer."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

import quoit
from quoit.client.nodes import AsyncNodeConnection, Hosts, NodeConnection

_FIRST, _SECOND = ("127.0.0.1", 1), ("127.0.0.1", 2)


class _TimeLimit(BaseException):
    """Like CancelledError, or the Timeout of gevent."""


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Any:
    clock: Any = SimpleNamespace(now_s=0.0)
    monkeypatch.setattr("quoit.client.nodes.real_s", lambda: clock.now_s)
    return clock


@pytest.mark.parametrize("is_async", [False, True])
def test_a_program_with_short_time_limits_leaves_a_silent_node(
    is_async: bool, clock: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    ports: list[int] = []

    def hang(connection: Any) -> None:
        ports.append(connection.port)
        clock.now_s += 0.4
        raise _TimeLimit

    monkeypatch.setattr(AsyncNodeConnection if is_async else NodeConnection, "_connect", hang)
    connect = quoit.connect_async if is_async else quoit.connect
    db: Any = connect("redis://127.0.0.1:1,127.0.0.1:2", socket_connect_timeout=1)
    for _ in range(4):
        with pytest.raises(_TimeLimit):
            asyncio.run(db.get("a")) if is_async else db.get("a")
    assert ports == [1, 1, 1, 2]
    assert not any(db.connection_pool.connection_kwargs["hosts"].failures.values())


def test_interrupted_logins_count_once_and_only_until_one_succeeds(clock: Any) -> None:
    hosts = Hosts((_FIRST, _SECOND))
    for _ in range(3):
        clock.now_s += 10
        for _ in range(5):
            hosts.interrupted(_FIRST, clock.now_s - 0.6, 1.0)
        hosts.reached(_FIRST)
    assert next(iter(hosts)) == _FIRST
