"""A hash's field expires while a read of two shards waits for the other shard."""

import pytest

from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_merging import lead


@pytest.mark.slow
@pytest.mark.xfail(strict=True, reason="a hash keeps its version until the field is removed")
def test_a_read_does_not_show_an_expired_field_beside_a_later_write():
    cluster = Cluster(shards=2)
    router = cluster.nodes[1].commands.router
    lead(cluster, router.shard(0, b"a"), 1)
    lead(cluster, router.shard(0, b"b"), 2)
    reader, writer = Client(cluster, 1), Client(cluster, 3)
    writer.transact("HSET a f 1 g 2", "HPEXPIRE a 5 FIELDS 1 f")
    cluster.slow = {(1, 2)}
    ticket = reader.send_exec("HEXISTS a f", "EXISTS b")
    cluster.run()
    cluster.clock.us += 8_000
    assert writer.transact("HEXISTS a f", "EXISTS b") == b"*2\r\n:0\r\n:0\r\n"
    writer.ask("SET", "b", "later")
    cluster.release()
    cluster.run()
    assert reader.replies[ticket] != b"*2\r\n:1\r\n:1\r\n"
