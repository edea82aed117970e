"""Connections that break after their login, before the pool has handed them out."""

import asyncio
import multiprocessing.connection
import socket
from collections.abc import Callable
from contextlib import closing
from typing import Any

import pytest
import redis

from quoit.client.nodes import AsyncNodeConnection, NodeConnection
from tests.client.fake import FakeNode
from tests.real.nodes import PATIENCE_S

_GIVES_UP = pytest.mark.xfail(
    strict=True,
    raises=redis.ConnectionError,
    reason="redis-py's pool replaces a broken connection only once, outside the retry policy",
)


@pytest.mark.parametrize("breaks", [1, pytest.param(2, marks=_GIVES_UP)])
def test_a_command_runs_although_connections_break_just_after_their_login(
    connect: Callable[..., Any], monkeypatch: pytest.MonkeyPatch, breaks: int
) -> None:
    usual, usual_async = NodeConnection.connect, AsyncNodeConnection.connect

    def connect_and_break(connection: Any) -> None:
        usual(connection)
        if len(node.open) <= breaks:
            node.open[-1].shutdown(socket.SHUT_RDWR)
            assert multiprocessing.connection.wait([connection._sock], PATIENCE_S)

    async def connect_and_break_async(connection: Any) -> None:
        await usual_async(connection)
        if len(node.open) <= breaks:
            node.open[-1].shutdown(socket.SHUT_RDWR)
            assert not await asyncio.wait_for(connection._reader.read(), PATIENCE_S)

    monkeypatch.setattr(NodeConnection, "connect", connect_and_break)
    monkeypatch.setattr(AsyncNodeConnection, "connect", connect_and_break_async)
    with closing(FakeNode()) as node:
        db = connect(f"redis://{node.address}", socket_connect_timeout=PATIENCE_S)
        try:
            db.set("colour", "green")
        except redis.ConnectionError as error:
            assert type(error) is redis.ConnectionError
            assert not node.names
            raise
        assert node.names == [b"SET"]
