"""What the gateway counts and times for the node's vitals."""

import pytest

from quoit.gateways.resp import connection, outlet
from quoit.gateways.resp.traffic import is_timed
from tests.unit.gateways.harness import Place, encode
from tests.unit.gateways.test_gone_while_blocked import Host
from tests.unit.node.harness import Cluster


def test_commands_are_counted_by_kind_and_a_reset_of_the_statistics_takes_nothing_back() -> None:
    place = Place()
    client = place.client()
    for line in ("SET a 1", "GET a", "GET b", "PING", "CONFIG RESETSTAT", "DEL a"):
        client.run(*line.split())
    traffic = place.gateway.traffic()
    assert (traffic.commands, traffic.writes, traffic.reads, traffic.clients) == (6, 2, 2, 1)


def test_a_request_is_timed_until_its_last_reply_and_not_all_are(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    now_ns = 1_000
    monkeypatch.setattr(connection, "clock_gettime_ns", lambda _: now_ns)
    monkeypatch.setattr(outlet, "clock_gettime_ns", lambda _: now_ns)
    place = Place()
    client = place.client()
    client.send(encode("GET", "a") + encode("SET", "a", "1"))
    assert not any(place.gateway.traffic().latency)
    now_ns += 700_000
    place.host.turn()
    client.run("GET", "a")
    traffic = place.gateway.traffic()
    assert (sum(traffic.latency), traffic.latency_us) == (1, 700)
    now_ns += 5_000_000
    client.run("GET", "a")
    assert sum(place.gateway.traffic().latency) == 2


def test_commands_that_wait_by_design_are_not_timed() -> None:
    names = ("GET", "EXEC", "BLPOP", "XREAD", "WAIT", "SUBSCRIBE", "client|list", "")
    assert [name for name in names if is_timed(name)] == ["GET", "EXEC"]


@pytest.mark.parametrize("together", [True, False])
def test_a_request_that_waits_behind_a_blocking_command_is_not_timed(
    monkeypatch: pytest.MonkeyPatch, together: bool
) -> None:
    now_ns = 1_000
    monkeypatch.setattr(connection, "clock_gettime_ns", lambda _: now_ns)
    monkeypatch.setattr(outlet, "clock_gettime_ns", lambda _: now_ns)
    host = Host(Cluster())
    worker, producer = host.client(), host.client()
    commands = [encode("BLPOP", "jobs", "0"), encode("LLEN", "jobs")]
    for data in [b"".join(commands)] if together else commands:
        now_ns += 5_000_000
        worker.send(data)
        host.turn()
    now_ns += 2_000_000_000
    producer.run("RPUSH", "jobs", "a")
    host.turn()
    assert worker.taken().endswith(b"a\r\n:0\r\n")
    before = worker.connection.gateway.traffic()
    assert before.latency_us == 0
    now_ns += 5_000_000
    assert worker.run("LLEN", "jobs") == b":0\r\n"
    assert sum(worker.connection.gateway.traffic().latency) == sum(before.latency) + 1
