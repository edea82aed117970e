"""An operator removes a node to which a replica is about to move. The node runs on until it hears of that."""

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.membership import Request
from tests.unit.cluster.site import Site

pytestmark = pytest.mark.slow

NEW = 3


def test_a_removed_node_gets_no_vote_from_a_move_that_began_earlier():
    site = Site(3, founders=(1, 2), shards=2, replication_factor=1)
    cluster = site.cluster
    site.settings(rebalance=False)
    site.join(NEW)
    site.wait(3)
    recorder = cluster.leader(META_SHARD)
    shard = next(one for one in (0, 1) if cluster.leader(one) != recorder)
    source = cluster.leader(shard)
    cluster.slow |= {(recorder, NEW), (source, NEW)}
    move = Request(kind="move", shard=shard, node=NEW, source=source)
    operation = cluster.members[source].membership.begin(move)
    site.command("remove", "n3", recorder)
    cluster.release((source, NEW))
    site.wait(1.5)
    cluster.release()
    assert (operation.state, operation.reason) == ("failed", "node 3 was removed from the cluster")
    site.until(lambda: NEW not in cluster.nodes)
    assert site.members_of(shard) == (source,)
    site.check_whole()
