"""A flush works on a full disk, however large the function libraries are."""

import pytest

from tests.unit.node.disk.test_full_disk import OK, fill
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.transactions.test_spanning import settled

LIBRARY = "#!lua name=one\nredis.register_function('one', function() return 1 end) --"


def full_store(shards, used, library_bytes, db=0, size=1):
    """A cluster with a key in each of the `used` shards, a client, and the keys. The node with the first key
    has room only for small deletions."""
    cluster = Cluster(size, shards=shards, replication_factor=1)
    cluster.pass_ms(500)
    client = Client(cluster, 1)
    client.session.db = db
    assert client.ask("FUNCTION", "LOAD", LIBRARY + "x" * library_bytes) == b"$3\r\none\r\n"
    keys = [key_in(cluster, shard) for shard in used]
    for key in keys:
        assert client.ask("SET", key, "v" * 50_000) == OK
    assert settled(cluster)
    fill(cluster, cluster.leader(used[0]))
    while client.ask("EXPIRE", keys[0], "1000") == b":1\r\n":
        cluster.pass_ms(10)
    return cluster, client, keys


@pytest.mark.parametrize(
    ("size", "shard"), [(1, 0), (1, 2), (3, 2)], ids=["home", "other shard", "other node"]
)
def test_a_flush_needs_no_room_for_the_libraries(size, shard):
    cluster, client, keys = full_store(3, [shard], 200_000, size=size)
    assert client.ask("FLUSHALL") == OK
    assert settled(cluster)
    assert client.ask("EXISTS", *keys) == b":0\r\n"


def test_libraries_need_no_room_if_database_0_is_empty():
    cluster, client, keys = full_store(3, [2], 200_000, db=1)
    assert client.ask("FLUSHALL") == OK
    assert settled(cluster)
    assert client.ask("EXISTS", *keys) == b":0\r\n"


def test_a_flush_of_many_shards_leaves_no_locks():
    cluster, client, keys = full_store(16, range(16), 30_000)
    assert client.ask("FLUSHALL") == OK
    assert settled(cluster)
    assert client.ask("DBSIZE") == b":0\r\n"
    cluster.disks[1].full(False)
    cluster.pass_s(3)
    assert client.ask("FCALL", "one", "1", keys[-1]) == b":1\r\n"
