"""Which version of a node the cluster's record has, if its peers have heard different ones."""

import pytest

from quoit.base.slots import META_SHARD
from tests.unit.cluster.site import Site

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("leads", [False, True])
def test_a_peer_that_cannot_hear_an_upgraded_node_does_not_restore_its_old_version(leads):
    site = Site(shards=1, version="1")
    site.wait(1)
    cluster = site.cluster
    upgraded, follower = cluster.followers(META_SHARD)
    deaf = cluster.leader(META_SHARD) if leads else follower
    cluster.stop(upgraded)
    cluster.settings["version"] = "2"
    cluster.start(upgraded)
    cluster.cut.add((upgraded, deaf))
    cluster.nodes[upgraded].on_peer(deaf, False)
    site.wait(5)
    before = site.state.version
    site.wait(5)
    assert site.state.version == before
    assert site.state.node(upgraded).version == "2"


def test_a_dead_node_returns_with_its_new_version():
    site = Site(shards=1, version="1")
    site.settings(dead_after_s=1)
    node = site.cluster.follower(META_SHARD)
    site.cluster.stop(node)
    site.until(lambda: site.state.node(node).state == "dead")
    site.cluster.settings["version"] = "2"
    site.cluster.start(node)
    site.until(lambda: site.state.node(node).state == "live")
    site.wait(0.4)
    assert site.state.node(node).version == "2"
