"""After the only copy of a shard has moved, its former node still has the earlier changes."""

import pytest

from quoit.cluster.membership import Request
from tests.unit.node.backups.test_feed import Consumer, write
from tests.unit.node.backups.test_old_segments import small

pytestmark = pytest.mark.slow

_LIMIT = pytest.mark.xfail(
    strict=True,
    raises=AssertionError,
    reason="a node whose copy has moved away does not look up an ID in its history",
)


@pytest.mark.parametrize("pauses", [False, pytest.param(True, marks=_LIMIT)])
def test_a_consumer_gets_the_changes_from_before_a_move(pauses):
    cluster = small(2, replication_factor=1)
    consumer, written = Consumer(cluster), write(cluster, "first")
    consumer.read_all()
    written += write(cluster, "v" * 500)
    source, target = cluster.leader(), cluster.follower()
    move = Request(kind="move", shard=0, node=target, source=source)
    cluster.members[source].membership.begin(move)
    cluster.pass_s(2)
    cluster.members[target].membership.begin(Request(kind="remove-replica", shard=0, node=source))
    cluster.pass_s(2)
    assert not cluster.nodes[source].replicas
    if pauses:
        cluster.members[1].feed.kept.clear()
    assert consumer.read_all() == written
