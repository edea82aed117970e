"""asyncio ends a TLS connection with an alert, and keeps its socket open until the node answers."""

import asyncio
import contextlib
import select
import ssl
from unittest.mock import Mock

import pytest

from quoit.gateways.resp.gateway import RespGateway, RespSettings
from quoit.runtime import tls
from quoit.runtime.descriptors import unread_bytes
from tests.unit.runtime.test_tls import PATIENCE_S, ping, running, secured, trusting, until
from tests.unit.runtime.test_transport import in_loop

versions = pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])


@contextlib.asynccontextmanager
async def connected(tmp_path, version=ssl.TLSVersion.TLSv1_3):
    """The node's end of a connection with TLS, the client's reader and writer, and a function that runs a
    command on another connection."""
    async with running(secured(tmp_path)) as (driver,), asyncio.timeout(PATIENCE_S):
        gateway = RespGateway(RespSettings())
        gateway.events.later = asyncio.get_running_loop().call_later
        await driver.serve_clients(gateway, "127.0.0.1", 0)
        port = driver.client_servers[-1].sockets[0].getsockname()[1]
        context = trusting(tmp_path / "ca1.pem")
        context.maximum_version = version
        _, reader, writer = await ping(port, context)
        (client,) = gateway.clients.values()
        _, replies, commands = await ping(port)

        async def run(command):
            commands.write(command + b"\r\n")
            return (await replies.readline()).strip()

        try:
            yield client, reader, writer, run
        finally:
            writer.transport.abort()
            commands.close()


def await_input(client):
    """Keep the event loop from reading until something has arrived."""
    poll = select.poll()
    poll.register(client.descriptor(), select.POLLIN)
    assert poll.poll(PATIENCE_S * 1000)


@versions
@in_loop
async def test_the_write_of_a_client_that_left_during_a_pause_never_runs(tmp_path, version):
    async with connected(tmp_path, version) as (client, _, writer, run):
        await run(b"CLIENT PAUSE 600000 WRITE")
        writer.write(b"INCR count\r\n")
        await until(lambda: client.is_paused)
        writer.close()
        await_input(client)
        await run(b"CLIENT UNPAUSE")
        await until(lambda: client.session.closed)
        assert await run(b"INCR count") == b":1"


@versions
@in_loop
async def test_the_write_of_a_client_that_left_a_busy_node_never_runs(tmp_path, version):
    async with connected(tmp_path, version) as (client, _, writer, run):
        writer.write(b"INCR count\r\n")
        writer.close()
        await_input(client)
        client.gateway.drop_old(frozen=False)
        await until(lambda: client.session.closed)
        assert await run(b"INCR count") == b":1"


@in_loop
async def test_a_long_pipeline_takes_no_job_after_its_client_has_left(tmp_path):
    async with connected(tmp_path) as (client, _, writer, run):
        writer.write(b"BLPOP jobs 0\r\n" + b"GET a\r\n" * 5000)
        waiting = client.host.member.waiting
        await until(lambda: client.is_unheard and waiting.has_waited(client.session))
        writer.close()
        await_input(client)
        client.gateway._look_at_unheard()
        assert client.session.given_up
        await run(b"RPUSH jobs one")
        await until(lambda: client.session.closed)
        assert await run(b"LLEN jobs") == b":1"


@pytest.mark.parametrize("is_paused", [True, False])
@pytest.mark.parametrize("more", [0, 1])
@in_loop
async def test_two_bytes_that_look_like_an_alert_keep_their_place(tmp_path, is_paused, more):
    async with connected(tmp_path) as (client, reader, writer, run):
        if is_paused:
            await run(b"CLIENT PAUSE 600000 WRITE")
        writer.write(b"INCR count\r\nINCR count")
        await until(lambda: client.buffered()[0])
        writer.write(b"\r\n")
        await_input(client)
        client.gateway.drop_old(frozen=False)
        writer.write(b"INCR count\r\n" * more)
        await run(b"CLIENT UNPAUSE")
        for count in range(1, 3 + more):
            assert await reader.readline() == b":%d\r\n" % count


