"""A caller of the admin port sends a part of its body, and is gone before the node begins its request."""

import asyncio
import contextlib
import socket
import ssl

import pytest
import uvloop

from quoit.gateways.admin import server
from quoit.runtime.encryption import Encryption
from quoit.runtime.ports import bind
from tests.unit.gateways.admin.test_admin import FakeDriver
from tests.unit.runtime.test_erasure import until
from tests.unit.runtime.test_tls import secured

_PART = (
    b"POST /v1/session HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"
    b"Content-Length: 10\r\n\r\n{"
)


def connect(address):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context.wrap_socket(socket.create_connection(address, timeout=20))


@pytest.mark.slow
@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
def test_a_request_that_arrives_with_the_end_of_tls_writes_nothing_to_the_log(
    tmp_path, caplog, run
):
    encryption = Encryption(secured(tmp_path), lambda: False)

    async def main():
        (listening,) = bind("127.0.0.1", 0)
        address = listening.getsockname()
        runner = await server.serve_admin(
            FakeDriver(), *address, sockets=[listening], encryption=encryption
        )
        try:
            with await asyncio.to_thread(connect, address) as caller:
                await until(lambda: runner.server.connections)
                caller.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                caller.sendall(_PART)
                caller.setblocking(False)
                with contextlib.suppress(ssl.SSLWantReadError):
                    caller.unwrap()
                await until(lambda: not runner.server.connections)
        finally:
            await runner.cleanup()

    run(main())
    assert not [record for record in caplog.records if record.name.startswith("aiohttp")]
