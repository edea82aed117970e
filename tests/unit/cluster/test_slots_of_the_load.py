"""The sample of slots that tells whether and where a busy shard splits."""

import pytest

from quoit.base.slots import slot_of
from quoit.shard import replica
from tests.unit.node.harness import Client, Cluster

COMMANDS = {
    "script": lambda client, key: client.ask("EVAL", "return redis.call('incr', KEYS[1])", "1", key),
    "transaction": lambda client, key: client.transact(f"INCR {key}"),
    "stream": lambda client, key: client.ask("XREAD", "STREAMS", key, "0"),
}  # fmt: skip


@pytest.mark.parametrize("kind", COMMANDS)
def test_a_command_counts_for_the_slot_of_its_key(monkeypatch, kind):
    monkeypatch.setattr(replica, "_SAMPLE_EVERY", 1)
    cluster = Cluster(1)
    client, keys = Client(cluster, 1), ["a", "b", "c"]
    for key in keys:
        COMMANDS[kind](client, key)
    sampled = cluster.nodes[1].replicas[0].used_slots
    assert set(sampled) == {slot_of(key.encode()) for key in keys}


@pytest.mark.parametrize("command", ["GET", "INCR"])
def test_each_command_of_a_repeated_pipeline_is_sampled(command):
    cluster = Cluster(1)
    client, keys = Client(cluster, 1), ["a", "b", "c", "d"]
    for _ in range(40):
        for key in keys:
            client.send(command, key)
        cluster.run()
    sampled = cluster.nodes[1].replicas[0].used_slots
    assert set(sampled) == {slot_of(key.encode()) for key in keys}


def test_a_write_in_a_large_batch_counts_as_much_as_a_read():
    cluster = Cluster(1)
    client = Client(cluster, 1)
    for command, key in (("INCR", "written"), ("GET", "read")):
        for _ in range(10 * replica._SAMPLE_EVERY):
            client.send(command, key)
        cluster.run()
    sampled = cluster.nodes[1].replicas[0].used_slots
    assert sampled.count(slot_of(b"written")) == sampled.count(slot_of(b"read")) == 10
