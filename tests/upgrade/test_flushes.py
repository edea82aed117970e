"""Flushes on several shards while nodes of two releases lead them."""

import pytest

from quoit.data.keys import is_library
from tests.unit.node.disk.test_flush_on_full_disks import LIBRARY
from tests.upgrade.releases import cluster_of, next_release, released

pytestmark = pytest.mark.slow


def full_cluster(commit, db):
    """Three full disks with a large library, and a client. Nodes 2 and 3 run the older release."""
    old = released(commit)
    new = next_release(old.protocol)
    cluster = cluster_of({1: new, 2: old, 3: old}, way_back_us=1 << 50, shards=3)
    client = cluster.client(1)
    client.session.db = db
    assert client.ask("FUNCTION", "LOAD", LIBRARY + "x" * 200_000) == b"$3\r\none\r\n"
    client.ask("SET", "a", "v" * 50_000)
    cluster.pass_ms(300)
    for disk in cluster.disks.values():
        disk.full()
    cluster.pass_ms(2000)
    while client.ask("EXPIRE", "a", "1000") == b":1\r\n":
        cluster.pass_ms(10)
    cluster.pass_ms(2000)
    for shard in range(3):
        cluster.lead(shard + 1, shard)
    return cluster, client


def is_locked(cluster):
    return any(replica.locks.intents for replica in cluster.nodes[3].replicas.values())


@pytest.mark.parametrize(
    ("commit", "db", "reply"), [("44daf5b1", 0, b"-DISKFULL"), ("f6b7f206", 1, b"+OK")]
)
def test_an_older_leader_on_a_full_disk_is_not_left_with_a_flush_that_it_cannot_commit(
    commit, db, reply
):
    """It writes its libraries again whenever it is told to flush database 0."""
    cluster, client = full_cluster(commit, db)
    assert client.ask("FLUSHALL").startswith(reply)
    cluster.pass_ms(1000)
    assert not is_locked(cluster)


def test_a_leader_that_votes_without_room_for_its_libraries_is_locked_until_a_newer_one_leads():
    """docs/explanation/storage-and-damage.md states this limit."""
    cluster, client = full_cluster("f6b7f206", 0)
    assert client.ask("FLUSHALL") == b"+OK\r\n"
    cluster.pass_ms(1000)
    assert is_locked(cluster)
    for shard in range(3):
        cluster.lead(1, shard)
    cluster.pass_ms(3000)
    assert not is_locked(cluster)


@pytest.mark.parametrize("commit", ["f19666d", "f6b7f206", "44daf5b1"])
@pytest.mark.parametrize(("first", "second"), [(1, 2), (2, 1)])
def test_followers_of_another_release_keep_their_libraries(commit, first, second):
    old = released(commit)
    new = next_release(old.protocol)
    cluster = cluster_of({1: new, 2: old, 3: old}, way_back_us=1 << 50, shards=3)
    client = cluster.client(1)
    assert client.ask("FUNCTION", "LOAD", LIBRARY) == b"$3\r\none\r\n"
    for key in "abc":
        assert client.ask("SADD", key, *map(str, range(2000))) == b":2000\r\n"
    for shard in range(3):
        cluster.lead(first, shard)
    assert client.ask("FLUSHALL") == b"+OK\r\n"
    cluster.pass_ms(300)
    for shard in range(3):
        cluster.lead(second, shard)
    assert client.ask("DBSIZE") == b":0\r\n"
    assert {client.ask("FCALL", "one", "1", key) for key in "abc"} == {b":1\r\n"}
    assert all(is_library(address) for address, _ in cluster.engines[second].scan(b"s\0", b"s\1"))
