"""Clients that read slowly, with real sockets and the event loops that nodes use."""

import asyncio
import socket
import tracemalloc
from random import Random

import pytest
import uvloop

from quoit.node.services.channels import CHANNEL
from quoit.wire import resp
from tests.unit.gateways.harness import Place

CONFIRMED = b"*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n"


async def congested():
    """A subscriber that has not read a large message: its connection, its socket, what it has to get, and a
    function that publishes so many small messages, one in each pass of the event loop."""
    place = Place()
    own, other = socket.socketpair()
    own.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
    other.setblocking(False)
    _, connection = await asyncio.get_running_loop().connect_accepted_socket(
        lambda: place.gateway.connect(place.host), own
    )
    connection.data_received(b"SUBSCRIBE news\r\n")
    expected = bytearray(CONFIRMED)

    def send(text):
        place.host.member.channels.publish(CHANNEL + b"news", text)
        expected.extend(resp.bulk_array([b"message", b"news", text]))

    async def publish(count):
        for number in range(count):
            send(b"%d" % number)
            await asyncio.sleep(0)

    send(b"x" * 100_000)
    return connection, other, expected, publish


@pytest.mark.slow
def test_small_messages_that_wait_for_a_client_take_about_the_memory_that_is_counted():
    async def main():
        connection, other, _, publish = await congested()
        before = connection.measure()
        tracemalloc.start()
        try:
            await publish(1000)
            used = tracemalloc.get_traced_memory()[0]
        finally:
            tracemalloc.stop()
        counted = connection.measure() - before
        connection.abort()
        other.close()
        # The test's own copy of all messages is among the used bytes.
        assert 30_000 < counted < used < 4 * counted + before

    uvloop.run(main())


@pytest.mark.parametrize("run", [uvloop.run, asyncio.run])
@pytest.mark.parametrize("end", ["none", "quit", "half close", "node stops"])
def test_a_slow_client_gets_all_its_messages_in_order(run, end):
    async def main():
        connection, other, expected, publish = await congested()
        await publish(2000)
        if end == "quit":
            other.send(b"QUIT\r\n")
            expected += b"+OK\r\n"
        elif end == "half close":
            other.shutdown(socket.SHUT_WR)
        elif end == "node stops":
            connection.leave()
        await asyncio.sleep(0.001)
        got = b""
        async with asyncio.timeout(60):
            while end != "none" or len(got) < len(expected):
                if not (part := await asyncio.get_running_loop().sock_recv(other, 65536)):
                    break
                got += part
        connection.abort()
        other.close()
        assert got == expected

    run(main())


@pytest.mark.parametrize("run", [uvloop.run, asyncio.run])
@pytest.mark.parametrize("end", ["none", "quit", "half close"])
def test_large_and_small_messages_keep_their_order(run, end):
    async def main():
        connection, other, expected, publish = await congested()
        for size in (600_000, 20_000, 256 * 1024 + 1):
            data = Random(size).randbytes(size)
            connection.push(data)
            expected += data
            await publish(2)
        if end == "quit":
            other.send(b"QUIT\r\n")
            expected += b"+OK\r\n"
        elif end == "half close":
            other.shutdown(socket.SHUT_WR)
        got = bytearray()
        async with asyncio.timeout(60):
            while len(got) < len(expected):
                part = await asyncio.get_running_loop().sock_recv(other, 65536)
                assert part
                got += part
        assert got == expected and not connection.busy
        connection.abort()
        other.close()

    run(main())


@pytest.mark.parametrize("end", ["abort", "hang up", "read"])
def test_a_large_reply_takes_no_memory_once_it_does_not_count(end):
    async def main():
        connection, other, _, _ = await congested()
        tracemalloc.start()
        try:
            connection.push(bytes(2_000_000))
            assert connection.measure() > 2_000_000
            if end == "abort":
                connection.abort()
            elif end == "hang up":
                other.close()
                while not connection.session.closed:
                    await asyncio.sleep(0)
            while connection.measure() > 400_000:
                await asyncio.get_running_loop().sock_recv(other, 65536)
            used = tracemalloc.get_traced_memory()[0]
        finally:
            tracemalloc.stop()
        connection.abort()
        other.close()
        assert used < 1_000_000

    uvloop.run(main())


@pytest.mark.parametrize(("limit", "in_pieces"), [(0, False), (2**30, False), (2**23, True)])
def test_a_large_reply_is_copied_into_pieces_only_if_memory_may_get_scarce(limit, in_pieces):
    async def main():
        place = Place()
        place.gateway.room.limit = limit
        own, other = socket.socketpair()
        own.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
        transport, connection = await asyncio.get_running_loop().connect_accepted_socket(
            lambda: place.gateway.connect(place.host), own
        )
        connection.push(bytes(2_000_000))
        size = transport.get_write_buffer_size()
        connection.abort()
        other.close()
        assert (size < 1_000_000) == in_pieces

    uvloop.run(main())
