"""While a node's event loop stands still, clients repeat their writes elsewhere, and the receipts expire."""

import socket

import pytest

from quoit.gateways.resp.gateway import RespGateway, RespSettings
from quoit.runtime.driver import Driver
from quoit.shard.forgetting import FORGET_MS
from tests.unit.gateways.harness import Client, encode
from tests.unit.runtime.test_driver import Client as Asker
from tests.unit.runtime.test_driver import options, run, until


@pytest.mark.slow
@pytest.mark.parametrize(("stall_ms", "count"), [(10_000, 1), (FORGET_MS, 0)])
def test_a_write_does_not_outlast_its_receipt_at_a_busy_node(tmp_path, stall_ms, count):
    """The node cannot see that a client has hung up if its pipeline fills TCP's buffer."""

    async def main():
        driver, gateway = Driver(options(tmp_path)), RespGateway(RespSettings())
        await driver.start()
        await driver.serve_clients(gateway, "127.0.0.1", 0)
        await until(lambda: driver.node.serving)
        connection = Client(driver, gateway).connection
        driver.pulse.was_frozen = lambda since_us: False
        driver.stalls.awake_us -= stall_ms * 1000
        gateway.late_ns = 0
        connection.data_received(encode("INCR", "n"))
        await until(lambda: not connection.busy)
        reply = await Asker(driver).ask("EXISTS", "n")
        await driver.stop(0)
        assert reply == b":%d\r\n" % count

    run(main)


@pytest.mark.slow
@pytest.mark.xfail(strict=True, reason="a busy node cannot see a close behind a full TCP buffer")
def test_a_busy_node_runs_no_long_pipeline_of_a_client_that_has_left(tmp_path):
    async def main():
        driver, gateway = Driver(options(tmp_path)), RespGateway(RespSettings())
        await driver.start()
        await driver.serve_clients(gateway, "127.0.0.1", 0)
        with socket.create_connection(driver.client_servers[0].sockets[0].getsockname()) as client:
            await until(lambda: driver.node.serving and gateway.clients)
            client.send(encode("INCR", "n") + encode("ECHO", "x" * 10**7), socket.MSG_DONTWAIT)
        driver.pulse.was_frozen = lambda since_us: False
        driver.stalls.awake_us -= 10_000_000
        driver.stalls.wake()
        await until(lambda: not gateway.clients)
        reply = await Asker(driver).ask("EXISTS", "n")
        await driver.stop(0)
        assert reply == b":0\r\n"

    run(main)
