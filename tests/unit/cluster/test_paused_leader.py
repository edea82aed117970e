"""A pause of the record's leader does not count towards `dead_after_s`."""

import pytest

from quoit.base.slots import META_SHARD
from tests.unit.cluster.site import Site

pytestmark = pytest.mark.slow


@pytest.fixture
def outage():
    """(site, node): the node has been unreachable for about 10 of its 20 seconds."""
    site = Site(founders=(1, 2, 3, 4), shards=4)
    site.settings(dead_after_s=20)
    site.wait(1)
    node = next(id for id, one in site.cluster.nodes.items() if META_SHARD not in one.replicas)
    site.cluster.stop(node)
    site.wait(14)
    return site, node


def test_a_leader_that_wakes_up_does_not_declare_a_node_dead_that_has_returned(outage):
    site, node = outage
    cluster, before = site.cluster, site.state.node(node)
    leader = cluster.leader(META_SHARD)
    paused = cluster.members.pop(leader)
    del cluster.nodes[leader]
    cluster.start(node)
    site.wait(15)
    cluster.members[leader], cluster.nodes[leader] = paused, paused.node
    paused.long_work.was_away(15_000_000, cluster.clock.us, frozen=True)
    site.tick()
    cluster.connect(leader, node)
    site.wait(3)
    assert site.state.node(node) == before


def test_a_node_has_the_rest_of_its_time_after_a_pause_of_all_others(outage):
    site, node = outage
    site.cluster.clock.us += 60_000_000
    site.wait(5)
    assert site.state.node(node).state == "live"
    site.until(lambda: site.state.node(node).state == "dead", 10)
