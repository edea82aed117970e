"""A closed connection can count toward `maxclients` until its commands end (docs/reference/limits.md)."""

import pytest

from quoit.gateways.resp.gateway import RespGateway, RespSettings
from tests.known_limits import beyond
from tests.unit.gateways.crowd import Host, Visitor
from tests.unit.node.harness import Cluster


@pytest.mark.parametrize(
    "has_ended", [True, beyond("the connection stays until its message follows its write", False)]
)
def test_a_client_gets_the_place_of_one_that_has_hung_up(has_ended):
    cluster = Cluster(1)
    host, gateway = Host(cluster), RespGateway(RespSettings(clients_max=1))
    gateway.events.later = gateway.room.later = host.later
    host._adopt(gateway)
    gone = Visitor(host, gateway)
    gone.send("SET k v")
    gone.send("PUBLISH news k")
    gone.arrive()
    gone.close()
    # Only a tick lets the disk finish the write.
    for _ in range(10):
        host.tick() if has_ended else host.run_pass()
    if not gone.lost:
        pytest.fail("the node has not seen the hang-up")
    assert b"max number of clients" not in Visitor(host, gateway).got
