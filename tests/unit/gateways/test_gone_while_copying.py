"""The read of a client that has hung up copies last, even if the node had stopped reading from it."""

import socket

import pytest

from quoit.base import limits
from tests.unit.gateways.harness import encode
from tests.unit.gateways.test_gone_while_blocked import Host
from tests.unit.node.harness import Client, Cluster

READ = encode("SINTERCARD", 2, "a", "b")


@pytest.mark.parametrize("hangs_up", [True, False])
@pytest.mark.parametrize(
    "data",
    [encode("MULTI") + READ + encode("PING") + encode("EXEC"), READ + encode("GET", "c") * 200],
    ids=["transaction", "pipeline"],
)
def test_an_unheard_client_keeps_its_turn_unless_it_hangs_up(monkeypatch, data, hangs_up):
    monkeypatch.setattr(limits, "WHOLE_BYTES_MAX", 1000)
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 30_000)
    monkeypatch.setattr(limits, "UNSIZED_COPIES_MAX", 0)
    cluster = Cluster(size=1, shards=2, pending_commands_min=10)
    host = Host(cluster)
    first, second = host.client(), Client(cluster, 1)
    second.ask("SADD", "b", *[b"%0200d" % number for number in range(100)])
    ours, theirs = socket.socketpair()
    with ours, theirs:
        first.transport.socket = ours
        first.raw(data)
        assert not first.transport.reading
        ticket = second.send("SINTERCARD", "2", "a", "b")
        if hangs_up:
            theirs.shutdown(socket.SHUT_WR)
        host.wait()
        cluster.pass_ms(10)
        assert (ticket in second.replies) == hangs_up
        cluster.pass_ms(10)
        host.turn()
    assert second.replies[ticket] == b":0\r\n"
    assert b":0\r\n" in first.taken()
