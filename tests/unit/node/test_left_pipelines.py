"""A client has repeated a blocking pipeline. The original still waits at a node that has not noticed the
broken connection."""

import pytest

from quoit.shard import receipts
from quoit.shard.receipts import OVERTAKEN
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.test_receipts import count

ONE = b"$1\r\n1\r\n"


def send(cluster, number, pop, **more):
    """A new connection sends the pop, and a write behind it."""
    client = Client(cluster, number)
    count(client, 1, depth=2, **more)
    client.send(*pop.split())
    client.send("INCR", "{b}done")
    cluster.run()
    return client


def serve_repetition(cluster, pop):
    """The original waits behind another client while the repetition ends and its write is forgotten."""
    other = Client(cluster, cluster.leader())
    old, new = cluster.followers()
    Client(cluster, old).ask("BLPOP", "b", "a", "0")
    original = send(cluster, old, pop)
    repetition = send(cluster, new, pop, again=2)
    cluster.slow = {(other.number, old)}
    other.ask("RPUSH", "b", "job")
    cluster.release()
    cluster.run()
    assert repetition.replies[2] == b":1\r\n"
    for _ in range(2):
        cluster.pass_ms(1050, tick_ms=50)
        other.ask("INCR", "{b}busy")
    assert not original.replies
    return original, other


@pytest.mark.parametrize("pop", ["BLPOP b 0", "BLPOP b a 0", "BLMOVE b a LEFT LEFT 0"])
def test_a_write_does_not_run_early_behind_an_overtaken_pop(pop):
    cluster = Cluster(1, shards=2)
    other = Client(cluster, 1)
    original = send(cluster, 1, pop)
    Client(cluster, 1).ask("BLPOP", "b", "0")
    repetition = send(cluster, 1, pop, again=2)
    other.ask("RPUSH", "b", "for the other worker")
    assert original.replies[1] == OVERTAKEN
    assert other.ask("EXISTS", "{b}done") == b":0\r\n"
    other.ask("RPUSH", "b", "job")
    assert repetition.replies[1].endswith(b"job\r\n")
    assert other.ask("GET", "{b}done") == ONE
    assert cluster.idle()


@pytest.mark.slow
def test_a_write_does_not_run_twice_behind_an_overtaken_pop(monkeypatch):
    monkeypatch.setattr(receipts, "FORGET_MS", 1_000)
    original, other = serve_repetition(Cluster(), "BLPOP b 0")
    other.ask("RPUSH", "b", "second", "third")
    assert original.replies[1] == OVERTAKEN
    assert other.ask("GET", "{b}done") == ONE


@pytest.mark.slow
def test_a_write_runs_twice_if_the_pop_before_it_times_out_after_its_receipt_is_gone(monkeypatch):
    """This is a documented limit."""
    monkeypatch.setattr(receipts, "FORGET_MS", 1_000)
    cluster = Cluster()
    original, other = serve_repetition(cluster, "BLPOP b 3")
    cluster.pass_s(2)
    assert original.replies == {1: b"*-1\r\n", 2: b":2\r\n"}
    assert other.ask("GET", "{b}done") == b"$1\r\n2\r\n"
