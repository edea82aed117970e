"""Connections that break or close while they send. The transports of asyncio and uvloop differ there."""

import asyncio
import socket
import struct
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest
import uvloop

import quoit
from tests.client.fake import FakeNode
from tests.real.nodes import PATIENCE_S


@pytest.fixture(params=[None, uvloop.new_event_loop], ids=["asyncio", "uvloop"])
def runner(request: pytest.FixtureRequest) -> Iterator[asyncio.Runner]:
    with asyncio.Runner(loop_factory=request.param) as found:
        yield found


def _node(*answers: bytes) -> FakeNode:
    """A node that recognizes the commands that are sent again."""
    node = FakeNode(*answers)
    node.once = b":1\r\n"
    return node


@pytest.mark.parametrize("single", [False, True])
def test_a_client_goes_on_after_its_idle_connection_was_reset(
    runner: asyncio.Runner, single: bool
) -> None:
    async def main(node: FakeNode) -> None:
        url = f"redis://{node.address}"
        async with quoit.connect_async(url, single_connection_client=single) as db:
            await db.set("k", 1)
            connection: Any = db.connection or db.connection_pool._available_connections[0]
            (served,) = node.open
            served.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            served.shutdown(socket.SHUT_RD)
            assert await asyncio.to_thread(node.ended.wait, PATIENCE_S)
            served.close()
            while connection._reader.exception() is None:
                await asyncio.sleep(0.001)
            assert await db.set("k", 2) is True

    with closing(_node()) as node:
        runner.run(main(node))
        assert node.names == [b"SET", b"SET"]


def test_a_command_goes_on_although_another_task_is_closing_its_connection(
    runner: asyncio.Runner,
) -> None:
    async def main(node: FakeNode) -> None:
        url = f"redis://{node.address}"
        async with quoit.connect_async(url, single_connection_client=True) as db:
            await db.set("k", 1)
            connection: Any = db.connection
            assert await asyncio.gather(connection.disconnect(), db.set("k", 2)) == [None, True]

    with closing(_node()) as node:
        runner.run(main(node))
        assert node.names == [b"SET", b"SET"]
