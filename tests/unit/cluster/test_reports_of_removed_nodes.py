"""A node's report names every shard that it leads, so it can be large."""

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.state import DEAD
from tests.unit.cluster.site import Site

pytestmark = pytest.mark.slow


def test_the_leader_of_the_record_forgets_the_report_of_a_removed_node():
    site = Site(4, founders=(1, 2, 3, 4))
    cluster = site.cluster
    site.settings(dead_after_s=1, split=False)
    leader = cluster.members[cluster.leader(META_SHARD)]
    (gone,) = cluster.nodes.keys() - site.members_of(META_SHARD)
    site.until(lambda: gone in leader.rebalancer.nodes)
    cluster.stop(gone)
    site.until(lambda: site.state.node(gone).state == DEAD)
    site.insist("remove", f"n{gone}")
    site.wait(12)
    assert leader.cluster.leads
    assert leader.rebalancer.nodes.keys() == cluster.nodes.keys()
