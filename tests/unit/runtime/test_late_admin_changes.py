"""Like test_late_changes.py, for the admin port."""

import socket

import pytest

from quoit.gateways.admin.server import serve_admin
from tests.unit.runtime.test_admin_after_freeze import _request
from tests.unit.runtime.test_driver import run, until
from tests.unit.runtime.test_late_changes import SlowNode


@pytest.mark.slow
@pytest.mark.parametrize("fault", [None, "hang-up", "half-read", "freeze"])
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
            elif fault != "half-read":
                node.wait_long()
            node.disk_answers.set()
            await until(lambda: "admin.answered" in node.lines)
            await admin.cleanup()
            assert (driver.member.cluster.state.settings.rebalance_moves == 7) == (fault is None)

    run(main)


@pytest.mark.slow
@pytest.mark.xfail(strict=True, reason="a closed connection counts while its request waits")
def test_changes_that_wait_for_the_disk_keep_out_no_health_check(tmp_path, monkeypatch):
    monkeypatch.setattr("quoit.gateways.admin.server.others_possible", lambda: 1)

    async def main():
        node = SlowNode(tmp_path, monkeypatch)
        async with node.serving():
            driver, port = node.driver, socket.create_server(("127.0.0.1", 0))
            admin = await serve_admin(
                driver, *port.getsockname(), sockets=[port], audit=driver.audit
            )
            _, writer = await node.send(_request(b'{"rebalance_moves": 7}'), port)
            await until(lambda: node.lines)
            writer.close()
            await until(lambda: not any(one.transport for one in admin.server.connections))
            try:
                reader, _ = await node.send(b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n", port)
                assert b"200" in await reader.readline()
            finally:
                node.disk_answers.set()
                await admin.cleanup()

    run(main)
