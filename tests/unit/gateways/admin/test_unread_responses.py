"""A caller keeps its connection to the admin port open, but reads its responses slowly or not at all."""

import asyncio
import contextlib
import socket

import pytest
import uvloop

from quoit.gateways.admin import server
from quoit.runtime.ports import bind
from tests.known_limits import beyond
from tests.unit.gateways.admin.test_admin import FakeDriver

_REQUEST = b"GET /console/cluster.js HTTP/1.1\r\nHost: localhost\r\n\r\n"
_LAST_REQUEST = _REQUEST.replace(b"\r\n\r\n", b"\r\nConnection: close\r\n\r\n")
_TIME_S = 0.2

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("run", [asyncio.run, uvloop.run])]


@contextlib.asynccontextmanager
async def calling(requests):
    """aiohttp's server, and a socket with small buffers that has sent these requests to it."""
    (listening,) = bind("127.0.0.1", 0)
    listening.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
    address = listening.getsockname()
    runner = await server.serve_admin(FakeDriver(), *address, sockets=[listening])
    try:
        with socket.socket() as caller:
            caller.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            caller.connect(address)
            caller.sendall(requests)
            caller.setblocking(False)
            yield runner.server, caller
    finally:
        await runner.cleanup()


async def receive(caller):
    return await asyncio.get_running_loop().sock_recv(caller, 4096)


@pytest.mark.parametrize(
    "requests", [_REQUEST, _LAST_REQUEST, _REQUEST * 10], ids=["one", "last", "many"]
)
def test_a_caller_that_stops_reading_loses_its_place(monkeypatch, run, requests):
    monkeypatch.setattr(server, "_UNREAD_S", _TIME_S)

    async def main():
        async with calling(requests) as (http, caller), asyncio.timeout(20):
            await receive(caller)
            while http.connections:
                await asyncio.sleep(0.01)

    run(main())


def test_an_idle_caller_loses_its_place(monkeypatch, run):
    monkeypatch.setattr(server, "_IDLE_S", _TIME_S)

    async def main():
        async with calling(_REQUEST) as (_, caller), asyncio.timeout(20):
            with contextlib.suppress(ConnectionError):
                while await receive(caller):
                    pass

    run(main())


def test_a_slow_caller_gets_all_its_responses(monkeypatch, run):
    monkeypatch.setattr(server, "_UNREAD_S", 3 * _TIME_S)

    async def main():
        received = b""
        async with calling(_REQUEST * 9 + _LAST_REQUEST) as (_, caller):
            while part := await receive(caller):
                received += part
                await asyncio.sleep(0.02)
        responses = received.split(b"HTTP/1.1 200 OK")[1:]
        assert len(responses) == 10
        assert len({response.partition(b"\r\n\r\n")[2] for response in responses}) == 1

    run(main())


@pytest.mark.parametrize(
    ("step", "rounds"),
    [(256 * 1024, 3), beyond("the node sees no progress until TCP's window opens", 1, 200)],
)
def test_a_caller_that_reads_between_all_checks_keeps_its_place(monkeypatch, run, step, rounds):
    """The test runs the checks itself, so that no pause of the machine can come between two reads."""
    checks = []
    monkeypatch.setattr(server._Connection, "_check_later", lambda *args: checks.append(args))

    async def main():
        loop = asyncio.get_running_loop()
        async with calling(_REQUEST * 200) as (_, caller), asyncio.timeout(60):
            for _ in range(rounds):
                left = step
                while left:
                    left -= len(await loop.sock_recv(caller, left))
                    await asyncio.sleep(0)
                await asyncio.sleep(0.01)
                connection, transport = checks.pop()
                connection._check(transport)
                assert not transport.is_closing(), "the node has cut the caller off"

    run(main())
