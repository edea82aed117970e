"""The receipts of a shard can still change after it has given its slots away."""

from quoit.base import limits
from quoit.node.numbering import Claim, Counted
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.test_backup_merges import give, take


def increment(cluster, number, *, again):
    client = Client(cluster, 1)
    client.session.numbering = Counted(Claim(b"%08d" % number, 1, again=again), 1)
    return client.ask("INCR", "a")


def test_a_merge_ends_although_dropped_replies_have_made_the_shard_too_large(monkeypatch):
    monkeypatch.setattr(limits, "BATCH_BYTES_MAX", 2_000)
    cluster = Cluster(1, shards=2)
    for number in range(20):
        increment(cluster, number, again=0)
    give(cluster, 1, 0)
    assert cluster.nodes[1].replicas[1].drop_replies(0, cluster.clock.now_us())
    cluster.run()
    take(cluster, 0)
    assert increment(cluster, 0, again=1).startswith(b"-UNKNOWN this was applied")
    assert Client(cluster, 1).ask("GET", "a") == b"$2\r\n20\r\n"
