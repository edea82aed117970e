"""A port accepts a connection some passes of the event loop before the gateway hears of it."""

import asyncio
import socket
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import uvloop

from quoit.gateways.resp.gateway import RespGateway, RespSettings
from quoit.runtime.driver import Driver
from tests.unit.runtime.test_driver import options, until


@pytest.mark.slow
@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_a_client_that_arrives_after_the_others_were_sent_away_runs_no_command(
    tmp_path: Path, run: Any
) -> None:
    """Nothing would end its connection between two commands, so its last pop could lose an element."""

    async def main() -> None:
        driver, gateway = Driver(options(tmp_path)), RespGateway(RespSettings())
        await driver.start()
        await driver.serve_clients(gateway, "127.0.0.1", 0)
        [port] = driver.client_servers
        with socket.create_connection(port.sockets[0].getsockname()) as late:
            late.sendall(b"LPOP jobs\r\n")
            while port.has_waiting():
                await asyncio.sleep(0)
            assert not gateway.clients
            gateway.leave()
            await until(lambda: gateway.connections_received)
            await driver.stop()
            with suppress(ConnectionResetError):
                assert late.recv(100) == b""
        assert not gateway.calls

    run(main())
