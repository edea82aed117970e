"""DEL, EXISTS and the like on keys of several shards need no values, however large they are."""

import pytest

from quoit.base import limits
from quoit.data.keys import physical_key
from tests.unit.node.agreement.test_batches import key_of
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.scripts.test_unneeded_keys import lose


@pytest.fixture
def cluster(monkeypatch):
    cluster = Cluster(size=1, shards=2)
    client = Client(cluster, 1)
    client.ask("RPUSH", key_of(cluster, 0), *["x" * 400] * 50)
    client.ask("SET", key_of(cluster, 1), "x" * 9000, "PX", "100000")
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 5000)
    return cluster


@pytest.mark.parametrize("command", ["EXISTS", "TOUCH", "DEL", "UNLINK"])
def test_values_of_any_size_can_be_counted_and_deleted_together(cluster, command):
    client = Client(cluster, 1)
    keys = [key_of(cluster, shard) for shard in (0, 1)]
    assert client.ask(command, *keys, "gone", keys[0]) == (
        b":2\r\n" if command in ("DEL", "UNLINK") else b":3\r\n"
    )
    left = 0 if command in ("DEL", "UNLINK") else 2
    assert client.ask("DBSIZE") == b":%d\r\n" % left
    pages = [one for one in cluster.engines[1].data if one[:1] == b"s"]
    assert bool(pages) == bool(left)


def test_a_transaction_that_needs_values_gets_them(cluster):
    client = Client(cluster, 1)
    keys = [key_of(cluster, shard) for shard in (0, 1)]
    assert client.transact(f"DEL {keys[1]}", f"LLEN {keys[0]}").startswith(b"-ERR too much")
    assert client.transact(f"DEL {keys[1]}", f"EXISTS {keys[0]}") == b"*2\r\n:1\r\n:1\r\n"


def test_a_script_gets_the_values_of_keys_that_it_only_deletes(cluster):
    keys = [key_of(cluster, shard) for shard in (0, 1)]
    reply = Client(cluster, 1).ask("EVAL", "return redis.call('DEL', unpack(KEYS))", "2", *keys)
    assert reply.startswith(b"-ERR too much")


def test_a_key_that_expires_does_not_count(cluster):
    client = Client(cluster, 1)
    keys = [key_of(cluster, shard) for shard in (0, 1)]
    cluster.clock.us += 200_000_000
    assert client.ask("EXISTS", *keys) == b":1\r\n"
    assert client.ask("DEL", *keys) == b":1\r\n"


@pytest.mark.parametrize("command", ["DEL", "UNLINK"])
@pytest.mark.parametrize("shard", [0, 1])
@pytest.mark.parametrize("notify", ["", "KEA"])
def test_a_lost_key_can_be_deleted_together_with_keys_of_other_shards(
    cluster, command, shard, notify
):
    client, lost = Client(cluster, 1), key_in(cluster, shard, "lost")
    keys = [key_of(cluster, one) for one in (0, 1)]
    lose(cluster, lost)
    engine, written = cluster.engines[1], []
    write = engine.write
    engine.write = lambda groups: written.extend(items for _, items in groups) or write(groups)
    for replica in cluster.nodes[1].replicas.values():
        replica.runner.notify(notify)
    assert client.transact(f"DEL {key_in(cluster, 1 - shard, 'gone')}", f"GET {lost}").startswith(
        b"-LOST"
    )
    assert client.ask(command, *keys, lost) == b":3\r\n"
    assert any(items.get(physical_key(0, lost.encode()), b"") is None for items in written)
    assert client.ask("DBSIZE") == b":0\r\n"


@pytest.mark.parametrize("command", ["EXISTS", "TOUCH"])
def test_a_lost_key_does_not_count_as_existing_among_keys_of_other_shards(cluster, command):
    client, lost, other = Client(cluster, 1), key_in(cluster, 0, "lost"), key_of(cluster, 1)
    lose(cluster, lost)
    assert client.ask(command, other, lost).startswith(b"-LOST")
    assert b"-LOST" in client.transact(f"DEL {other}", f"{command} {lost}")
