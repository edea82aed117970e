"""Limits that docs/how-to/react-to-changes.md states for clocks and outages."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.backups.test_feed import Consumer, write
from tests.unit.node.expiry.test_clock_errors import Cluster as SkewedCluster
from tests.unit.node.harness import Cluster

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("start", ["+", beyond("a change has its leader's time", "time")])
def test_a_consumer_gets_the_next_change_although_the_leaders_clock_is_behind(start):
    cluster = SkewedCluster()
    cluster.clocks[cluster.leader()].ahead_ms = -2_000
    write(cluster, "old", 1)
    cluster.pass_s(3)
    consumer = Consumer(cluster, cluster.leader(), "+")
    if start == "+":
        consumer.read()
    else:
        consumer.after = str(cluster.clock.wall_ms())
    cluster.pass_ms(100)
    assert write(cluster, "new", 1) == consumer.read_all()


def test_a_consumer_waits_without_an_error_at_a_cut_off_node_that_has_no_replica():
    cluster = Cluster(4)
    cluster.pass_ms(300)
    (outsider,) = (number for number, node in cluster.nodes.items() if not node.replicas)
    others = sorted(set(cluster.nodes) - {outsider})
    consumer = Consumer(cluster, outsider, "+")
    consumer.read()
    consumer.send("BLOCK", "0")
    cluster.pass_ms(300)
    for other in others:
        cluster.disconnect(outsider, other)
    changes = write(cluster, "v", 1)
    cluster.pass_s(20)
    assert not consumer.client.replies
    for other in others:
        cluster.connect(outsider, other)
    consumer.take()
    assert consumer.seen == changes
