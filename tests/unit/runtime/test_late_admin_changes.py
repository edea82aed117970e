"""Like test_late_changes.py, for the admin port."""

import asyncio
import socket
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from quoit.base import limits
from quoit.cluster.state import ClusterState
from quoit.gateways.admin.answers import Wrong
from quoit.gateways.admin.proposing import agreed
from quoit.gateways.admin.server import serve_admin
from quoit.runtime.pulse import ABSENT_US
from tests.unit.runtime.test_admin_after_freeze import _request
from tests.unit.runtime.test_driver import run, until
from tests.unit.runtime.test_late_changes import SlowNode


@pytest.mark.slow
@pytest.mark.parametrize("fault", [None, "hang-up", "half-read", "freeze", "proxy"])
def test_a_change_that_has_waited_for_its_line_needs_its_caller(tmp_path, monkeypatch, fault):
    async def main():
        node = SlowNode(tmp_path, monkeypatch)
        async with node.serving():
            driver, port = node.driver, socket.create_server(("127.0.0.1", 0))
            admin = await serve_admin(
                driver, *port.getsockname(), sockets=[port], audit=driver.audit, stalls=driver.stalls
            )  # fmt: skip
            request = _request(b'{"rebalance_moves": 7}')
            _, writer = await node.send(request[:-1], port)
            if fault == "half-read":
                checks = []
                driver.stalls.was_just_busy = lambda: checks.append(1)
                await until(lambda: checks)
                node.wait_long()
            writer.write(request[-1:])
            await until(lambda: node.lines)
            if fault in ("hang-up", "half-read"):
                writer.close()
                await until(lambda: not any(one.transport for one in admin.server.connections))
            if fault == "freeze":
                node.freeze()
            elif fault == "proxy":
                node.wait_long(ABSENT_US)
            elif fault != "half-read":
                node.wait_long()
            node.disk_answers.set()
            await until(lambda: "admin.answered" in node.lines)
            await admin.cleanup()
            assert (driver.member.cluster.state.settings.rebalance_moves == 7) == (fault is None)

    run(main)


@pytest.mark.slow
@pytest.mark.xfail(strict=True, reason="an admin change runs if it was queued just before a freeze")
def test_no_queued_change_runs_after_a_freeze(tmp_path, monkeypatch):
    async def main():
        node = SlowNode(tmp_path, monkeypatch)
        async with node.serving():
            driver, port = node.driver, socket.create_server(("127.0.0.1", 0))
            admin = await serve_admin(
                driver, *port.getsockname(), sockets=[port], audit=driver.audit, stalls=driver.stalls
            )  # fmt: skip
            cluster = driver.member.cluster
            propose = cluster.propose

            def freeze_after(change, done):
                proposal = propose(change, done)
                if "rebalance_moves" in repr(change):
                    node.freeze()
                return proposal

            cluster.propose = freeze_after
            node.disk_answers.set()
            await node.send(_request(b'{"rebalance_moves": 7}'), port)
            await until(lambda: "admin.answered" in node.lines)
            await admin.cleanup()
            assert node.ahead_us
            assert cluster.state.settings.rebalance_moves != 7

    run(main)


def _get(path):
    return b"GET %s HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n" % path


@pytest.mark.slow
@pytest.mark.parametrize("path", [None, b"/v1/audit", b"/v1/audit/file", b"/v1/at-rest"])
def test_requests_that_wait_for_the_disk_hold_up_nothing_else(tmp_path, monkeypatch, path):
    monkeypatch.setattr("quoit.gateways.admin.server.others_possible", lambda: 1)
    monkeypatch.setattr(limits, "DISK_WAITS_MAX", 1)
    request = _get(path) if path else _request(b'{"rebalance_moves": 7}')

    async def main():
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
        node = SlowNode(tmp_path, monkeypatch)
        async with node.serving():
            driver, port = node.driver, socket.create_server(("127.0.0.1", 0))
            admin = await serve_admin(
                driver, *port.getsockname(), sockets=[port], audit=driver.audit
            )

            async def hang_up(writer):
                writer.close()
                await until(lambda: not any(one.transport for one in admin.server.connections))

            async def status(data):
                reader, writer = await node.send(data, port)
                line = await reader.readline()
                await hang_up(writer)
                return int(line.split()[1])

            if path:
                driver.audit.files = driver.audit.read = lambda *_: driver.audit.record("read", "")
                monkeypatch.setattr("quoit.gateways.admin.at_rest.is_encrypted", driver.audit.read)
            try:
                _, writer = await node.send(request, port)
                await until(lambda: node.lines)
                await hang_up(writer)
                # Certificates are renewed in this executor.
                await asyncio.wait_for(asyncio.to_thread(int), 20)
                assert await status(_get(b"/livez")) == 200
                assert await status(request) == 503
                assert path or await status(_get(b"/v1/audit")) == 200
                node.disk_answers.set()
                await until(lambda: not admin.server.connections)
                assert await status(request) == 200
            finally:
                node.disk_answers.set()
                await admin.cleanup()

    run(main)


def test_a_change_is_not_tried_again_after_a_stall_between_two_attempts(monkeypatch):
    attempts = []

    async def once(member, change):
        attempts.append(change)
        loop = asyncio.get_running_loop()
        time = loop.time
        loop.call_soon(setattr, loop, "time", lambda: time() + 60)
        return None, True

    monkeypatch.setattr("quoit.gateways.admin.proposing._once", once)
    member = SimpleNamespace(cluster=SimpleNamespace(state=ClusterState()))
    with asyncio.Runner(loop_factory=asyncio.SelectorEventLoop) as runner, pytest.raises(Wrong):
        runner.run(agreed(member, lambda state: None))
    assert len(attempts) == 1
