"""An operator who gets no answer from a frozen node goes on through another one."""

import socket
import threading
from contextlib import asynccontextmanager, nullcontext
from http.client import HTTPConnection
from types import SimpleNamespace

import aiohttp
import pytest

from quoit.cli.admin_client import Unanswered, ask
from quoit.gateways.admin.server import serve_admin
from quoit.gateways.resp.gateway import RespGateway, RespSettings
from quoit.runtime.descriptors import hung_up, others_possible
from quoit.runtime.driver import Driver
from quoit.runtime.pulse import FROZEN_US
from tests.unit.runtime.test_driver import options, run, until


def _request(body):
    return (
        b"POST /v1/settings HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n"
        b"Content-Type: application/json\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body)
    )


@pytest.mark.slow
@pytest.mark.parametrize("ticks_first", [False, True])
def test_a_node_that_was_frozen_runs_no_admin_request_that_waited_for_it(tmp_path, ticks_first):
    async def main():
        driver, gateway = Driver(options(tmp_path)), RespGateway(RespSettings())
        await driver.start()
        await driver.serve_clients(gateway, "127.0.0.1", 0)
        port = socket.create_server(("127.0.0.1", 0))
        place, cluster = port.getsockname(), driver.member.cluster
        admin = await serve_admin(driver, *place, sockets=[port], stalls=driver.stalls)
        clients = [socket.create_connection(place)]
        await until(lambda: cluster.state.nodes and admin.server.connections)
        clients += [socket.create_connection(place) for _ in range(30)]
        for client in clients:
            client.sendall(_request(b'{"rebalance_latency_ms": 1111}'))
        driver.pulse.was_frozen = lambda since_us: True
        driver.stalls.awake_us -= 2 * FROZEN_US
        if ticks_first:
            driver.stalls.wake()
        await until(lambda: all(hung_up([client.fileno()]) for client in clients))
        await until(lambda: not gateway.refuses)
        clients.append(socket.create_connection(place))
        clients[-1].sendall(_request(b'{"rebalance_moves": 7}'))
        await until(lambda: cluster.state.settings.rebalance_moves == 7)
        for client in clients:
            client.close()
        await admin.cleanup()
        await driver.stop(0)
        assert cluster.state.settings.rebalance_latency_ms != 1111

    run(main)


@asynccontextmanager
async def _serving(tmp_path):
    driver = Driver(options(tmp_path))
    await driver.start()
    await driver.serve_clients(RespGateway(RespSettings()), "127.0.0.1", 0)
    port = socket.create_server(("127.0.0.1", 0))
    admin = await serve_admin(driver, *port.getsockname(), sockets=[port], stalls=driver.stalls)
    try:
        await until(lambda: driver.member.cluster.state.nodes)
        yield driver, port
    finally:
        await admin.cleanup()
        await driver.stop(0)


@pytest.mark.slow
@pytest.mark.parametrize("change", [None, {"rebalance_moves": 7}])
def test_a_command_repeats_only_a_question_after_a_freeze(tmp_path, monkeypatch, change):
    is_sent, is_awake, read = threading.Event(), threading.Event(), HTTPConnection.getresponse
    monkeypatch.setattr(HTTPConnection, "getresponse", lambda self: is_sent.set() or read(self))
    pause = SimpleNamespace(sleep=lambda seconds: is_awake.wait(60))
    monkeypatch.setattr("quoit.cli.admin_client.time", pause)

    async def main():
        async with _serving(tmp_path) as (driver, port):
            address = f"127.0.0.1:{port.getsockname()[1]}"
            answer = driver.loop.run_in_executor(None, ask, address, "/v1/settings", change, 60)
            assert is_sent.wait(60)
            driver.pulse.was_frozen = lambda since_us: True
            driver.stalls.awake_us -= 2 * FROZEN_US
            driver.stalls.wake()
            is_awake.set()
            with pytest.raises(Unanswered) if change else nullcontext():
                assert "rebalance_moves" in await answer

    run(main)


@pytest.mark.slow
@pytest.mark.parametrize("ticks_first", [False, True])
def test_a_node_that_was_busy_makes_changes_only_for_callers_that_still_wait(tmp_path, ticks_first):
    async def main():
        async with _serving(tmp_path) as (driver, port):
            cluster = driver.member.cluster
            for _ in range(others_possible() - 1):
                with socket.create_connection(port.getsockname()) as gone:
                    gone.sendall(_request(b'{"rebalance_latency_ms": 1111}'))
            with socket.create_connection(port.getsockname()) as waiting:
                waiting.sendall(_request(b'{"rebalance_moves": 7}'))
                driver.pulse.was_frozen = lambda since_us: False
                driver.stalls.awake_us -= 2 * FROZEN_US
                if ticks_first:
                    driver.stalls.wake()
                await until(lambda: cluster.state.settings.rebalance_moves == 7)
            assert cluster.state.settings.rebalance_latency_ms != 1111

    run(main)


@pytest.mark.slow
def test_a_change_that_a_browser_repeats_after_a_freeze_does_not_run(tmp_path):
    async def main():
        async with _serving(tmp_path) as (driver, port):

            async def send(method, path, period, body=None):
                url = f"http://127.0.0.1:{port.getsockname()[1]}/v1/{path}"
                headers = {"Quoit-Period": period}
                async with aiohttp.request(method, url, headers=headers, json=body) as answer:
                    return answer.status, answer.headers.get("Quoit-Period", "")

            _, old = await send("GET", "settings", "")
            driver.pulse.was_frozen = lambda since_us: True
            driver.stalls.awake_us -= 2 * FROZEN_US
            await until(lambda: not driver.stalls.has_just_thawed())
            status, new = await send("POST", "settings", old, {"rebalance_moves": 7})
            assert status == 504
            assert driver.member.cluster.state.settings.rebalance_moves != 7
            action = {"action": "set", "name": "rebalance_moves", "value": 7}
            assert await send("POST", "preview", old, action) == (200, new)
            assert await send("GET", "settings", old) == (200, new)
            assert await send("DELETE", "session", old) == (200, new)
            for period in (new, "", "of-another-process.0"):
                assert await send("POST", "settings", period, {"rebalance_moves": 7}) == (200, new)
            driver.stalls.has_just_thawed = lambda: True
            assert await send("POST", "settings", old, {"rebalance_moves": 7}) == (504, new)

    run(main)
