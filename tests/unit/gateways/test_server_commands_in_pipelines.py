"""This limit is in docs/explanation/what-acknowledged-means.md."""

import pytest

from tests.unit.gateways.harness import encode
from tests.unit.gateways.test_gone_while_blocked import Host


@pytest.mark.parametrize(
    ("command", "second"),
    [
        (encode("TIME"), 111),
        (encode("MULTI") + encode("GET", "jobs") + encode("TIME") + encode("EXEC"), 222),
    ],
    ids=["alone", "in a transaction"],
)
def test_time_waits_for_a_blocking_command_only_in_a_transaction(monkeypatch, command, second):
    host = Host()
    worker = host.client()
    monkeypatch.setattr(host.gateway, "wall_us", lambda: 111_000_000)
    assert worker.raw(encode("BLPOP", "jobs", 0) + command) == b""
    monkeypatch.setattr(host.gateway, "wall_us", lambda: 222_000_000)
    host.client().run("RPUSH", "jobs", "job")
    assert worker.taken().endswith(encode(second, 0))
