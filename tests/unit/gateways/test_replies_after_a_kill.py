"""The commands of a killed client may go on while its connection lingers, but no reply is sent any more."""

import pytest

from quoit.gateways.resp.gateway import RespGateway, RespSettings
from quoit.gateways.resp.outlet import Outlet
from tests.unit.gateways.crowd import Host, Visitor
from tests.unit.node.harness import Cluster

_SIZE = 1_000_000


@pytest.mark.parametrize("is_killed", [True, False], ids=["CLIENT KILL", "missed messages"])
def test_the_node_does_not_collect_replies_for_a_client_that_it_has_killed(monkeypatch, is_killed):
    monkeypatch.setattr(Outlet, "_left_in_kernel", lambda _: 1)
    host, gateway = Host(Cluster()), RespGateway(RespSettings(output_bytes_max=5 * _SIZE))
    host.cluster.leader()
    gateway.events.later = gateway.room.later = host.later
    host._adopt(gateway)
    operator, reader = Visitor(host, gateway), Visitor(host, gateway, trusted=False)
    operator.send("SET large " + "x" * _SIZE)
    reader.send("SUBSCRIBE news")
    for _ in range(10):
        operator.arrive()
        reader.arrive()
        host.tick()
    for line in ("SET a 1", *["GET large"] * 20):
        reader.send(line)
    reader.arrive()
    if is_killed:
        operator.send(f"CLIENT KILL ID {reader.id}")
        operator.arrive()
    else:
        reader.connection.subscriptions.miss()
    for _ in range(50):
        host.tick()
    assert reader.eof_written and not reader.closing and not host.node.pending
    assert reader.connection.measure() < gateway.settings.output_bytes_max
