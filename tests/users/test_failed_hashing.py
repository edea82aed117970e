"""Hashing a password needs 19 MiB and a thread. A node that lacks them for a moment lets nobody hang."""

import asyncio
import threading

import pytest

from quoit.gateways import logins, passwords
from quoit.gateways.logins import on_a_thread
from quoit.gateways.passwords import FAILED, RIGHT, Passwords, at_once
from quoit.gateways.resp.gateway import RespGateway, RespSettings
from tests.unit.gateways.admin.test_sessions import guard_of, status


def no_memory():
    raise MemoryError


def failing(work, done):
    done(None)


def result_of(work):
    async def run():
        result = asyncio.get_running_loop().create_future()
        on_a_thread(work, result.set_result)
        return await asyncio.wait_for(result, 10)

    return asyncio.run(run())


def test_work_that_raises_has_no_result():
    assert result_of(no_memory) is None
    assert result_of(lambda: 1) == 1


def test_work_that_gets_no_thread_has_no_result_and_never_runs(monkeypatch):
    def start(thread):
        raise RuntimeError("can't start new thread")

    ran = []
    logins._threads.clear()
    with monkeypatch.context() as patch:
        patch.setattr(threading.Thread, "start", start)
        assert result_of(lambda: ran.append(1)) is None
    assert result_of(ran.copy) == []


@pytest.mark.parametrize("offload", ["offload", "offload_audit"])
def test_log_ins_and_changes_of_users_need_no_new_thread(monkeypatch, offload):
    def start(thread):
        raise RuntimeError("can't start new thread")

    async def run():
        gateway = RespGateway(RespSettings(has_threads=True))
        result = asyncio.get_running_loop().create_future()
        with monkeypatch.context() as patch:
            patch.setattr(threading.Thread, "start", start)
            getattr(gateway.access.logins, offload)(lambda: 1, result.set_result)
        return await result

    logins._threads.clear()
    assert asyncio.run(run()) == 1


def test_a_failed_check_is_not_remembered_and_costs_no_try(monkeypatch):
    monkeypatch.setattr(passwords, "_matching", lambda _, hashes: list(hashes))
    checker, results = Passwords(failing, lambda: 0.0), []
    for offload in (failing, at_once):
        checker.offload = offload
        for user in range(30):
            checker.check(f"user{user}", b"right", ("hash",), "proxy", results.append)
    assert results == [FAILED] * 30 + [RIGHT] * 30


@pytest.mark.slow
def test_clients_whose_check_fails_are_disconnected_and_can_come_again(cluster):
    cluster.line()("ACL SETUSER default >sesame")
    node, checks = cluster.served[2].gateway.access.logins, []
    node._passwords.offload = lambda work, done: checks.append(done)
    lines = [cluster.line(2), cluster.line(2)]
    for line in lines:
        line.send("AUTH sesame", "SET a 1")
        assert line.take(0.1) is ...
    checks.pop()(None)
    assert all(line.take() is ... and line.pipe.closed for line in lines)
    assert not node.denials.latest
    node._passwords.offload = at_once
    line = cluster.line(2)
    assert (line("AUTH sesame"), line("GET a")) == (b"OK", None)


@pytest.mark.slow
def test_the_admin_port_lets_nobody_in_and_asks_to_try_again(cluster):
    cluster.line()("ACL SETUSER default >sesame")
    node = cluster.served[1].gateway.access.logins
    for offload, expected in ((failing, 503), (at_once, 200)):
        node._passwords.offload = offload
        assert (
            status(guard_of(node), "GET", "/v1/status", Authorization="Bearer sesame") == expected
        )


@pytest.mark.parametrize("command", ["ACL SETUSER shop on >sesame", "ACL DELUSER shop"])
def test_a_change_of_users_that_fails_is_answered(cluster, command):
    line = cluster.line()
    line.connection.gateway.access.logins.offload = failing
    assert line(command).endswith("nothing was changed")
    assert line("ACL USERS") == [b"default"]
