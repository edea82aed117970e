"""A shard that has voted for a transaction stays locked until its COMMIT fits into the log."""

import pytest

from quoit.base import limits
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.test_flush_on_full_disks import LIBRARY
from tests.unit.node.test_full_disk import OK, fill
from tests.unit.node.test_spanning import settled


def test_a_flush_that_just_fits_beside_many_functions_is_committed(monkeypatch):
    monkeypatch.setattr(limits, "ENTRY_BYTES_MAX", 200_000)
    cluster = Cluster(1, shards=2)
    client, home, other = Client(cluster, 1), key_in(cluster, 0), key_in(cluster, 1)
    library = (
        "#!lua name=many\nfor n = 1, 700 do redis.register_function('f' .. n, function() end) end"
    )
    assert client.ask("FUNCTION", "LOAD", library) == b"$4\r\nmany\r\n"
    assert client.ask("SET", other, "old") == OK
    for size in range(160_000, 0, -1000):
        reply = client.transact(f"GET {home}", "FLUSHALL", f"SET {other} {'x' * size}")
        if not reply.startswith(b"-ERR too much"):
            break
    assert settled(cluster)
    assert client.ask("STRLEN", other) == b":%d\r\n" % size


@pytest.mark.parametrize("shards", [1, 2])
def test_libraries_that_exceed_an_entry_prevent_flushes(shards, monkeypatch):
    """docs/reference/limits.md states this limit."""
    monkeypatch.setattr(limits, "ENTRY_BYTES_MAX", 200_000)
    client = Client(Cluster(1, shards=shards), 1)
    for name in ("one", "two"):
        library = LIBRARY.replace("one", name) + "x" * 110_000
        assert client.ask("FUNCTION", "LOAD", library).startswith(b"$3")
    assert client.ask("SET", "k", "v") == OK
    assert client.ask("FLUSHALL").startswith(b"-ERR too much")
    assert client.ask("FUNCTION", "DELETE", "two") == OK
    assert client.ask("FLUSHALL") == OK


@pytest.mark.parametrize("words", [["FLUSHALL"], ["FUNCTION", "LOAD", "REPLACE"]])
def test_the_libraries_of_all_shards_go_into_one_log_write(words):
    """Nothing spreads them out, so they hold up the node. docs/reference/limits.md states this limit."""
    cluster = Cluster(1, shards=8)
    client, library = Client(cluster, 1), LIBRARY + "x" * 100_000
    assert client.ask("FUNCTION", "LOAD", library).startswith(b"$3")
    assert client.ask("SET", "k", "v") == OK
    sizes, persist = [], cluster.persist
    cluster.persist = lambda node: sizes.append(len(cluster.writes[node].data)) or persist(node)
    assert not client.ask(*words, *[library + "y"] * (len(words) > 1)).startswith(b"-")
    assert max(sizes) > 7 * 100_000


def test_a_node_hangs_if_the_libraries_of_its_shards_exceed_the_free_space(monkeypatch):
    """docs/explanation/storage-and-damage.md states this limit."""
    monkeypatch.setattr(limits, "LOG_SEGMENT_BYTES", 1 << 20)
    monkeypatch.setattr(limits, "DISK_RESERVE_BYTES", 1 << 18)
    cluster = Cluster(1, shards=16)
    client, disk = Client(cluster, 1), cluster.nodes[1].disk
    assert client.ask("FUNCTION", "LOAD", LIBRARY + "x" * 500_000).startswith(b"$3")
    assert client.ask("SET", "k", "v") == OK
    disk.compaction.want_flush()
    assert settled(cluster)
    cluster.disks[1].free_bytes = lambda: 5_000_000
    cluster.pass_ms(50)
    assert disk.is_ample
    assert client.ask("FLUSHALL") == OK
    cluster.pass_s(15)
    ticket = client.send("GET", "k")
    cluster.pass_s(6)
    assert client.replies[ticket].startswith(b"-CLUSTERDOWN")
    del cluster.disks[1].free_bytes
    cluster.pass_s(5)
    assert client.ask("DBSIZE") == b":0\r\n"


def test_keys_stay_locked_if_their_deletions_do_not_fit_together():
    """docs/explanation/storage-and-damage.md states this limit."""
    cluster = Cluster(1, shards=16)
    cluster.pass_ms(500)
    client, keys = Client(cluster, 1), [f"{number:0100}" for number in range(680)]
    assert client.ask("MSET", *[word for key in keys for word in (key, "v")]) == OK
    assert client.ask("SET", "big", "v" * 50_000) == OK
    assert settled(cluster)
    fill(cluster)
    while client.ask("EXPIRE", "big", "1000") == b":1\r\n":
        cluster.pass_ms(10)
    assert client.ask("DEL", *keys) == b":680\r\n"
    ticket = client.send("DBSIZE")
    cluster.pass_s(6)
    assert client.replies[ticket].startswith(b"-BUSY an unfinished transaction")
    cluster.disks[1].full(False)
    cluster.pass_s(3)
    assert client.ask("DBSIZE") == b":1\r\n"
