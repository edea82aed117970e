"""Heartbeats wait behind a large value, or behind a batch of small ones (docs/reference/limits.md)."""

import pytest

from tests.unit.node.harness import Client, Cluster

US_PER_BYTE = 10


@pytest.mark.parametrize("command", ["SET", "GET", "pipeline"])
@pytest.mark.parametrize(("timeout_ms", "stays"), [(300, False), (1500, True)])
def test_a_leader_stays_if_the_election_timeout_outlasts_a_large_value(timeout_ms, stays, command):
    cluster = Cluster(election_timeout_us=timeout_ms * 1000, heartbeat_us=timeout_ms * 200)
    leader, value = cluster.leader(), "v" * (1_000_000 // US_PER_BYTE)
    clients = [Client(cluster, number) for number in cluster.followers()]
    assert clients[0].ask("SET", "a", value) == b"+OK\r\n"
    deliver, busy_until, under_way = cluster.deliver, {}, []

    def send(source, target, payload):
        begin_us = max(cluster.clock.us, busy_until.get((source, target), 0))
        end_us = busy_until[source, target] = begin_us + len(payload) * US_PER_BYTE
        under_way.append((end_us, source, target, payload))

    cluster.deliver = send
    if command == "SET":
        tickets, reply = [clients[0].send("SET", "b", value)], b"+OK\r\n"
    elif command == "pipeline":
        clients = [Client(cluster, leader)] * (len(value) // 1000)
        tickets = [one.send("SET", f"k{i}", value[:1000]) for i, one in enumerate(clients)]
        reply = b"+OK\r\n"
    else:
        tickets = [client.send("GET", "a") for client in clients]
        reply = f"${len(value)}\r\n{value}\r\n".encode()
    leaders = set()
    for _ in range(250):
        cluster.pass_ms(20, tick_ms=20)
        under_way.sort()
        while under_way and under_way[0][0] <= cluster.clock.us:
            deliver(*under_way.pop(0)[1:])
        leaders |= {node.replicas[0].core.leader for node in cluster.nodes.values()}
    assert (leaders == {leader}) == stays
    if stays:
        for client, ticket in zip(clients, tickets, strict=False):
            assert client.replies[ticket] == reply
