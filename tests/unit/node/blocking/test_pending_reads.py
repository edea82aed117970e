"""XREADGROUP with BLOCK while no leader answers. A read of pending entries has no time-out."""

import pytest

from tests.unit.node.blocking.test_short_waits import reconnect
from tests.unit.node.blocking.test_waiting import NIL
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.receipts.test_receipts import count


def consumer(shards=1):
    """A client of a node that reaches no other. The stream `a` has a pending entry, and `b` a new one."""
    cluster = Cluster(shards=shards)
    client = Client(cluster, cluster.follower())
    for key, value in (("a", "pending"), ("b", "new")):
        client.ask("XADD", key, "1", "job", value)
        client.ask("XGROUP", "CREATE", key, "g", "0")
    client.ask("XREADGROUP", "GROUP", "g", "c", "STREAMS", "a", ">")
    for other in cluster.nodes.keys() - {client.number}:
        cluster.disconnect(client.number, other)
    return client


def read(client, streams):
    return client.send("XREADGROUP", "GROUP", "g", "c", "BLOCK", "100", "STREAMS", *streams.split())


@pytest.mark.parametrize("shards", [1, 2])
@pytest.mark.parametrize("streams", ["a 0", "b a > 0"])
@pytest.mark.parametrize("is_repeated", [False, True])
def test_a_read_of_pending_entries_outlasts_a_short_outage(shards, streams, is_repeated):
    client = consumer(shards)
    if is_repeated:
        count(client, 1, again=1)
    ticket = read(client, streams)
    client.cluster.pass_ms(500)
    reconnect(client)
    client.cluster.pass_s(2)
    assert b"pending" in client.replies[ticket]
    assert client.cluster.idle()


def test_a_read_of_pending_entries_is_refused_in_a_long_outage():
    client = consumer()
    ticket = read(client, "a 0")
    client.cluster.pass_s(2)
    assert client.replies[ticket].startswith(b"-CLUSTERDOWN")


@pytest.mark.parametrize(("again", "error"), [(0, b"-CLUSTERDOWN"), (1, b"-UNKNOWN")])
def test_a_read_of_pending_entries_waits_no_longer_than_its_client(again, error):
    client = consumer()
    count(client, 1, again=again)
    client.session.wait_us = 400_000
    ticket = read(client, "a 0")
    client.cluster.pass_ms(500)
    assert client.replies[ticket].startswith(error)


@pytest.mark.parametrize("after", [">", f"{2**64 - 1}-{2**64 - 1}"])
def test_a_read_of_new_entries_gets_nil_in_time_and_takes_nothing(after):
    client = consumer()
    ticket = read(client, f"b {after}")
    client.cluster.pass_ms(350)
    assert client.replies[ticket] == NIL
    reconnect(client)
    assert b"new" in client.ask("XREADGROUP", "GROUP", "g", "c", "STREAMS", "b", ">")
