"""A follower has found a node dead, which then returns for all others."""

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.membership import Request
from quoit.cluster.state import LIVE
from tests.known_limits import beyond
from tests.unit.cluster.site import Site

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("longer_s", [0, beyond("nobody asks helpers about a dead peer", 9)])
def test_a_new_leader_does_not_declare_a_node_dead_that_the_others_reach(longer_s):
    site = Site(5, founders=(1, 2, 3, 4, 5))
    cluster = site.cluster
    site.settings(dead_after_s=20, split=False)
    leader = cluster.leader(META_SHARD)
    judge, other = {1, 2, 3} - {leader}
    cluster.stop(5)
    site.wait(15)
    for node in (other, leader):  # Their times begin anew, so the record does not call it dead.
        cluster.records[node] = cluster.members[node].cluster.state
        cluster.stop(node)
        cluster.start(node)
        site.wait(0.3)
    site.wait(2)
    lead(site, leader)
    site.wait(longer_s)
    unconnected = cluster.nodes.pop(judge)
    cluster.start(5)
    cluster.nodes[judge] = unconnected
    cluster.cut |= {(judge, 5), (5, judge)}
    site.wait(10)
    lead(site, judge)
    site.wait(3)
    assert site.state.node(5).state == LIVE


def lead(site, node):
    cluster = site.cluster
    site.until(lambda: any(META_SHARD in one.serving for one in cluster.nodes.values()))
    if (leader := cluster.leader(META_SHARD)) != node:
        cluster.members[leader].membership.begin(
            Request(kind="leader", shard=META_SHARD, node=node)
        )
        site.until(lambda: META_SHARD in cluster.nodes[node].serving)
