"""A node's directory has moved to another machine. The old machine starts with an empty one and `auto_join`,
so it asks to replace the node that had its address."""

from unittest.mock import AsyncMock

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.state import LIVE, REMOVED
from quoit.gateways.admin import nodes
from quoit.gateways.admin.trust import Trust
from quoit.node.config import PeerAddress
from tests.unit.cluster.site import Request, Site
from tests.unit.node import harness

pytestmark = pytest.mark.slow

PORT = 7401


@pytest.mark.parametrize("has_moved", [False, True])
def test_a_node_is_replaced_only_if_the_newest_record_has_it_at_that_address(
    monkeypatch, has_moved
):
    """The asked node has not heard of the move yet, and has no connection to the new machine."""
    moved = set()

    def address(number, name):
        host = "new" if number in moved else f"m{number}"
        return PeerAddress(number, name, host, PORT, moves=int(number in moved))

    def arrive(request, trust):
        cluster.release()
        return nodes.asked(request, nodes.Joins)

    monkeypatch.setattr(harness, "PeerAddress", address)
    monkeypatch.setattr(nodes, "proven_join", arrive)
    # The copy stays old, as if the node had moved only after it was brought up to date.
    monkeypatch.setattr(nodes, "catch_up", AsyncMock())
    monkeypatch.setattr(Trust, "is_node", lambda self, request: True)
    site = Site(3)
    cluster = site.cluster
    site.wait(2)
    leader = cluster.leader(META_SHARD)
    asked, old = cluster.followers(META_SHARD)
    cluster.stop(old)
    site.wait(2)
    if has_moved:
        cluster.slow.add((leader, asked))
        moved.add(old)
        cluster.start(old)
        cluster.disconnect(asked, old)
        site.until(lambda: site.state.node(old).host == "new")

    monkeypatch.setattr("tests.unit.cluster.site.TICK_US", 1_000)  # The request takes little time.
    ports = {"peer_port": PORT, "resp_port": 0, "admin_port": 0}
    body = {"host": f"m{old}", "nonce": "first", "replaces": old, **ports}
    assert site._ask(nodes.NodeRoutes, "join", asked, Request(body))["id"] == 4
    assert site.state.node(old).state == (LIVE if has_moved else REMOVED)
