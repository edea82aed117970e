"""The change feed of a write-all cluster, whose marks fail while any voter is away."""

import pytest

from quoit.client.patience import TIMEOUT_S
from tests.unit.node.backups.test_feed import STREAM, Consumer
from tests.unit.node.harness import Cluster

pytestmark = [pytest.mark.slow, pytest.mark.only("paxos")]


@pytest.mark.parametrize("away", ["follower", "leader"])
def test_a_reader_learns_of_an_outage_before_its_client_times_out(away):
    cluster = Cluster(quorum="all", shards=3)
    cluster.pass_s(1)
    # This node can say by itself that no key has the stream's name.
    node = cluster.leader(cluster.nodes[1].commands.router.shard(0, STREAM.encode()))
    if away == "follower":
        cluster.stop(cluster.follower(next(iter(cluster.nodes[node].serving))))
    else:
        frozen = min({cluster.leader(shard) for shard in range(3)} - {node})
        cluster.slow = {link for one in cluster.nodes for link in ((one, frozen), (frozen, one))}
    consumer = Consumer(cluster, node, "+")
    consumer.send()
    assert str(consumer.take(int(TIMEOUT_S * 1000) - 500)).startswith("CLUSTERDOWN")


def test_a_reader_outlasts_one_mark_that_fails():
    cluster = Cluster(quorum="all")
    consumer = Consumer(cluster, cluster.leader(), "+")
    cluster.held = {cluster.follower()}
    consumer.send()
    cluster.pass_s(6)
    cluster.held = set()
    assert consumer.take() == [{"progress": "1"}]
