"""A change waits for its line in the audit log. Its caller may give up meanwhile, and make a newer change
through another node."""

import asyncio
import threading
from contextlib import asynccontextmanager

import pytest

from quoit.base import limits
from quoit.gateways.resp.gateway import RespGateway, RespSettings
from quoit.runtime.audit import NotAudited
from quoit.runtime.descriptors import hung_up
from quoit.runtime.driver import Driver
from quoit.runtime.pulse import ABSENT_US, FROZEN_US
from quoit.runtime.seams import RealClock
from quoit.wire.handshake import PROTOCOL
from tests.unit.runtime.test_driver import OK, options, run, until

pytestmark = pytest.mark.slow


class SlowNode:
    """A node whose audit log hangs until `disk_answers` is set.

    lines  the kinds of the lines that it has begun to write
    """

    def __init__(self, tmp_path, monkeypatch):
        self.ahead_us, now_us = 0, RealClock.now_us
        monkeypatch.setattr(RealClock, "now_us", lambda clock: now_us(clock) + self.ahead_us)
        self.driver = Driver(options(tmp_path))
        self.gateway = RespGateway(RespSettings(has_threads=True))
        self.disk_answers = threading.Event()
        self.disk_fails = False
        self.lines = []
        self.writers = []

    def _record(self, what, by, **facts):
        self.lines.append(what)
        assert self.disk_answers.wait(120)
        if self.disk_fails:
            raise NotAudited("AUDIT cannot be written")

    @asynccontextmanager
    async def serving(self):
        driver = self.driver
        await driver.start()
        driver.audit.record = self._record
        self.gateway.access.logins.audit = driver.audit
        await driver.serve_clients(self.gateway, "127.0.0.1", 0)
        try:
            await until(lambda: driver.member.cluster.state.level == PROTOCOL)
            yield
        finally:
            self.disk_answers.set()
            for writer in self.writers:
                writer.close()
            await driver.stop(0)

    async def send(self, data, port=None):
        port = port or self.driver.client_servers[0].sockets[0]
        reader, writer = await asyncio.open_connection(*port.getsockname())
        self.writers.append(writer)
        writer.write(data)
        return reader, writer

    def wait_long(self, wait_us=2 * FROZEN_US):
        """Let time pass while the event loop runs."""
        for _ in range(wait_us // 1_000_000):
            self.ahead_us += 1_000_000
            self.driver.stalls.wake()

    def freeze(self):
        self.ahead_us += 2 * FROZEN_US


@pytest.fixture
def node(tmp_path, monkeypatch):
    return SlowNode(tmp_path, monkeypatch)


@pytest.mark.parametrize("disk_fails", [False, True])
@pytest.mark.parametrize("fault", ["hang-up", "closed", "freeze"])
def test_no_user_is_changed_long_after_the_client_may_have_given_up(node, fault, disk_fails):
    node.disk_fails = disk_fails

    async def main():
        async with node.serving():
            _, writer = await node.send(b"ACL SETUSER shop on\r\nSET k old\r\n")
            await until(lambda: node.lines)
            (client,) = node.gateway.clients.values()
            if fault == "hang-up":
                writer.close()
                await until(lambda: hung_up([client.descriptor()]))
            elif fault == "closed":
                client.abort()
                await until(lambda: not node.gateway.clients)
            (node.freeze if fault == "freeze" else node.wait_long)()
            node.disk_answers.set()
            await until(lambda: not node.gateway.access.changing and not node.gateway.refuses)
            assert not node.driver.member.users.all
            await until(lambda: not node.gateway.clients)
            reader, _ = await node.send(b"EXISTS k\r\n")
            assert await reader.readline() == b":0\r\n"

    run(main)


@pytest.mark.parametrize("is_local", [False, True])
def test_a_slow_audit_log_only_delays_a_client_that_still_waits(node, is_local):
    async def main():
        async with node.serving():
            reader, _ = await node.send(b"ACL SETUSER shop on\r\n")
            await until(lambda: node.lines)
            (client,) = node.gateway.clients.values()
            client.trusted = is_local
            node.wait_long(ABSENT_US if is_local else FROZEN_US)
            node.disk_answers.set()
            assert await reader.readline() == OK

    run(main)


@pytest.mark.parametrize("disk_fails", [False, True])
def test_a_very_old_change_is_refused_because_a_proxy_can_hide_the_hang_up(node, disk_fails):
    node.disk_fails = disk_fails

    async def main():
        async with node.serving():
            reader, _ = await node.send(b"ACL SETUSER shop on\r\nSET k old\r\n" * 2)
            await until(lambda: node.lines)
            node.wait_long(ABSENT_US)
            node.disk_answers.set()
            assert (await reader.readline()).endswith(b"nothing was changed\r\n")
            assert await reader.readline() == b""
            assert not node.driver.member.users.all
            reader, _ = await node.send(b"EXISTS k\r\n")
            assert await reader.readline() == b":0\r\n"

    run(main)


def test_clients_log_in_while_a_change_of_users_waits_for_the_disk(node):
    async def main():
        async with node.serving():
            node.disk_answers.set()
            reader, writer = await node.send(b"ACL SETUSER shop on >sesame\r\n")
            assert await reader.readline() == OK
            node.disk_answers.clear()
            await node.send(b"ACL DELUSER other\r\n")
            await until(lambda: "acl.deluser" in node.lines)
            writer.write(b"AUTH shop sesame\r\n")
            assert await asyncio.wait_for(reader.readline(), 20) == OK

    run(main)


@pytest.mark.parametrize("is_queued", [False, True])
def test_no_prepared_change_of_users_runs_after_a_freeze(node, is_queued):
    async def main():
        async with node.serving():
            await node.send(b"ACL SETUSER shop on\r\n")
            await until(lambda: node.lines)
            member = node.driver.member
            owner, name = (member.cluster, "propose") if is_queued else (member.users, "change")
            step = getattr(owner, name)

            def freeze_after(*args):
                setattr(owner, name, step)
                result = step(*args)
                node.freeze()
                return result

            setattr(owner, name, freeze_after)
            node.disk_answers.set()
            await until(lambda: not node.gateway.access.changing)
            assert not member.users.all

    run(main)


@pytest.mark.parametrize("fault", [None, "hang-up", "closed"])
def test_a_prepared_change_of_users_needs_its_client_after_busy_seconds(node, fault):
    async def main():
        async with node.serving():
            _, writer = await node.send(b"ACL SETUSER shop on\r\n")
            await until(lambda: node.lines)
            (client,) = node.gateway.clients.values()
            if fault == "hang-up":
                writer.close()
                await until(lambda: hung_up([client.descriptor()]))
            elif fault == "closed":
                client.abort()
                await until(lambda: not node.gateway.clients)
            users = node.driver.member.users
            change = users.change
            users.change = lambda *args: (change(*args), node.freeze())
            node.driver.pulse.was_frozen = lambda since_us: False
            node.disk_answers.set()
            await until(lambda: not node.gateway.access.changing)
            assert ("shop" in users.all) == (fault is None)

    run(main)


def test_changes_of_users_pile_up_only_to_a_limit_while_the_disk_hangs(node, monkeypatch):
    monkeypatch.setattr(limits, "DISK_WAITS_MAX", 1)

    async def main():
        async with node.serving():
            logins, queued = node.gateway.access.logins, []
            offload = logins.offload_audit
            logins.offload_audit = lambda *job: queued.append(offload(*job))
            burst = [await node.send(b"ACL SETUSER shop on\r\n") for _ in range(2)]
            await until(lambda: len(queued) == 2)
            node.wait_long()
            reader, writer = await node.send(b"ACL SETUSER late on\r\n")
            assert (await asyncio.wait_for(reader.readline(), 20)).startswith(b"-AUDIT")
            node.disk_answers.set()
            assert [await one.readline() for one, _ in burst] == [OK, OK]
            assert "late" not in node.driver.member.users.all
            writer.write(b"ACL SETUSER late on\r\n")
            assert await reader.readline() == OK

    run(main)
