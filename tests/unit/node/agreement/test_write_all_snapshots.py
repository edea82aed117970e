"""What a write-all replica reads by itself when it has just installed a snapshot."""

import pytest

from tests.unit.node.damage.test_lost_engine import SHORT, lose_engine
from tests.unit.node.harness import Client, Cluster

pytestmark = [pytest.mark.slow, pytest.mark.only("paxos")]


def test_a_read_that_waited_for_a_snapshot_finds_a_key_that_was_split_off():
    """The node led both halves. Their next leaders cannot serve yet, so they announce themselves late."""
    cluster = Cluster(quorum="all", **SHORT)
    node = cluster.leader()
    client = Client(cluster, node)
    client.ask("SET", "a", "1")
    cluster.members[node].splitting.begin(0, 8192, 1, 0)
    cluster.pass_ms(500)
    for _ in range(40):
        client.ask("SET", "b", "v" * 50)
    cluster.pass_ms(100)
    assert cluster.nodes[node].shards.router.shard(0, b"a") == 1
    assert cluster.leader(1) == node

    lose_engine(cluster, node)
    client = Client(cluster, node)
    ticket = client.send("GET", "a")
    cluster.pass_s(2)
    assert client.replies[ticket] == b"$1\r\n1\r\n"
