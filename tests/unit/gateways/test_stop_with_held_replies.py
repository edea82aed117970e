"""A stopping node disconnects its blocked clients, but the replies to their earlier commands leave first."""

import pytest

from quoit.gateways.resp.gateway import RespGateway, RespSettings
from tests.unit.gateways.crowd import Host, Visitor
from tests.unit.node.harness import Cluster


@pytest.mark.parametrize("steps", range(3, 8))
def test_a_stopping_node_sends_the_replies_that_wait_for_a_later_turn(steps, monkeypatch):
    monkeypatch.setattr("quoit.base.limits.REPLIES_TURN_CLIENTS_MAX", 1)
    cluster = Cluster()
    if cluster.leader() == 1:
        cluster.move_leader()
    host, gateway = Host(cluster), RespGateway(RespSettings())
    gateway.events.later = gateway.room.later = host.later
    host._adopt(gateway)
    idle, *workers = [Visitor(host, gateway, trusted=False) for _ in range(6)]

    def run():
        for _ in range(20):
            host.step()

    idle.send("RPUSH urgent" + " job" * len(workers))
    idle.send("BLPOP jobs 0")
    idle.arrive()
    run()
    for worker in workers:
        worker.send("LPOP urgent")
        worker.send("BLPOP jobs 0")
        worker.arrive()
    for _ in range(steps):
        host.step()
    gateway.leave()
    run()
    assert all(b"job" in worker.got for worker in workers)


@pytest.mark.parametrize("steps", range(8))
@pytest.mark.parametrize("first", ["LPOP urgent", "BLPOP urgent 0"])
def test_a_command_that_begins_to_block_during_a_stop_ends_its_connection(first, steps):
    cluster = Cluster()
    if cluster.leader() == 1:
        cluster.move_leader()
    host, gateway = Host(cluster), RespGateway(RespSettings())
    gateway.events.later = gateway.room.later = host.later
    host._adopt(gateway)
    producer, worker = [Visitor(host, gateway, trusted=False) for _ in range(2)]
    producer.send("RPUSH urgent job")
    producer.arrive()
    for _ in range(10):
        host.tick()
    for line in (first, "BLPOP jobs 0", "SET later 1"):
        worker.send(line)
    worker.arrive()
    for _ in range(steps):
        host.step()
    gateway.leave()
    for _ in range(20):
        host.tick()
        producer.arrive()
        worker.arrive()
    assert worker.got.endswith(b"$3\r\njob\r\n")
    assert worker.lost and not host.commands.pending
    reader = Visitor(host, gateway)
    reader.send("EXISTS later")
    reader.arrive()
    for _ in range(10):
        host.tick()
    assert reader.got.endswith(b":0\r\n")


@pytest.mark.parametrize("steps", [0, 6, 20])
def test_a_blocked_client_can_go_on_sending_until_it_has_read_its_earlier_replies(steps):
    """If input reaches a closed socket, the kernel drops the replies that it has yet to send."""
    cluster = Cluster()
    if cluster.leader() == 1:
        cluster.move_leader()
    host, gateway = Host(cluster), RespGateway(RespSettings())
    gateway.events.later = gateway.room.later = host.later
    host._adopt(gateway)
    worker = Visitor(host, gateway, trusted=False)

    def send(*lines):
        for line in lines:
            worker.send(line)
        worker.arrive()

    def run():
        for _ in range(10):
            host.tick()

    send("RPUSH urgent job")
    run()
    worker.jammed = 0
    send("LPOP urgent", "BLPOP jobs 0", "PUBLISH news late")
    for _ in range(steps):
        host.step()
    gateway.leave()
    run()
    send("PING")
    run()
    assert worker.eof_written and not worker.closing
    worker.read()
    worker.arrive()
    run()
    assert worker.lost and worker.got.endswith(b"$3\r\njob\r\n")
    assert not host.commands.pending


@pytest.mark.parametrize("first", ["SUBSCRIBE news", "SENTINEL get-master-addr-by-name quoit"])
@pytest.mark.parametrize("between", ["PING", "UNSUBSCRIBE"])
@pytest.mark.parametrize("pop", ["LPOP urgent", "BLPOP urgent 0"])
def test_a_stopping_node_sends_the_replies_behind_one_that_waits_for_peers(
    monkeypatch, first, pop, between
):
    """With RESP3, one connection can subscribe and take jobs. A silent peer delays the confirmation, and an
    election delays the name of the master."""
    monkeypatch.setattr("quoit.gateways.resp.commands.sentinel.master_of", lambda status: None)
    cluster = Cluster()
    silent = 3 if cluster.leader() == 2 else 2
    host, gateway = Host(cluster), RespGateway(RespSettings())
    gateway.events.later = gateway.room.later = host.later
    host._adopt(gateway)
    worker = Visitor(host, gateway, trusted=False)

    def send(*lines, ticks=10):
        for line in lines:
            worker.send(line)
        for _ in range(ticks):
            worker.arrive()
            host.tick()

    send("RPUSH urgent job")
    cluster.cut.add((1, silent))
    send(first, between, pop, "BLPOP jobs 0", ticks=20)
    assert worker.connection.is_blocked and b"job" not in worker.got
    gateway.leave()
    send(ticks=120)
    assert worker.lost and worker.got.endswith(b"$3\r\njob\r\n")
