"""A node that cannot hear the record's leader keeps the old value of `lead_zones`."""

import pytest

from quoit.base.slots import META_SHARD
from tests.known_limits import beyond
from tests.unit.cluster.test_observers import sealed_site

pytestmark = pytest.mark.slow

OLD_VALUE = "a node with the old value of lead_zones hands the shard back to the old zones"


@pytest.mark.parametrize("is_cut", [False, beyond(OLD_VALUE, True)])
def test_a_shard_changes_its_leader_only_once_for_new_lead_zones(is_cut):
    site = sealed_site(shards=1)
    cluster = site.cluster
    site.wait(2)
    keeper = cluster.leader(META_SHARD)
    old, new = cluster.followers(META_SHARD)
    site.settings(lead_zones=f"n{keeper},n{old}")
    site.wait(4)
    site.operate("leader", 0, old)
    if is_cut:
        cluster.cut.add((keeper, new))
        cluster.nodes[keeper].on_peer(new, False)
    core = cluster.nodes[old].replicas[0].core
    term = core.term
    site.settings(lead_zones=f"n{new}")
    site.wait(10)
    assert core.term == term + 1
    assert cluster.leader() == new
