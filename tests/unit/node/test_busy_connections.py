"""Connections that always have a read under way, as when all tasks of a program share one."""

import pytest

from tests.unit.node.harness import Client, Cluster

pytestmark = pytest.mark.slow

ONE = b"$1\r\n1\r\n"


def keep_reading(client, count):
    """Send a read every 20 ms, each before the previous one has its reply. Returns the tickets."""
    cluster, tickets = client.cluster, []
    for _ in range(count):
        tickets.append(client.send("GET", "k"))
        cluster.step()
        cluster.clock.us += 20_000
        for node in cluster.nodes.values():
            node.tick()
    return tickets


@pytest.mark.only("paxos")
@pytest.mark.parametrize("own_write", ["acknowledged", "open"])
def test_reads_recover_while_a_write_all_follower_is_away(own_write):
    cluster = Cluster(quorum="all")
    near, away = cluster.followers()
    client = Client(cluster, near)
    client.send("SET", "k", "1")
    keep_reading(client, 10)
    cluster.stop(away)
    writer = client if own_write == "open" else Client(cluster, cluster.leader())
    writer.send("SET", "other", "1")
    keep_reading(client, 500)
    tickets = keep_reading(client, 20)
    cluster.pass_ms(100)
    assert {client.replies[ticket] for ticket in tickets} == {ONE}
    assert cluster.idle()


@pytest.mark.only("paxos")
def test_a_parked_write_all_read_sees_the_parked_write_before_it():
    cluster = Cluster(quorum="all")
    client = Client(cluster, cluster.follower())
    client.send_watch("other")
    client.send("SET", "k", "1")
    assert client.ask("GET", "k") == ONE
    assert cluster.idle()


@pytest.mark.only("paxos")
def test_write_all_reads_keep_their_order_when_the_write_before_them_is_answered():
    cluster = Cluster(quorum="all")
    reader, writer = Client(cluster, cluster.leader()), Client(cluster, cluster.leader())
    reader.send("SET", "k", "0")
    tickets = []
    for _ in range(10):
        writer.send("INCR", "k")
        tickets += keep_reading(reader, 1)
    cluster.run()
    values = [int(reader.replies[ticket].split()[1]) for ticket in tickets]
    assert values == sorted(values)
