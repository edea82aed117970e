"""A dead node returns while it cannot reach the record's leader, and then freezes with open connections."""

import msgspec
import pytest

from quoit.base.slots import META_SHARD
from quoit.cli.health import state_of
from quoit.cluster.changes import SetState
from quoit.cluster.membership import Request
from quoit.cluster.state import DEAD, DRAINING, LIVE
from tests.unit.cluster.site import Site

pytestmark = pytest.mark.slow


def with_frozen_node():
    """The cluster, the number of its dead node, and that node's suspended process."""
    site = Site(4, founders=(1, 2, 3, 4), shards=4)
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
    return site, away, frozen


def test_the_next_leader_takes_it_in_only_when_it_is_heard_again():
    site, away, frozen = with_frozen_node()
    cluster = site.cluster
    cluster.move_leader(META_SHARD)
    site.wait(2)
    assert site.state.node(away).state == DEAD

    cluster.nodes[away] = frozen
    site.until(lambda: site.state.node(away).state == LIVE, seconds=5)


def test_a_request_to_give_it_a_replica_ends():
    """No plan is made while an operation runs, so lost replicas would not be rebuilt."""
    site, away, _ = with_frozen_node()
    cluster = site.cluster
    shard = next(one.id for one in site.state.shards if away not in site.members_of(one.id))
    # The operation runs on a node that has met the dead one, and that keeps the leadership.
    first = cluster.leader(META_SHARD)
    cluster.members[first].cluster.propose(SetState(first, DRAINING), lambda outcome: None)
    site.wait(5)
    membership = cluster.members[cluster.leader(shard)].membership
    operation = membership.begin(Request(kind="add-replica", shard=shard, node=away))
    site.wait(35)
    assert (operation.state, operation.reason) == ("failed", f"node {away} does not answer")


def test_no_node_shows_it_as_returned():
    site, away, _ = with_frozen_node()
    for number in site.cluster.nodes:
        status = msgspec.to_builtins(site.cluster.members[number].status())
        assert [state_of(peer) for peer in status["peers"] if peer["id"] == away] == ["✕ dead"]
