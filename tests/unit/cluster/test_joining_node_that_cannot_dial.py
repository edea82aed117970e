"""A new node accepts connections but cannot dial the others yet, so they get nothing but its handshake."""

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.changes import Join
from quoit.cluster.state import DEAD, JOINING, LIVE, NodeRecord
from tests.unit.cluster.site import Site

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("leaderless_s", [0, 8])
def test_it_is_not_removed_even_if_the_record_had_no_leader_when_it_came(leaderless_s):
    site = Site(4, shards=1)
    cluster = site.cluster
    site.settings(dead_after_s=20, rebalance=False)
    cluster.members[1].cluster.propose(Join(NodeRecord(id=4, name="n4")), lambda outcome: None)
    site.until(lambda: site.state.node(4))
    if leaderless_s:
        cluster.cut |= {(one, other) for one in (1, 2, 3) for other in (1, 2, 3)}
        site.until(lambda: not any(META_SHARD in one.serving for one in cluster.nodes.values()))
    cluster.start(4)
    for other in (1, 2, 3):
        cluster.cut.add((4, other))
        cluster.nodes[4].on_peer(other, False)
    site.wait(leaderless_s)
    cluster.cut = {(4, other) for other in (1, 2, 3)}
    site.until(lambda: site.state.node(4).state not in (JOINING, LIVE))
    assert site.state.node(4).state == DEAD

    for other in (1, 2, 3):
        cluster.connect(4, other)
    site.until(lambda: site.state.node(4).state == LIVE, seconds=5)
