"""CLIENT KILL comes while the reply to a transaction with a PUBLISH waits for a later turn."""

import pytest

from quoit.gateways.resp.gateway import RespGateway, RespSettings
from quoit.gateways.resp.outlet import Outlet
from tests.known_limits import beyond
from tests.unit.gateways.crowd import Host, Visitor
from tests.unit.node.harness import Cluster


def _kill_after_commit(monkeypatch, *lines):
    """Returns the client that has sent the transaction, and a subscriber."""
    monkeypatch.setattr("quoit.base.limits.REPLIES_TURN_CLIENTS_MAX", 1)
    host, gateway = Host(Cluster()), RespGateway(RespSettings())
    host.cluster.leader()
    gateway.events.later = gateway.room.later = host.later
    host._adopt(gateway)
    operator, subscriber, *writers, worker = [Visitor(host, gateway) for _ in range(12)]
    operator.send("RPUSH jobs job1")
    subscriber.send("SUBSCRIBE news")
    for one in (operator, subscriber):
        one.arrive()
    for _ in range(10):
        host.tick()
    for writer in writers:
        writer.send("INCR count")
        writer.arrive()
    for line in ("MULTI", *lines, "EXEC"):
        worker.send(line)
    worker.arrive()
    for _ in range(20):
        host.step()
        if worker.connection.session in host._replies:
            break
    else:
        raise RuntimeError("the reply has never waited for a later turn")
    operator.send(f"CLIENT KILL ID {worker.id}")
    operator.arrive()
    for _ in range(10):
        host.tick()
    return worker, subscriber


def test_the_message_does_not_wait_until_the_killed_client_has_read_its_replies(monkeypatch):
    monkeypatch.setattr(Outlet, "_left_in_kernel", lambda _: 1)
    worker, subscriber = _kill_after_commit(monkeypatch, "SET a 1", "PUBLISH news done")
    assert worker.eof_written and not worker.closing
    assert b"done" in subscriber.got


@pytest.mark.parametrize(
    "last",
    ["PING", beyond("CLIENT KILL drops the reply to an EXEC with a PUBLISH", "PUBLISH news done")],
)
def test_a_killed_client_gets_the_reply_to_its_committed_transaction(monkeypatch, last):
    worker, _ = _kill_after_commit(monkeypatch, "LPOP jobs", last)
    assert b"job1" in worker.got