@in_loop
async def test_the_end_of_the_input_does_not_overtake_what_was_read_ahead(tmp_path):
    async with connected(tmp_path) as (client, reader, writer, run):
        postponed = []
        client.gateway.intake.must_wait = lambda go_on: not postponed.append(go_on)
        # redis-py also sends the last two bytes of a large value in a record of their own.
        writer.write(b"SET a " + b"x" * 3000)
        writer.write(b"\r\n")
        while not has_examined(client, 3006 + 2 + 2 * 22):
            await_input(client)
        # The client has shut down its socket, and the event loop reads that first.
        assert client._transport.eof_received()
        await until(lambda: postponed)
        postponed.pop()()
        assert await reader.read() == b"+OK\r\n"
        assert await run(b"STRLEN a") == b":3000"


@in_loop
async def test_an_alert_behind_too_much_input_goes_unnoticed(tmp_path, monkeypatch):
    monkeypatch.setattr(tls, "_AHEAD_BYTES_MAX", 100)
    async with connected(tmp_path) as (client, _, writer, run):
        await run(b"CLIENT PAUSE 600000 WRITE")
        writer.write(b"INCR count\r\n")
        await until(lambda: client.is_paused)
        writer.write(b"PING\r\n" * 20)
        writer.close()
        await_input(client)
        await run(b"CLIENT UNPAUSE")
        await until(lambda: client.session.closed)
        assert await run(b"INCR count") == b":2"


class Dialed(asyncio.Protocol):
    """A client that sends `data` and the alert together with the end of its handshake."""

    def __init__(self, data):
        self.data = data

    def connection_made(self, transport):
        transport.write(self.data)
        transport._say_goodbye()


@in_loop
async def test_the_write_of_a_client_that_left_a_busy_node_in_its_handshake_never_runs(tmp_path):
    async with connected(tmp_path) as (client, _, writer, run):
        context = trusting(tmp_path / "ca1.pem")
        context.check_hostname = False
        replies, raw = await asyncio.open_connection(*writer.get_extra_info("peername"))
        sent = []
        dialed = tls.Tls(lambda: Dialed(b"INCR count\r\n"), context, server=False)
        dialed.connection_made(Mock(write=sent.append, is_closing=lambda: False))
        raw.write(sent.pop())
        while dialed.get_extra_info("ssl_object").version() is None:
            dialed.data_received(await replies.read(65536))
        client.gateway.doubts += 1
        raw.write(b"".join(sent))
        await replies.read()
        raw.close()
        assert await run(b"INCR count") == b":1"


@versions
@in_loop
async def test_input_after_the_alert_is_not_kept(tmp_path, version):
    async with connected(tmp_path, version) as (client, _, writer, run):
        await run(b"CLIENT PAUSE 600000 WRITE")
        writer.write(b"INCR count\r\n")
        await until(lambda: client.is_paused)
        writer.close()
        await_input(client)
        assert client.has_ended_tls()
        client._transport.data_received(bytes(100_000))
        assert client._transport._incoming.pending == 0


@pytest.mark.slow
@pytest.mark.parametrize("ending", [b"CLIENT UNPAUSE", b"CLIENT KILL TYPE normal"])
@in_loop
async def test_clients_share_a_limit_for_what_was_read_ahead_in_vain(tmp_path, monkeypatch, ending):
    monkeypatch.setattr(tls, "_FAR_AHEAD_MAX", 1)
    async with connected(tmp_path) as (client, _, writer, run):
        port, clients = writer.get_extra_info("peername")[1], client.gateway.clients

        async def held():
            _, _, commands = await ping(port, trusting(tmp_path / "ca1.pem"))
            newest = clients[max(clients)]
            commands.write(b"INCR count\r\n")
            await until(lambda: newest.is_paused)
            return newest, commands

        for _ in range(2):
            await run(b"CLIENT PAUSE 600000 WRITE")
            *staying, (gone, last) = [await held() for _ in range(4)]
            for one, commands in staying:
                # redis-py sends a large value in this way.
                commands.write(b"SET a " + b"x" * 20_000)
                commands.write(b"\r\n")
                await until(lambda one=one: has_examined(one, 20_006 + 2 + 3 * 22))
            assert [bool(one._transport._ahead) for one, _ in staying] == [True, False, False]
            last.write(b"PING\r\n" * 1000)
            last.close()
            await until(lambda gone=gone: gone.session.closed)
            await run(ending)
            await until(lambda first=staying[0][0]: not first._transport._ahead)
            for _, commands in staying:
                commands.transport.abort()


def has_examined(client, size):
    """Whether so many bytes have arrived, and the node has looked for an alert behind them."""
    has_all = unread_bytes(client.descriptor()) == size
    assert not client.has_ended_tls()
    return has_all or bool(client._transport._ahead)
