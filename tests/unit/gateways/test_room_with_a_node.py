"""The memory of all clients, where it matters what a real node does with their commands."""

import pytest

from tests.unit.gateways.harness import encode
from tests.unit.gateways.test_gone_while_blocked import Host

KB = 1024


def _host(limit: int) -> Host:
    host = Host()
    host.gateway.room.limit = limit
    host.gateway.room.later = lambda seconds, call: host.timers.append(call)
    return host


@pytest.mark.parametrize("reason", ["blocks", "does not read"])
def test_nobody_waits_for_ever_behind_a_client_whose_commands_cannot_go_on(reason: str) -> None:
    host = _host(4096 * KB)
    stalled, other = host.client(), host.client()
    other.run("SET", "big", b"x" * 200 * KB)
    request = encode("SET", "a", b"x" * 1600 * KB)
    other.send(request[:-2])
    if reason == "blocks":
        stalled.run("BLPOP", "jobs", 0)
        stalled.send(request[:-1])
    else:
        stalled.transport.jammed = True
        # The INCR has to wait for the WATCH, and then until the client reads.
        commands = encode("GET", "big") + encode("WATCH", "n") + encode("INCR", "n")
        stalled.send(commands + request[:-1])
        host.gateway.settings.unread_bytes_max = 100 * KB
        stalled.connection.pause_writing()
        host.turn()
    other.send(request[-2:-1])
    assert stalled.connection.is_waiting and not other.transport.reading
    for _ in range(3):
        host.wait()
    assert other.transport.reading and other.raw(request[-1:]) == b"+OK\r\n"


def test_the_lengths_of_watched_keys_count() -> None:
    host = _host(4096 * KB)
    client = host.client()
    for number in (1, 2, 2):
        client.run("WATCH", b"%d" % number * 50 * KB)
    assert 100 * KB < host.gateway.room.total < 110 * KB
    client.run("UNWATCH")
    client.run("WATCH", "short")
    assert host.gateway.room.total == 0
