"""An operator removes a node on which an operation would count. The node runs on until it hears of that."""

import pytest

from quoit.base.errors import BadRequest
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


def _with_returned_voter():
    """Node 4 votes in shard 0, together with its leader 3 and the record's leader 1. The record calls node 4
    dead, because it has no link to node 1."""
    site = Site(4, founders=(1, 2, 3, 4), shards=4)
    cluster = site.cluster
    site.settings(rebalance=False, dead_after_s=3)
    cluster.stop(4)
    site.until(lambda: site.state.node(4).state == "dead")
    cluster.start(4)
    cluster.disconnect(4, 1)
    site.wait(2)
    assert (cluster.leader(META_SHARD), cluster.leader(0)) == (1, 3)
    assert set(site.members_of(0)) == {1, 3, 4}
    return site, cluster.members[3].membership, Request(kind="remove-replica", shard=0, node=1)


def test_no_replica_is_removed_if_the_quorum_would_need_a_removed_node():
    site, membership, removal = _with_returned_voter()
    site.command("remove", "n4", 1)
    site.until(lambda: 4 in membership.cluster.peers.gone)
    assert 4 in membership.links.connected
    with pytest.raises(BadRequest, match="it would lose the quorum"):
        membership.begin(removal)


def test_a_removal_that_began_earlier_does_not_count_on_a_removed_node():
    site, membership, removal = _with_returned_voter()
    site.cluster.slow.add((4, 3))
    operation = membership.begin(removal)
    site.command("remove", "n4", 1)
    site.until(lambda: 4 in membership.cluster.peers.gone)
    site.cluster.release()
    site.wait(1)
    assert operation.state == "running"
    assert set(site.members_of(0)) == {1, 3, 4}
