"""Only the client's node knows that a popped element has to go back (what-acknowledged-means.md)."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.blocking.test_late_returns import abandon, length, wait
from tests.unit.node.harness import Cluster


@pytest.mark.slow
@pytest.mark.parametrize("counts", [False, True])
@pytest.mark.parametrize("dies", [False, beyond("a node keeps its returns in memory", True)])
def test_a_job_goes_back_although_its_node_dies(dies, counts):
    cluster = Cluster()
    node = cluster.follower()
    abandon(cluster, node, counts=counts)
    if dies:
        cluster.power_off(node)
        cluster.start(node)
    cluster.release()
    wait(cluster, 6)
    assert length(cluster) == 1
