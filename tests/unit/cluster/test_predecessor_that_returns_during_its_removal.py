"""A machine starts while its disk is not mounted, and asks to replace its predecessor. The asked node
declares that one dead, and then stands still. Meanwhile the machine starts again, with its disk."""

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.changes import Join
from quoit.cluster.state import DEAD, LIVE, NodeRecord
from quoit.gateways.admin import nodes, predecessor
from quoit.gateways.admin.answers import error
from quoit.gateways.admin.audit import REFUSAL
from quoit.gateways.admin.trust import Trust
from tests.unit.cluster.site import NotYet, Request, Site

pytestmark = pytest.mark.slow


def test_a_request_whose_caller_has_gone_does_not_remove_it(monkeypatch):
    site = Site(4)
    cluster = site.cluster
    site.wait(2)
    leader, asked = cluster.leader(META_SHARD), cluster.followers(META_SHARD)[0]
    site.settings(rebalance=False)
    place = {"host": "m4", "peer_port": 7401, "resp_port": 0, "admin_port": 0}
    join = Join(NodeRecord(id=4, name="n4", **place))
    cluster.members[leader].cluster.propose(join, lambda _: None)
    site.wait(0.5)
    cluster.start(4)
    site.until(lambda: site.state.node(4).state == LIVE)
    site.wait(0.2)
    cluster.stop(4)
    old = site.state.node(4)
    has_gone, agreed = [], predecessor.agreed

    async def stand_still_after(member, judge):
        await agreed(member, judge)
        if site.state.node(4).state == DEAD:
            has_gone.append(True)
            cluster.start(4)
            # After a freeze, the asked node closes its connections, and makes them again one by one.
            cluster.cut |= {(asked, 4), (4, asked)}
            cluster.nodes[asked].on_peer(4, False)
            site.until(lambda: member.cluster.state.node(4).state == LIVE)

    async def refusal(request):
        return error(503, "NOT_YET", "this node took too long") if has_gone else None

    monkeypatch.setattr(predecessor, "agreed", stand_still_after)
    monkeypatch.setattr(nodes, "proven_join", lambda request, _: nodes.asked(request, nodes.Joins))
    monkeypatch.setattr(Trust, "is_node", lambda self, request: True)
    monkeypatch.setattr("tests.unit.cluster.site.TICK_US", 1_000)  # The request takes little time.
    request = Request({**place, "host": old.host, "peer_port": old.peer_port, "replaces": 4})
    request.get = {REFUSAL: refusal}.get
    with pytest.raises(NotYet, match="took too long"):
        site._ask(nodes.NodeRoutes, "join", asked, request)
    assert site.state.node(4).state == LIVE
