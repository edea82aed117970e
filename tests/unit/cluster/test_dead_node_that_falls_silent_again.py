"""A dead node returns while it cannot reach the record's leader, and then freezes with open connections."""

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.state import DEAD, LIVE
from tests.unit.cluster.site import Site

pytestmark = pytest.mark.slow


def test_the_next_leader_takes_it_in_only_when_it_is_heard_again():
    site = Site(4, founders=(1, 2, 3, 4))
    cluster = site.cluster
    site.settings(dead_after_s=1, rebalance=False)
    (away,) = cluster.nodes.keys() - site.members_of(META_SHARD)
    cluster.stop(away)
    site.until(lambda: site.state.node(away).state == DEAD)
    site.settings(dead_after_s=600)
    cluster.start(away)
    cluster.disconnect(cluster.leader(META_SHARD), away)
    site.wait(1)
    frozen = cluster.nodes.pop(away)
    site.wait(6)
    cluster.move_leader(META_SHARD)
    site.wait(2)
    assert site.state.node(away).state == DEAD

    cluster.nodes[away] = frozen
    site.until(lambda: site.state.node(away).state == LIVE, seconds=5)
