"""A blocked client that closes its sending side is disconnected, but it can still read."""

import pytest

from quoit.gateways.resp.gateway import RespGateway, RespSettings
from tests.unit.gateways.crowd import Host, Visitor
from tests.unit.node.harness import Cluster


@pytest.mark.parametrize("was_busy", [False, True])
@pytest.mark.parametrize("steps", range(5, 10))
def test_the_end_of_its_input_costs_no_client_a_reply_that_waits_for_a_later_turn(
    steps, was_busy, monkeypatch
):
    monkeypatch.setattr("quoit.base.limits.REPLIES_TURN_CLIENTS_MAX", 1)
    cluster = Cluster()
    if cluster.leader() == 1:
        cluster.move_leader()
    host, gateway = Host(cluster), RespGateway(RespSettings())
    gateway.events.later = gateway.room.later = host.later
    host._adopt(gateway)
    idle, *workers = [Visitor(host, gateway, trusted=False) for _ in range(6)]
    idle.send("RPUSH urgent" + " job" * len(workers))
    idle.send("BLPOP jobs 0")
    idle.arrive()
    for _ in range(20):
        host.step()
    for worker in workers:
        worker.send("LPOP urgent")
        worker.send("BLPOP jobs 0")
        worker.arrive()
    for _ in range(steps):
        host.step()
    if was_busy:
        # After a stall, the node looks for the end of the input before it reads.
        monkeypatch.setattr(gateway, "gone", lambda clients: [one.connection for one in workers])
        gateway.drop_old(frozen=False)
    for worker in workers:
        worker.ends = True
        worker.arrive()
    for _ in range(20):
        host.tick()
    assert all(worker.lost and b"job" in worker.got for worker in workers)
