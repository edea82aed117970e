"""A transaction is acknowledged when its home has decided, but the feed has each shard's part only when that
shard has committed it. docs/how-to/react-to-changes.md lists this among the limits."""

import pytest

from quoit.node.services.participant import End
from tests.unit.node.backups.test_feed import Consumer
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, another_leaders_shard, key_in


@pytest.fixture
def cluster():
    return Cluster(shards=2)


def write_with_late_part(cluster):
    """Write the keys of two shards. Returns the second key, and the message that its shard waits for."""
    first, second = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    letters = HeldLetters(cluster, End)
    assert Client(cluster, cluster.leader()).ask("MSET", first, "v", second, "v") == b"+OK\r\n"
    return second, letters


def test_a_read_without_block_can_end_before_a_part_of_an_acknowledged_transaction(cluster):
    key, letters = write_with_late_part(cluster)
    consumer = Consumer(cluster, stream=f"__keyspace@0__:{key}")
    assert consumer.read() is None
    letters.release()
    assert consumer.read_all() == [(key, "v")]


def test_a_part_of_an_acknowledged_transaction_can_follow_the_present_id(cluster):
    key, letters = write_with_late_part(cluster)
    consumer = Consumer(cluster, after="+")
    assert consumer.read() == [{"progress": "1"}]
    letters.release()
    assert consumer.read_all() == [(key, "v")]


def test_a_read_of_the_keys_waits_until_the_feed_has_their_changes(cluster):
    key, letters = write_with_late_part(cluster)
    client = Client(cluster, 1)
    assert client.ask("EXISTS", key) is None
    letters.release()
    assert client.replies == {1: b":1\r\n"}
    assert Consumer(cluster, stream=f"__keyspace@0__:{key}").read_all() == [(key, "v")]


def test_a_write_after_an_acknowledged_flush_can_precede_the_flush_of_other_slots(cluster):
    first, second = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    client, consumer = Client(cluster, cluster.leader()), Consumer(cluster)
    client.ask("MSET", first, "old", second, "old")
    consumer.read_all()
    letters = HeldLetters(cluster, End)
    assert client.ask("FLUSHDB") == client.ask("SET", first, "new") == b"+OK\r\n"
    letters.release()
    assert consumer.read() == [
        {"type": "flush", "slots": "0-8191"},
        {"key": first, "type": "string", "value": "new"},
        {"type": "flush", "slots": "8192-16383"},
    ]
