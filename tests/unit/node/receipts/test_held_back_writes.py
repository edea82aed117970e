"""The first attempt of a write has no age, and can wait in a proxy or a paused node for any time."""

import pytest

from quoit.shard import forgetting
from quoit.shard.receipts import OVERTAKEN, UNCHANGED
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.receipts.test_receipts import count
from tests.unit.node.splits.test_splitting import merge, split

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster(monkeypatch):
    monkeypatch.setattr(forgetting, "FORGET_MS", 300)
    return Cluster()


def counting(cluster, number, **more):
    client = Client(cluster, cluster.follower())
    count(client, number, **more)
    return client


def forget(cluster):
    """Let ordinary receipts end in both halves of the slots."""
    for step in range(3):
        cluster.pass_ms(1000, tick_ms=50)
        for key in ("{a}busy", "{b}busy"):
            assert Client(cluster, 1).ask("SET", key, str(step)) == b"+OK\r\n"


def next_write(cluster):
    counting(cluster, 2).ask("INCR", "{a}next")


def restart(cluster):
    for number in list(cluster.nodes):
        cluster.stop(number)
        cluster.start(number)
    cluster.pass_ms(3000)


def split_and_merge(cluster):
    split(cluster)
    merge(cluster)


@pytest.mark.parametrize("meanwhile", [next_write, restart, split, split_and_merge])
def test_a_write_that_was_held_back_counts_once(cluster, meanwhile):
    assert counting(cluster, 1, again=1).ask("INCR", "a") == b":1\r\n"
    meanwhile(cluster)
    forget(cluster)
    assert counting(cluster, 1).ask("INCR", "a") == OVERTAKEN
    assert Client(cluster, 1).ask("GET", "a") == b"$1\r\n1\r\n"


@pytest.mark.parametrize(
    "words", [("MSET", "a", "old", "b", "old"), ("DEL", "a"), ("DEL", "b", "a")]
)
def test_it_does_not_undo_a_newer_write(cluster, words):
    split(cluster)
    counting(cluster, 1, again=1).ask(*words)
    Client(cluster, 1).ask("SET", "a", "new")
    forget(cluster)
    counting(cluster, 1).ask(*words)
    assert Client(cluster, 1).ask("GET", "a") == b"$3\r\nnew\r\n"


def test_it_does_not_run_after_its_repetition_was_skipped(cluster):
    later = counting(cluster, 1, depth=2)
    later.ticket += 1
    later.ask("SET", "a", "new")
    assert counting(cluster, 1, depth=2, again=2).ask("DEL", "a") == UNCHANGED
    forget(cluster)
    assert counting(cluster, 1, depth=2).ask("DEL", "a") == OVERTAKEN


def test_a_merge_keeps_the_newer_pin_of_a_session(cluster, monkeypatch):
    monkeypatch.setattr(forgetting, "LASTING_MS", 8000)
    split(cluster)
    counting(cluster, 1, again=1).ask("INCR", "b")
    cluster.pass_ms(8000, tick_ms=50)
    counting(cluster, 2, again=1).ask("INCR", "a")
    merge(cluster)
    forget(cluster)
    assert counting(cluster, 2).ask("INCR", "a") == OVERTAKEN
