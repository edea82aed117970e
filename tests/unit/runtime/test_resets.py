"""A client may reset its connection just before the node ends its own side."""

import asyncio
import select
import socket
import struct

import pytest
import uvloop

from quoit.gateways.resp.gateway import RespGateway, RespSettings
from quoit.runtime.driver import Driver
from tests.unit.runtime.test_driver import options, until


@pytest.mark.slow
@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_a_reset_is_no_failure_of_the_connection(tmp_path, monkeypatch, run):
    async def main():
        driver, gateway, failures = Driver(options(tmp_path)), RespGateway(RespSettings()), []
        await driver.start()
        await driver.serve_clients(gateway, "127.0.0.1", 0)
        with socket.create_connection(driver.client_servers[0].sockets[0].getsockname()) as gone:
            await until(lambda: gateway.clients)
            gone.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        (client,) = gateway.clients.values()
        monkeypatch.setattr(type(client), "give_up", lambda _, error: failures.append(error))
        poll = select.poll()
        poll.register(client.descriptor(), select.POLLIN)
        assert poll.poll(60_000)
        gateway.drop_old(frozen=False)
        await until(lambda: not gateway.clients)
        await driver.stop(0)
        assert not failures

    run(main())
