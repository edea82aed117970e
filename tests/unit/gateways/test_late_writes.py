"""A write can take effect after its client has given up ("Why to wait a second" in docs/how-to/errors.md)."""

import pytest
from redis.backoff import NoBackoff
from redis.retry import Retry

import quoit
from quoit.gateways.resp.gateway import RespGateway, RespSettings
from tests.unit.gateways.crowd import Host, Visitor
from tests.unit.node.harness import Client, Cluster


@pytest.mark.slow
@pytest.mark.parametrize(("outage_s", "value"), [(1, b"old"), (7, b"new")])
def test_the_write_of_a_client_that_has_hung_up_waits_some_seconds_for_its_leader(outage_s, value):
    cluster = Cluster()
    if cluster.leader() == 1:
        cluster.move_leader()
    leader = cluster.leader()
    host, gateway = Host(cluster), RespGateway(RespSettings())
    gateway.events.later = gateway.room.later = host.later
    host._adopt(gateway)

    def run(seconds):
        for _ in range(seconds * 100):
            host.tick()

    client = Visitor(host, gateway, trusted=False)
    cluster.disconnect(1, leader)
    client.send("SET k old")
    client.arrive()
    client.close()
    assert Client(cluster, leader).ask("SET", "k", "new") == b"+OK\r\n"
    run(outage_s)
    assert client.lost
    cluster.connect(1, leader)
    run(1)
    assert Client(cluster, leader).ask("GET", "k") == b"$3\r\n%b\r\n" % value


@pytest.mark.slow
@pytest.mark.parametrize(("frozen_s", "value"), [(2, b"old"), (6, b"new")])
def test_an_old_write_undoes_a_newer_one_only_after_a_short_freeze(quoit_cluster, frozen_s, value):
    leader = quoit_cluster.leader("k")
    frozen = leader % 3 + 1
    near = quoit_cluster.client(frozen, socket_timeout=frozen_s, retry=Retry(NoBackoff(), 0))
    far = quoit_cluster.client(leader)
    near.set("k", "first")
    quoit_cluster.pause(frozen)
    with pytest.raises(quoit.OutcomeUnknown):
        near.set("k", "old")
    far.set("k", "new")
    quoit_cluster.resume(frozen)
    quoit_cluster.run(2)
    assert far.get("k") == value
