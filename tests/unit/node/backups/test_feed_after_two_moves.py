"""A consumer pauses while the only copy of a shard moves from node to node."""

import pytest

from quoit.cluster.membership import Request
from tests.unit.node.backups.test_feed import Consumer, write
from tests.unit.node.backups.test_old_segments import small

pytestmark = pytest.mark.slow


def move(cluster, target):
    source = cluster.leader()
    for node, request in (
        (source, Request(kind="move", shard=0, node=target, source=source)),
        (target, Request(kind="remove-replica", shard=0, node=source)),
    ):
        cluster.members[node].membership.begin(request)
        cluster.pass_s(2)
    assert not cluster.nodes[source].replicas


@pytest.mark.parametrize(("moves", "is_quiet"), [(1, True), (2, False), (2, True)])
def test_a_consumer_goes_on_after_moves(moves, is_quiet):
    """`is_quiet`: the shard has no change between the consumer's ID and the first move."""
    cluster = small(replication_factor=1)
    write(cluster, "first")
    consumer, written = Consumer(cluster, after="+"), []
    consumer.read()
    if not is_quiet:
        written += write(cluster, "before the moves")
    for target in cluster.followers()[:moves]:
        move(cluster, target)
        written += write(cluster, f"on node {target}")
    assert consumer.read_all() == written


@pytest.mark.parametrize("count", [2, 1])
def test_the_id_of_an_early_change_after_a_move_outlasts_the_next_move(count):
    cluster = small(replication_factor=1)
    second, third = cluster.followers()
    consumer, written = Consumer(cluster), write(cluster, "first")
    consumer.read_all()
    move(cluster, second)
    written += write(cluster, "early", count=count)
    consumer.read_all()
    written += write(cluster, "last")
    move(cluster, third)
    cluster.members[1].feed.kept.clear()
    assert consumer.read_all() == written
