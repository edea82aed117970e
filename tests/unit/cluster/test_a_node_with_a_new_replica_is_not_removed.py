"""An empty node gets a replica by hand, and the shard's quorum needs it. At the same time, somebody asks to
remove that node."""

from contextlib import suppress

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.state import LIVE
from tests.known_limits import beyond
from tests.unit.cluster.site import Refused, Site

pytestmark = pytest.mark.slow

NEW = 3


@pytest.mark.parametrize(
    "is_late", [False, beyond("the check for replicas uses announcements that may be late", True)]
)
def test_a_voter_stays_if_the_asked_node_has_not_heard_of_it_yet(is_late):
    site = Site(3, founders=(1, 2), shards=2, replication_factor=1)
    cluster = site.cluster
    site.settings(rebalance=False)
    site.join(NEW)
    site.wait(3)
    asked = cluster.leader(META_SHARD)
    shard = next(one for one in (0, 1) if cluster.leader(one) != asked)
    source = cluster.leader(shard)
    if is_late:
        cluster.slow.add((source, asked))
    site.operate("add-replica", shard, NEW)
    with suppress(Refused):
        site.command("remove", "n3", asked)
    cluster.release()
    site.wait(3)
    assert any(shard in node.serving for node in cluster.nodes.values())
    assert site.state.node(NEW).state == LIVE
