"""A killed client goes away, even if the transport keeps a few bytes that it does not read."""

import pytest

from tests.unit.gateways.harness import encode
from tests.unit.gateways.test_gone_while_blocked import Host


@pytest.mark.parametrize("reads_later", [False, True])
def test_a_killed_client_has_a_limited_time_to_read_its_last_reply(reads_later: bool) -> None:
    host = Host()
    stuck, other = host.client(), host.client()
    stuck.transport.jammed = True
    stuck.send(encode("PING"))
    assert other.run("CLIENT", "KILL", "ID", stuck.connection.session.id) == b":1\r\n"
    assert stuck.transport.closed and not stuck.transport.aborted
    if reads_later:
        stuck.transport.unjam()
        stuck.connection.connection_lost(None)
    for timer in host.timers:
        timer()
    assert stuck.transport.aborted is not reads_later


def test_input_that_waits_for_its_turn_costs_a_killed_client_no_reply(monkeypatch) -> None:
    """On a directory's socket, the node closes at once and lets the transport send the rest."""
    host, next_pass = Host(), []
    worker, other = host.client(), host.client()
    other.run("RPUSH", "jobs", "job")
    worker.transport.jammed = True
    worker.raw(encode("LPOP", "jobs"))
    assert worker.transport.get_write_buffer_size()
    monkeypatch.setattr(host.gateway.intake, "must_wait", lambda call: not next_pass.append(call))
    worker.send(encode("GET", "a") * 200)
    assert other.run("CLIENT", "KILL", "ID", worker.connection.session.id) == b":1\r\n"
    [go_on] = next_pass
    go_on()
    assert worker.transport.closed and not worker.transport.aborted
