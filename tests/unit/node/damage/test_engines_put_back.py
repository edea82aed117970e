"""All nodes set their engines aside, and an operator follows docs/explanation/storage-and-damage.md."""

import pytest

from quoit.cluster.changes import BeginSplit
from tests.unit.node.damage.test_lost_engine import lose_engine
from tests.unit.node.damage.test_wrong_record import Remembering
from tests.unit.node.harness import Client

LOWER, UPPER = "b", "a"


def restart(cluster, engines):
    """Restart nodes with these engines. Returns the shards of data that have leaders then."""
    for number in engines:
        cluster.stop(number)
    cluster.engines |= engines
    for number in engines:
        cluster.start(number)
    cluster.pass_s(3)
    return {shard for node in cluster.nodes.values() for shard in node.serving} & {0, 1, 2}


@pytest.mark.slow
def test_a_shard_that_has_gone_on_needs_one_of_the_rebuilt_engines():
    cluster = Remembering(3, shards=2)
    cluster.pass_s(1)
    assert Client(cluster, 1).ask("MSET", LOWER, "old", UPPER, "old") == b"+OK\r\n"
    cluster.members[1].cluster.propose(BeginSplit(0, 4096), lambda outcome: None)
    cluster.pass_s(2)
    cluster.records = dict.fromkeys(cluster.nodes, cluster.members[1].cluster.state)
    aside = dict(cluster.engines)
    for number in aside:
        lose_engine(cluster, number)
    cluster.pass_s(3)
    assert Client(cluster, 1).ask("SET", UPPER, "new") == b"+OK\r\n"
    cluster.pass_s(1)
    for node in cluster.nodes.values():
        node.disk.compaction.want_flush()
        cluster.run()
        node.disk.forget_entries(node.replicas, node.disk.log.last_indexes(), waits=False)
    cluster.run()
    rebuilt = cluster.engines[2]
    assert restart(cluster, aside) == {0, 2}
    assert restart(cluster, {2: rebuilt}) == {0, 1, 2}
    assert Client(cluster, 1).ask("GET", LOWER) == b"$3\r\nold\r\n"
    assert Client(cluster, 1).ask("GET", UPPER) == b"$3\r\nnew\r\n"
