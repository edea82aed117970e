"""A node with `auto_join` asks the first listed node that passes /readyz, at each of its starts."""

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.changes import Join
from quoit.cluster.state import NodeRecord
from quoit.gateways.admin.health import readiness
from tests.unit.cluster.site import Site


@pytest.mark.slow
@pytest.mark.parametrize("hears", [False, True])
def test_a_node_that_cannot_send_to_the_records_leader_is_not_ready(hears):
    site = Site(shards=1)
    cluster = site.cluster
    site.wait(3)
    leader = cluster.leader(META_SHARD)
    mute, other = cluster.followers(META_SHARD)
    site.operate("leader", 0, other)
    if hears:
        cluster.cut.add((mute, leader))
        cluster.nodes[mute].on_peer(leader, False)
    else:
        cluster.disconnect(mute, leader)
    join = Join(NodeRecord(id=4, name="n4", peer_port=4))
    cluster.members[mute].cluster.propose(join, lambda outcome: None)
    site.wait(7)
    if site.state.node(4) is not None or cluster.leader() != other:
        pytest.fail("the node was expected to reach only the leader of the data")
    assert not all(readiness(cluster.members[mute].status(), False).values())
