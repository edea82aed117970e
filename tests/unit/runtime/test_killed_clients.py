"""CLIENT KILL, while the driver has a reply that the client's connection has not got yet."""

import asyncio

import pytest

from quoit.base import limits
from quoit.gateways.resp.gateway import RespGateway, RespSettings
from quoit.runtime.driver import Driver
from tests.unit.gateways.harness import Client, encode
from tests.unit.runtime.test_driver import OK, options, run, until
from tests.unit.runtime.test_driver import Client as Asker

POP = encode("BLPOP", "{a}jobs", 0)
SET = encode("SET", "{a}", 1)

pytestmark = pytest.mark.slow


async def _busy_node(tmp_path, count):
    """A driver with one job, and its clients. A log write is under way, so their next commands share one."""
    driver, gateway = Driver(options(tmp_path)), RespGateway(RespSettings())
    await driver.start()
    await driver.serve_directory(gateway)
    first, *clients = (Client(driver, gateway) for _ in range(1 + count))
    first.connection.data_received(encode("RPUSH", "{a}jobs", "work"))
    await until(lambda: first.transport.writes)
    first.connection.data_received(SET)
    return driver, clients


async def _count_jobs(driver, worker):
    """Stop the driver. Returns how often the job is in the list or in the worker's replies."""
    assert worker.transport.closed
    await until(lambda: not driver.node.pending)
    left = await Asker(driver).ask("LRANGE", "{a}jobs", "0", "-1")
    await driver.stop(0)
    return (worker.taken() + left).count(b"work")


def _kill(client):
    return encode("CLIENT", "KILL", "ID", client.connection.session.id)


def test_a_killed_client_gets_an_element_for_which_the_turn_had_no_time(tmp_path):
    async def main():
        driver, (*others, worker, killer) = await _busy_node(
            tmp_path, limits.REPLIES_TURN_CLIENTS_MAX + 2
        )
        loop, kill = asyncio.get_running_loop(), killer.connection.data_received
        others[0].transport.write = lambda _: loop.call_soon(kill, _kill(worker))
        for client in others:
            client.connection.data_received(SET)
        worker.connection.data_received(POP)
        await until(lambda: killer.transport.writes)
        assert await _count_jobs(driver, worker) == 1

    run(main)


def test_a_client_that_a_transaction_kills_gets_its_element_of_the_same_turn(tmp_path):
    async def main():
        driver, (killer, worker, other) = await _busy_node(tmp_path, 3)
        killer.connection.data_received(encode("MULTI") + SET + _kill(worker) + encode("EXEC"))
        worker.connection.data_received(POP)
        other.connection.data_received(SET)
        await until(lambda: other.transport.writes and worker.transport.closed)
        assert await _count_jobs(driver, worker) == 1
        assert killer.taken().endswith(b"*2\r\n+OK\r\n:1\r\n") and other.taken() == OK

    run(main)
