"""Connections notice by themselves that the other machine is gone."""

import asyncio
import socket
from collections.abc import Iterator
from typing import Any

import pytest
import uvloop

from quoit.runtime.keepalive import Keepalive
from tests.unit.gateways.harness import Client, Place

OK = b"+OK\r\n"


@pytest.fixture
def accepted() -> Iterator[tuple[socket.socket, socket.socket]]:
    """A listening socket, and one that it has accepted."""
    port = socket.create_server(("127.0.0.1", 0))
    with port, socket.create_connection(port.getsockname()), port.accept()[0] as one:
        yield port, one


def _probed_after_s(sock: Any) -> int:
    if not sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE):
        return 0
    return int(sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE))


def test_the_setting_applies_to_clients_that_come_and_to_those_that_are_there(
    accepted: tuple[socket.socket, socket.socket],
) -> None:
    place = Place()
    client = Client(place.host, place.gateway, socket=accepted[1])
    assert _probed_after_s(accepted[1]) == 300
    for seconds in (20, 0, 1):
        assert client.run("CONFIG", "SET", "tcp-keepalive", seconds) == OK
        assert _probed_after_s(accepted[1]) == seconds
    assert client.run("CONFIG", "GET", "tcp-keepalive").endswith(b"$1\r\n1\r\n")
    assert client.run("CONFIG", "SET", "tcp-keepalive", 32_768).startswith(
        b"-ERR CONFIG SET failed"
    )


def test_a_port_passes_the_setting_on_to_its_connections() -> None:
    keepalive = Keepalive(20)

    async def run() -> None:
        made: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        server = await asyncio.start_server(
            lambda reader, writer: made.set_result(writer), "127.0.0.1", 0
        )
        keepalive.add_ports(server.sockets)
        keepalive.change(30, [])
        _, near = await asyncio.open_connection(*server.sockets[0].getsockname())
        far = await made
        assert _probed_after_s(far.get_extra_info("socket")) == 30
        near.close()
        far.close()
        server.close()

    uvloop.run(run())


def test_sockets_of_a_directory_need_no_probes() -> None:
    ours, theirs = socket.socketpair()
    with ours, theirs:
        Keepalive().apply(ours)
        assert not ours.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
