"""A client resets its connection while commands wait in it."""

from collections.abc import Callable

import pytest

from tests.unit.gateways.harness import Client, encode
from tests.unit.gateways.test_gone_while_blocked import Host

LONG = ["INFO server"] * 10


class Loop(Host):
    """Also has the passes of an event loop. Each one has time for three INFO commands."""

    def __init__(self) -> None:
        super().__init__()
        self.passes: list[Callable[[], None]] = []
        self.gateway.intake.soon = self.passes.append

    def turn(self) -> None:
        for _ in range(10):
            super().turn()
            while self.passes:
                self.passes.pop(0)()

    def reset_after(self, *lines: str) -> Client:
        client = self.client()
        client.send(b"".join(encode(*line.split()) for line in lines))
        client.transport.abort()
        client.lost()
        return client

    def finish(self, client: Client) -> None:
        self.cluster.held.clear()
        self.turn()
        session = client.connection.session
        assert session.closed and session.id not in self.gateway.clients
        assert self.cluster.idle() and not self.member.waiting._gone


@pytest.fixture
def host(monkeypatch: pytest.MonkeyPatch) -> Loop:
    loop = Loop()
    calls = loop.gateway.calls
    monkeypatch.setattr("quoit.gateways.resp.intake.monotonic", lambda: 0.015 * calls["INFO"])
    return loop


@pytest.mark.parametrize(
    "lines", [["PUBLISH news done"], ["MULTI", "SET b 1", "PUBLISH news done", "EXEC"]]
)
def test_a_message_waits_for_the_writes_before_it(host: Loop, lines: list[str]) -> None:
    subscriber = host.client()
    subscriber.run("SUBSCRIBE", "news")
    host.cluster.held.add(1)
    client = host.reset_after("SET a 1", *lines)
    host.turn()
    assert not subscriber.taken()
    host.finish(client)
    assert subscriber.taken().count(b"done") == 1


def test_a_write_behind_long_commands_runs(host: Loop) -> None:
    host.finish(host.reset_after(*LONG, "INCR a"))
    assert host.client().run("INCR", "a") == b":2\r\n"


def test_commands_that_would_have_to_wait_for_the_node_never_run(host: Loop) -> None:
    host.cluster.held.add(1)
    client = host.reset_after(*LONG, *["INCR a"] * 30, "SET late 1")
    host.turn()
    host.finish(client)
    assert host.client().run("EXISTS", "late") == b":0\r\n"


@pytest.mark.parametrize("reason", ["kill", "stall", "stop", "large replies"])
def test_the_backlog_can_still_be_stopped(host: Loop, reason: str) -> None:
    if reason == "large replies":
        host.gateway.settings.unread_bytes_max = 100
    client = host.reset_after(*LONG, "SET late 1")
    if reason == "kill":
        client.connection.kill()
    elif reason == "stall":
        host.gateway.drop_old(frozen=False)
    elif reason == "stop":
        host.gateway.leave()
    host.finish(client)
    host.gateway.has_left = False
    assert host.client().run("EXISTS", "late") == b":0\r\n"


def test_blocking_commands_neither_wait_nor_keep_an_element(host: Loop) -> None:
    host.finish(host.reset_after(*LONG, "RPUSH jobs work", "BLPOP jobs 0", "BLPOP none 0"))
    assert host.client().run("LLEN", "jobs") == b":1\r\n"


def test_the_client_keeps_its_address(host: Loop) -> None:
    monitor = host.client()
    monitor.run("MONITOR")
    host.finish(host.reset_after(*LONG, "DEL a"))
    assert b'[0 127.0.0.1:50000] "DEL" "a"' in monitor.taken()


def test_commands_that_have_waited_for_the_node_before_they_gave_way_never_run(host: Loop) -> None:
    host.cluster.held.add(1)
    client = host.client()
    lines = [*["INCR a"] * 30, "PUBLISH news done", *LONG, "SET late 1"]
    client.send(b"".join(encode(*line.split()) for line in lines))
    host.turn()
    assert not host.gateway.calls["INFO"]
    host.cluster.held.clear()
    while not host.gateway.calls["INFO"]:
        Host.turn(host)
    client.transport.abort()
    client.lost()
    host.finish(client)
    assert host.client().run("EXISTS", "late") == b":0\r\n"
