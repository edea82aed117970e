"""A caller keeps its connection to the admin port open, but does not read its responses."""

import asyncio
import contextlib
import socket

import pytest

from quoit.gateways.admin import server
from quoit.runtime.ports import bind
from tests.known_limits import beyond
from tests.unit.gateways.admin.test_admin import FakeDriver

_REQUEST = b"GET /console/cluster.js HTTP/1.1\r\nHost: localhost\r\n\r\n"
_TIME_S = 0.2


@pytest.mark.slow
@pytest.mark.parametrize(
    "reads", [True, beyond("an unread response keeps its connection without a time limit", False)]
)
def test_a_connection_without_further_requests_loses_its_place(monkeypatch, reads):
    monkeypatch.setattr(server, "_IDLE_S", _TIME_S)

    async def main(callers):
        (listening,) = bind("127.0.0.1", 0)
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
        address = listening.getsockname()
        runner = await server.serve_admin(FakeDriver(), *address, sockets=[listening])
        receive = asyncio.get_running_loop().sock_recv
        try:
            # On a busy machine, the time can be over before the first request is read.
            while not runner.server.requests_count:
                caller = callers.enter_context(socket.socket())
                caller.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
                caller.connect(address)
                caller.sendall(_REQUEST * 10)
                caller.setblocking(False)
                with contextlib.suppress(ConnectionError):
                    while await receive(caller, 4096) and reads:
                        pass
            await asyncio.sleep(3 * _TIME_S)
            assert not runner.server.connections
        finally:
            callers.close()
            await runner.cleanup()

    asyncio.run(main(contextlib.ExitStack()))
