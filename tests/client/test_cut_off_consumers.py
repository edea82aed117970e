"""A consumer of changes whose node is cut off from the shard's leader."""

import pytest

import quoit
from quoit.client.simulated import SimulatedCluster
from tests.known_limits import beyond


@pytest.mark.slow
@pytest.mark.parametrize(
    "nodes",
    [3, beyond("a node without a replica refuses a read only after its BLOCK has ended", 5)],
)
def test_a_waiting_consumer_leaves_a_node_that_is_cut_off(nodes):
    cluster = SimulatedCluster(nodes)
    changes = quoit.changes(cluster.client(), "orders:*")
    cluster.partition(1)  # In a cluster of five, this node has no replica.
    cluster.run(2)
    cluster.client(2).set("orders:1", 30)
    healed_s = cluster.now + 15
    cluster.after(15, cluster.heal)
    assert next(changes).key == b"orders:1"
    assert cluster.now < healed_s
