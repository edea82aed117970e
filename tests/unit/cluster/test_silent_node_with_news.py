"""A node that is joining, or is dead and has another version, meets some nodes and then freezes with open
connections. A report about it would make it live, so replicas would be planned for it."""

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.changes import Join
from quoit.cluster.state import DEAD, JOINING, LIVE, NodeRecord
from tests.unit.cluster.site import Site

pytestmark = pytest.mark.slow


def with_dead_node():
    """A cluster, and its dead node, which will start with another version."""
    site = Site(4, founders=(1, 2, 3, 4))
    cluster = site.cluster
    site.settings(dead_after_s=1, rebalance=False)
    (away,) = cluster.nodes.keys() - site.members_of(META_SHARD)
    cluster.stop(away)
    site.until(lambda: site.state.node(away).state == DEAD)
    site.settings(dead_after_s=600)
    cluster.settings["version"] = "99.0"
    return site, away


def freeze(site, number):
    """Let the node run for a second, and suspend it for six."""
    site.wait(1)
    frozen = site.cluster.nodes.pop(number)
    site.wait(6)
    return frozen


def test_an_upgraded_dead_node_is_taken_in_only_when_it_is_heard_again():
    site, away = with_dead_node()
    cluster = site.cluster
    leader = cluster.leader(META_SHARD)
    # Only one node meets it, and that node has no connection to the others meanwhile.
    witness, third = [one for one in cluster.nodes if one != leader]
    cluster.disconnect(witness, leader)
    cluster.disconnect(witness, third)
    site.wait(6)
    cluster.start(away)
    cluster.disconnect(away, leader)
    cluster.disconnect(away, third)
    frozen = freeze(site, away)
    site.wait(6)  # The last report from the time before the freeze waits for a leader, and fails.
    assert site.state.node(away).state == DEAD
    cluster.connect(witness, leader)
    cluster.connect(witness, third)
    site.wait(4)
    assert site.state.node(away).state == DEAD

    cluster.nodes[away] = frozen
    site.until(lambda: site.state.node(away).state == LIVE, seconds=5)
    assert site.state.node(away).version == "99.0"


def test_a_joining_node_is_taken_in_only_when_it_is_heard_again():
    site = Site(4, shards=1)
    cluster = site.cluster
    cluster.members[1].cluster.propose(Join(NodeRecord(id=4, name="n4")), lambda outcome: None)
    site.until(lambda: site.state.node(4))
    cluster.start(4)
    cluster.disconnect(cluster.leader(META_SHARD), 4)
    frozen = freeze(site, 4)
    assert site.state.node(4).state == JOINING
    cluster.move_leader(META_SHARD)
    site.wait(2)
    assert site.state.node(4).state == JOINING

    cluster.nodes[4] = frozen
    site.until(lambda: site.state.node(4).state == LIVE, seconds=5)
