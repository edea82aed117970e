"""A node stops while it has accepted a pipeline whose commands run one after the other."""

from types import SimpleNamespace

import msgspec
import pytest

from quoit.data.table import COMMANDS
from quoit.gateways.resp.gateway import RespGateway, RespSettings
from quoit.node.runner import Ending
from tests.unit.gateways.harness import Client as Connection
from tests.unit.gateways.harness import encode
from tests.unit.node.harness import Client, Cluster

GRACE_US = 5_000_000
STEP_US = 20_000
JOBS = 200


@pytest.mark.slow
@pytest.mark.parametrize("pops", [3, JOBS])
def test_a_stopping_node_answers_the_pops_that_it_has_accepted(pops):
    cluster = Cluster(shards=2)
    node = cluster.nodes[1]
    Client(cluster, 1).ask("RPUSH", "a", *["job"] * JOBS)
    gateway = RespGateway(RespSettings())
    host = SimpleNamespace(commands=node.commands, member=cluster.members[1], kick=lambda: None)
    client = Connection(host, gateway)
    client.send(encode("LMPOP", 2, "a", "b", "LEFT") * pops)  # The keys are in different shards.
    node.begin_stop()
    ending = Ending(node, gateway, cluster.clock.now_us(), GRACE_US)
    while not ending.is_over(cluster.clock.now_us(), turn_due=False):
        cluster.clock.us += STEP_US
        for one in cluster.nodes.values():
            one.tick()
        cluster.step()
        client.connection.flush()
    assert not client.connection.is_waiting, "the node may have begun a pop that has no reply"
    cluster.stop(1)
    cluster.settle()
    replies = client.taken()
    popped = replies.count(b"job")
    assert replies.count(b"-CLUSTERDOWN this connection is ending") == pops - popped
    assert popped >= 3
    left = JOBS - popped
    assert Client(cluster, 2).ask("LLEN", "a") == b":%d\r\n" % left


def _connected(cluster, number, count):
    commands = cluster.nodes[number].commands
    host = SimpleNamespace(commands=commands, member=cluster.members[number], kick=lambda: None)
    gateway = RespGateway(RespSettings())
    return [Connection(host, gateway) for _ in range(count)]


def _steps_until_the_end(cluster, number, clients):
    """Stop the node, and yield the time since then after each step."""
    node, began_us = cluster.nodes[number], cluster.clock.now_us()
    node.begin_stop()
    ending = Ending(node, clients[0].connection.gateway, began_us, GRACE_US)
    while not ending.is_over(cluster.clock.now_us(), turn_due=False):
        cluster.clock.us += STEP_US
        for one in cluster.nodes.values():
            one.tick()
        cluster.step()
        for client in clients:
            client.connection.flush()
        yield cluster.clock.now_us() - began_us


@pytest.mark.parametrize(("count", "depth"), [(1, JOBS), (3, JOBS), (4, JOBS), (10, 40)])
def test_a_stopping_node_refuses_the_slow_scripts_that_its_replica_sends_back(
    monkeypatch, count, depth
):
    cluster = Cluster(size=1)
    Client(cluster, 1).ask("RPUSH", "a", *["job"] * JOBS)
    spec, pops = COMMANDS[b"LPOP"], []

    def slowly(*args):
        cluster.clock.us += 80_000
        pops.append(args)
        return spec.handler(*args)

    monkeypatch.setitem(COMMANDS, b"LPOP", msgspec.structs.replace(spec, handler=slowly))
    cluster.nodes[1].commands.scripts.now_us = cluster.clock.now_us
    clients = _connected(cluster, 1, count)
    for client in clients:
        client.send(encode("EVAL", "return redis.call('LPOP', KEYS[1])", 1, "a") * depth)
    list(_steps_until_the_end(cluster, 1, clients))
    replies = b"".join(client.taken() for client in clients)
    assert replies.count(b"job") == len(pops)
    assert replies.count(b"-CLUSTERDOWN this connection is ending") == count * depth - len(pops)


def test_a_stopping_node_repeats_the_pops_whose_replies_were_lost():
    cluster = Cluster()
    leader, number = cluster.leader(), cluster.follower()
    Client(cluster, leader).ask("RPUSH", "a", *["job"] * 10)
    [client] = _connected(cluster, number, 1)
    cluster.cut.add((leader, number))
    client.send(encode("LPOP", "a") * 10)
    for passed_us in _steps_until_the_end(cluster, number, [client]):
        if cluster.cut and passed_us > GRACE_US * 3 // 4:
            cluster.disconnect(leader, number)
            cluster.connect(leader, number)
    assert Client(cluster, leader).ask("LLEN", "a") == b":0\r\n"
    assert client.taken() == b"$3\r\njob\r\n" * 10
