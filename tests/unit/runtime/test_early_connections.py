"""A new node opens its ports before it joins (cli/listening.py). Requests wait there until it has started,
and their callers may give up meanwhile and make newer changes through another node."""

import socket
from contextlib import suppress

import pytest

from quoit.gateways.admin.server import serve_admin
from quoit.runtime import descriptors
from quoit.runtime.ports import bind
from quoit.runtime.pulse import ABSENT_US, FROZEN_US
from tests.unit.runtime.test_admin_after_freeze import _request
from tests.unit.runtime.test_driver import OK, run
from tests.unit.runtime.test_late_changes import SlowNode

pytestmark = pytest.mark.slow

_REQUESTS = {
    "key": b"SET k old\r\n",
    "user": b"ACL SETUSER shop on\r\n",
    "setting": _request(b'{"rebalance_moves": 7}'),
}


@pytest.fixture(params=_REQUESTS)
def succeeds(request, tmp_path, monkeypatch):
    """A function that says whether a change succeeds if it has waited so long for the node's start."""
    answers = []

    async def main(waited_us, hangs_up, probes):
        node, port = SlowNode(tmp_path, monkeypatch), bind("127.0.0.1", 0)[0]
        driver, place, admin = node.driver, port.getsockname(), None
        node.disk_answers.set()
        driver.sockets[place[1]] = [port]
        driver.options.ports_opened_us = driver.clock.now_us()
        for _ in range(probes):
            socket.create_connection(place).close()
        reader, writer = await node.send(_REQUESTS[request.param], port)
        if hangs_up:
            writer.write_eof()
        node.ahead_us += waited_us
        async with node.serving():
            if request.param == "setting":
                admin = await serve_admin(driver, *place, sockets=[port], stalls=driver.stalls)
            else:
                await driver.serve_clients(node.gateway, *place)
            with suppress(ConnectionResetError):
                answers.append(await reader.readline() == OK)
            # This passes through the record behind the early change.
            reader, _ = await node.send(b"ACL SETUSER other on\r\nEXISTS k\r\n")
            assert await reader.readline() == OK
            state = driver.member.cluster.state
            answers.append(await reader.readline() != b":0\r\n")
            answers.append("shop" in state.users or state.settings.rebalance_moves == 7)
            if admin is not None:
                await admin.cleanup()

    def attempt(waited_us, *, hangs_up, probes=0):
        run(lambda: main(waited_us, hangs_up, probes))
        return any(answers)

    return attempt


@pytest.mark.parametrize(("waited_us", "hangs_up"), [(FROZEN_US, True), (ABSENT_US, False)])
def test_no_change_runs_long_after_its_caller_may_have_given_up(succeeds, waited_us, hangs_up):
    assert not succeeds(waited_us, hangs_up=hangs_up)


@pytest.mark.parametrize("files", [256, 65_536])
@pytest.mark.parametrize("waited_us", [FROZEN_US, ABSENT_US])
def test_no_old_change_runs_at_the_end_of_a_full_backlog(succeeds, monkeypatch, waited_us, files):
    monkeypatch.setattr(descriptors, "_limit", lambda: files)
    assert not succeeds(waited_us, hangs_up=True, probes=127)


def test_a_slow_start_only_delays_a_caller_that_still_waits(succeeds):
    assert succeeds(FROZEN_US, hangs_up=False)
