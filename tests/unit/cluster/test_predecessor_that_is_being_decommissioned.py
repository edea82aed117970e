"""A machine starts without its disk while its node is being decommissioned, and asks to replace that node.
The request is dropped, and the machine starts again with its disk."""

import pytest

from quoit.cluster.state import DEAD, DECOMMISSIONING, LIVE, REMOVED
from quoit.gateways.admin import nodes
from quoit.gateways.admin.answers import error
from quoit.gateways.admin.audit import REFUSAL
from quoit.gateways.admin.trust import Trust
from quoit.node.config import PeerAddress
from tests.known_limits import beyond
from tests.unit.cluster.site import NotYet, Request, Site
from tests.unit.node import harness

pytestmark = pytest.mark.slow

TWO_STEPS = "a join declares its predecessor dead before it removes it, which ends a decommission"


@pytest.mark.parametrize("dropped_in", [DECOMMISSIONING, beyond(TWO_STEPS, DEAD)])
def test_a_dropped_join_does_not_end_the_decommission(dropped_in, monkeypatch):
    monkeypatch.setattr(
        harness, "PeerAddress", lambda one, name: PeerAddress(one, name, name, 7401)
    )
    monkeypatch.setattr(nodes, "proven_join", lambda request, _: nodes.asked(request, nodes.Joins))
    monkeypatch.setattr(Trust, "is_node", lambda self, request: True)
    site = Site(3)
    site.cluster.stop(3)
    site.wait(3)
    site.settings(rebalance=False, replication_factor=2)

    async def refusal(request):
        has_gone = site.state.node(3).state == dropped_in
        return error(503, "NOT_YET", "this node took too long") if has_gone else None

    ports = {"peer_port": 7401, "resp_port": 0, "admin_port": 0}
    request = Request({"host": "n3", "replaces": 3, **ports})
    request.get = {REFUSAL: refusal}.get
    with monkeypatch.context() as quickly:
        quickly.setattr("tests.unit.cluster.site.TICK_US", 1_000)  # No replica moves meanwhile.
        site.command("decommission", "n3")
        with pytest.raises(NotYet, match="took too long"):
            site._ask(nodes.NodeRoutes, "join", 1, request)
    site.cluster.start(3)
    site.until(lambda: site.state.node(3).state in (LIVE, REMOVED))
    assert site.state.node(3).state == REMOVED
    site.check_whole()
