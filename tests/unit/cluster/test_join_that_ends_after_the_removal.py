"""A request to join removes its predecessor first, and may be dropped afterwards."""

import pytest

from quoit.cluster.state import DEAD, REMOVED
from quoit.gateways.admin import nodes
from quoit.gateways.admin.answers import error
from quoit.gateways.admin.audit import REFUSAL
from quoit.gateways.admin.trust import Trust
from quoit.node.config import PeerAddress
from tests.unit.cluster.site import NotYet, Request, Site
from tests.unit.node import harness

pytestmark = pytest.mark.slow


def test_the_answer_says_that_the_predecessor_was_removed(monkeypatch):
    monkeypatch.setattr(
        harness, "PeerAddress", lambda one, name: PeerAddress(one, name, name, 7401)
    )
    monkeypatch.setattr(nodes, "proven_join", lambda request, _: nodes.asked(request, nodes.Joins))
    monkeypatch.setattr(Trust, "is_node", lambda self, request: True)
    site = Site(3)
    site.cluster.stop(3)
    site.wait(3)

    async def refusal(request):
        if site.state.node(3).state == REMOVED:
            return error(503, "NOT_YET", "this node took too long; nothing was changed, try again")
        return None

    monkeypatch.setattr("tests.unit.cluster.site.TICK_US", 1_000)  # The request takes little time.
    ports = {"peer_port": 7401, "resp_port": 0, "admin_port": 0}
    request = Request({"host": "n3", "replaces": 3, **ports})
    request.get = {REFUSAL: refusal}.get
    with pytest.raises(NotYet, match="took too long; only n3 was removed, try again"):
        site._ask(nodes.NodeRoutes, "join", 1, request)
    with pytest.raises(NotYet, match="nothing was changed"):
        site._ask(nodes.NodeRoutes, "join", 1, request)


def test_the_answer_says_that_the_predecessor_was_declared_dead(monkeypatch):
    monkeypatch.setattr(
        harness, "PeerAddress", lambda one, name: PeerAddress(one, name, name, 7401)
    )
    monkeypatch.setattr(nodes, "proven_join", lambda request, _: nodes.asked(request, nodes.Joins))
    monkeypatch.setattr(Trust, "is_node", lambda self, request: True)
    site = Site(3)
    site.cluster.stop(3)
    site.wait(3)
    old = site.state.node(3)

    async def refusal(request):
        is_dead = site.cluster.members[1].cluster.state.node(3).state == DEAD
        return error(503, "NOT_YET", "too long; nothing was changed") if is_dead else None

    place = {"host": old.host, "peer_port": old.peer_port, "resp_port": 0, "admin_port": 0}
    request = Request({**place, "replaces": 3})
    request.get = {REFUSAL: refusal}.get
    with pytest.raises(NotYet, match=f"too long; only {old.name} was declared dead"):
        site._ask(nodes.NodeRoutes, "join", 1, request)
    assert site.state.node(3).state == DEAD
