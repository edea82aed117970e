"""Requests that still run after their caller has given up, and can then undo a newer change."""

import asyncio
import socket

import pytest

from quoit.gateways.resp import room
from quoit.gateways.resp.gateway import RespGateway, RespSettings
from quoit.runtime.driver import Driver
from quoit.runtime.pulse import FROZEN_US
from tests.known_limits import limit
from tests.unit.gateways.harness import encode
from tests.unit.runtime import test_early_connections
from tests.unit.runtime.test_driver import Client as Asker
from tests.unit.runtime.test_driver import options, run, until

pytestmark = pytest.mark.slow
succeeds = test_early_connections.succeeds
MB = 1 << 20


@limit("a node looks for hang-ups only after a start of over 5 s")
def test_no_abandoned_change_runs_after_a_short_first_start(succeeds, monkeypatch):
    # A busy machine must not make the start a long one.
    monkeypatch.setattr("quoit.runtime.stalls.FROZEN_US", 15 * FROZEN_US)
    assert not succeeds(FROZEN_US // 2, hangs_up=True)


@limit("a large request that waits for room runs after its client has gone")
def test_a_write_that_has_waited_for_room_does_not_undo_a_newer_one(tmp_path, monkeypatch):
    # Small requests count as large, so that the rest of one fits into any socket.
    monkeypatch.setattr(room, "_LARGE_BYTES", 20_000)
    monkeypatch.setattr(room, "_LOOK_S", 600)

    async def main():
        driver, gateway = Driver(options(tmp_path)), RespGateway(RespSettings(all_bytes_max=MB))
        await driver.start()
        await driver.serve_clients(gateway, "127.0.0.1", 0)
        await until(lambda: driver.node.serving)
        place = driver.client_servers[0].sockets[0].getsockname()
        _, holder = await asyncio.open_connection(*place)
        holder.write(encode("SET", "other", bytes(MB * 13 // 16))[:-1])
        await until(lambda: gateway.room._sender)
        request = encode("SET", "k", bytes(40_000))
        with socket.create_connection(place) as gone:
            gone.sendall(request[:30_000])
            await until(lambda: gateway.room._waiting)
            gone.sendall(request[30_000:])
        await Asker(driver).ask("SET", "k", "new")
        holder.close()
        await until(lambda: not gateway.clients)
        reply = await Asker(driver).ask("STRLEN", "k")
        await driver.stop(0)
        assert reply == b":3\r\n"

    run(main)
