"""Connections notice by themselves that the other machine is gone."""

import asyncio
import ctypes
import select
import socket
import struct
import sys
from collections.abc import Iterator
from typing import Any

import pytest
import uvloop

from quoit.runtime.keepalive import Keepalive
from quoit.shard.receipts import FORGET_MS
from tests.unit.gateways.harness import Client, Place
from tests.unit.gateways.test_gone_while_blocked import Host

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


@pytest.mark.parametrize("counts", [False, True])
@pytest.mark.parametrize("line", ["BLPOP jobs 0", "BLMOVE jobs mine LEFT LEFT 0"])
def test_an_abandoned_pop_ends_long_before_its_receipt(accepted, counts, line):
    host, sock = Host(), accepted[1]
    worker, other = Client(host, host.gateway, socket=sock), host.client()
    if counts:
        assert worker.run("CLIENT", "ONCE", "ab" * 4, 1) == b":1\r\n"
    assert _probed_after_s(sock) == 300
    assert worker.run(*line.split()) == b""
    pause_s = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL)
    end_s = _probed_after_s(sock) + pause_s * sock.getsockopt(
        socket.IPPROTO_TCP, socket.TCP_KEEPCNT
    )
    assert end_s == (FORGET_MS // 2000 if counts else 600)
    for seconds, expected in ((5, 5), (0, 0), (900, 30 if counts else 900)):
        assert other.run("CONFIG", "SET", "tcp-keepalive", seconds) == OK
        assert _probed_after_s(sock) == expected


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


def _drop_packets(sock: socket.socket) -> None:
    """Let the kernel discard all that arrives for this socket."""
    so_attach_filter, bpf_ret = 26, 6
    program = ctypes.create_string_buffer(struct.pack("HBBI", bpf_ret, 0, 0, 0))
    option = struct.pack("HP", 1, ctypes.addressof(program))
    sock.setsockopt(socket.SOL_SOCKET, so_attach_filter, option)


@pytest.mark.skipif(sys.platform != "linux", reason="needs socket filters")
def test_probes_close_only_a_silent_connection_and_its_worker_does_not_learn_that() -> None:
    """These limits are in limits.md and errors.md."""
    with (
        socket.create_server(("127.0.0.1", 0)) as port,
        socket.create_connection(port.getsockname()) as pipeline,
        port.accept()[0] as replying,
        socket.create_connection(port.getsockname()) as worker,
        port.accept()[0] as silent,
    ):
        _drop_packets(pipeline)
        _drop_packets(worker)
        replying.sendall(OK)
        Keepalive().change(1, [(replying, True), (silent, True)])
        ended = select.poll()
        for one in (replying, silent, worker):
            ended.register(one, select.POLLIN)
        assert [number for number, _ in ended.poll(60_000)] == [silent.fileno()]
        ended.unregister(silent)
        assert not ended.poll(500)
