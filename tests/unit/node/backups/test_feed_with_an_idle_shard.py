"""A consumer is far behind in one shard, and nobody has written to the other one since."""

import pytest

from quoit.node.services import feed_reader, history
from tests.unit.node.backups.test_feed import Consumer, entries
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in


@pytest.mark.parametrize("has_match", [False, True])
def test_an_idle_shard_does_not_delay_replies_until_the_end_of_a_long_log(has_match, monkeypatch):
    monkeypatch.setattr(history, "_PART_BYTES", 100)
    monkeypatch.setattr(feed_reader, "_ROUNDS_MAX", 4)
    cluster = Cluster(1, shards=2)
    client, wanted = Client(cluster, 1), key_in(cluster, 0, "wanted")
    cluster.pass_ms(10)
    consumer = Consumer(cluster, 1, str(cluster.clock.wall_ms()), "__keyspace@0__:*wanted*")
    if has_match:
        client.ask("SET", wanted, "first")
    for _ in range(60):
        client.ask("SET", key_in(cluster, 0, "other"), "v" * 100)
    client.ask("SET", wanted, "last")
    consumer.send("BLOCK", "50")
    assert isinstance(consumer.take(ms=200), list)
    assert consumer.read_all() == [(wanted, "first")] * has_match + [(wanted, "last")]


def test_a_consumer_whose_id_is_in_the_future_causes_no_marks(monkeypatch):
    """In a busy store, the shards would get marks in turn, and its XREAD would not end."""
    monkeypatch.setattr(history, "_PART_BYTES", 100)
    monkeypatch.setattr(feed_reader, "_ROUNDS_MAX", 4)
    cluster = Cluster(1, shards=2)
    client = Client(cluster, 1)
    consumer = Consumer(cluster, 1, str(cluster.clock.wall_ms() + 600_000))
    client.ask("SET", key_in(cluster, 0, "key"), "v")
    assert consumer.read() is None
    for _ in range(10):
        client.ask("SET", key_in(cluster, 0, "key"), "v" * 100)
    before = entries(cluster)
    assert consumer.read() is None
    assert entries(cluster) == before
