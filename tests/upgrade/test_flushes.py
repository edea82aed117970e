"""Flushes on several shards while nodes of two releases lead them."""

import pytest

from tests.unit.node.test_flush_on_full_disks import LIBRARY
from tests.upgrade.releases import cluster_of, next_release, released

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(("db", "reply"), [(0, b"-DISKFULL"), (1, b"+OK")])
def test_an_older_leader_on_a_full_disk_is_not_left_with_a_flush_that_it_cannot_commit(db, reply):
    """It writes its libraries again even if database 0 is empty, and votes without looking for the room."""
    old = released("f6b7f206")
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
    assert client.ask("FLUSHALL").startswith(reply)
    cluster.pass_ms(1000)
    assert not any(replica.locks.intents for replica in cluster.nodes[3].replicas.values())
