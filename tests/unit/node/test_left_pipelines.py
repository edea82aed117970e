"""A client has repeated a blocking pipeline. The original still waits at a node that has not noticed the
broken connection."""

import pytest

from quoit.node.services import waiting
from quoit.shard import receipts
from quoit.shard.receipts import OVERTAKEN
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.test_receipts import count, lose_replies, total

ONE = b"$1\r\n1\r\n"


@pytest.fixture
def short_times(monkeypatch):
    monkeypatch.setattr(receipts, "FORGET_MS", 1_000)
    monkeypatch.setattr(waiting, "_RECEIPT_US", 250_000)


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
    Client(cluster, old).ask(*pop.split()[:-1], "0")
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
    assert not original.replies
    other.ask("RPUSH", "b", "second", "third")
    assert original.replies[1] == OVERTAKEN
    assert other.ask("GET", "{b}done") == ONE


@pytest.mark.slow
@pytest.mark.usefixtures("short_times")
@pytest.mark.parametrize("pop", ["BLPOP b 3", "BLPOP b a 3", "BLMOVE b a LEFT LEFT 3"])
def test_a_write_does_not_run_twice_behind_a_pop_that_outlasts_the_receipts(pop):
    cluster = Cluster()
    original, other = serve_repetition(cluster, pop)
    cluster.pass_s(2)
    assert other.ask("GET", "{b}done") == ONE
    assert original.replies[1] == OVERTAKEN


@pytest.mark.usefixtures("short_times")
@pytest.mark.parametrize("pop", ["BLPOP b 0", "BLMOVE b a LEFT LEFT 0"])
def test_a_pipeline_whose_client_is_there_goes_on_after_a_probe_was_sent_again(pop):
    cluster = Cluster()
    worker, leader = send(cluster, cluster.follower(), pop), cluster.leader()
    lose_replies(cluster, worker.number)
    cluster.pass_ms(500, tick_ms=50)
    cluster.edit = None
    cluster.disconnect(worker.number, leader)
    cluster.connect(worker.number, leader)
    cluster.pass_ms(600, tick_ms=50)
    assert total(cluster, "writes_repeated")
    Client(cluster, leader).ask("RPUSH", "b", "job")
    assert worker.replies[1].endswith(b"job\r\n")
    assert worker.replies[2] == b":1\r\n"


@pytest.mark.usefixtures("short_times")
def test_a_pop_at_the_end_of_its_pipeline_does_not_probe():
    cluster = Cluster(1)
    worker = Client(cluster, 1)
    count(worker, 1, depth=2)
    worker.send("INCR", "{b}done")
    worker.ask("BLPOP", "b", "0")
    cluster.pass_ms(600, tick_ms=50)
    assert worker.node.commands.blocking[worker.session].attempts == 1
