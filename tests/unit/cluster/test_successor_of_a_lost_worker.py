"""A worker that has lost its directory joins as a new node, and the operator then brings the old directory
back (docs/how-to/change-a-cluster.md#use-more-cores)."""

import pytest

from quoit.base.slots import META_SHARD
from tests.known_limits import beyond
from tests.unit.cluster.site import Site


@pytest.mark.slow
@pytest.mark.parametrize(
    "decommissions", [True, beyond("the new directory has the only copy of a shard", False)]
)
def test_every_shard_has_a_leader_when_the_old_directory_is_back(decommissions):
    site = Site(size=3, founders=(1, 2), replication_factor=1)
    cluster = site.cluster
    lost = next(node for node in (1, 2) if node not in site.members_of(META_SHARD))
    site.wait(2)
    cluster.stop(lost)
    site.join(3)
    site.until(lambda: cluster.nodes[3].serving and not site.state.running())
    if decommissions:
        site.insist("decommission", "n3")
        site.until(lambda: 3 not in cluster.nodes)
    else:
        cluster.stop(3)
    cluster.start(lost)
    site.wait(3)
    served = {shard for node in cluster.nodes.values() for shard in node.serving}
    assert served == {META_SHARD, *(shard.id for shard in site.state.shards)}
