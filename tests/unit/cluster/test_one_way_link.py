"""A node reaches a shard's leader, but the leader has lost its own connection to that node."""

import pytest

from tests.unit.cluster.site import Site
from tests.unit.node.harness import Client


@pytest.mark.parametrize(
    ("has_replica", "error", "left"), [(True, b"-CLUSTERDOWN", 3), (False, b"-UNKNOWN", 1)]
)
def test_only_a_node_without_a_replica_goes_on_losing_what_it_pops(
    has_replica: bool, error: bytes, left: int
) -> None:
    """docs/explanation/what-acknowledged-means.md states this limit."""
    site = Site(shards=1)
    site.settings(rebalance=False)
    site.join(4)
    site.wait(2)
    cluster = site.cluster
    leader = Client(cluster, cluster.leader())
    client = Client(cluster, cluster.follower() if has_replica else 4)
    leader.ask("RPUSH", "jobs", *"abc")
    cluster.cut.add((leader.number, client.number))
    leader.node.on_peer(client.number, False)
    cluster.pass_s(10)

    for _ in range(2):
        ticket = client.send("LPOP", "jobs")
        cluster.pass_s(6)
        assert client.replies[ticket].startswith(error)
    cluster.connect(leader.number, client.number)
    cluster.pass_s(2)
    assert leader.ask("LLEN", "jobs") == b":%d\r\n" % left
