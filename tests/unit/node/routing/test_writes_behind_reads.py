"""In an outage, some reads of a pipeline wait one after the other (docs/reference/limits.md)."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.harness import Client
from tests.unit.node.routing.test_parking import without_shard_2

__all__ = ["without_shard_2"]

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("read", ["KEYS *", beyond("each SCAN waits anew for a leader", "SCAN 0")])
def test_a_write_behind_reads_does_not_undo_a_much_newer_one(without_shard_2, read):
    cluster, keys = without_shard_2
    client, other = Client(cluster, 1), Client(cluster, 1)
    for _ in range(6):
        client.send(*read.split())
    client.ask("SET", keys[0], "old")
    cluster.pass_s(2)
    assert other.ask("SET", keys[0], "new") == b"+OK\r\n"
    cluster.pass_s(2)
    assert other.ask("GET", keys[0]) == b"$3\r\nnew\r\n"
