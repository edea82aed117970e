"""A node moves to another machine and loses its disk there. The node that its successor asks has heard of the
new address from the node itself, but its copy of the record still has the old one."""

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.state import REMOVED
from quoit.gateways.admin import nodes
from quoit.gateways.admin.trust import Trust
from quoit.node.config import PeerAddress
from tests.unit.cluster.site import Request, Site
from tests.unit.node import harness

pytestmark = pytest.mark.slow

PORT = 7401


@pytest.mark.parametrize("has_name", [False, True])
def test_the_old_number_is_removed(monkeypatch, has_name):
    moved = set()

    def address(number, name):
        host = "new" if number in moved else f"m{number}"
        return PeerAddress(number, name, host, PORT, moves=int(number in moved))

    def arrive(request, trust):
        assert member.cluster.state.node(old).host == f"m{old}"
        cluster.release()
        return nodes.asked(request, nodes.Joins)

    monkeypatch.setattr(harness, "PeerAddress", address)
    monkeypatch.setattr(nodes, "proven_join", arrive)
    monkeypatch.setattr(Trust, "is_node", lambda self, request: True)
    site = Site(3)
    cluster = site.cluster
    site.wait(2)
    leader = cluster.leader(META_SHARD)
    asked, old = cluster.followers(META_SHARD)
    member = cluster.members[asked]
    cluster.stop(old)
    site.wait(2)
    cluster.slow.add((leader, asked))
    moved.add(old)
    cluster.start(old)
    site.until(lambda: site.state.node(old).host == "new")
    cluster.stop(old)
    assert (
        member.peers.nodes[old].host == "new"
    )  # The successor finds its predecessor in this list.

    monkeypatch.setattr("tests.unit.cluster.site.TICK_US", 1_000)  # The request takes little time.
    ports = {"peer_port": PORT, "resp_port": 0, "admin_port": 0}
    body = {"host": "new", "name": f"n{old}" * has_name, "nonce": "first", "replaces": old, **ports}
    assert site._ask(nodes.NodeRoutes, "join", asked, Request(body))["id"] == 4
    assert site.state.node(old).state == REMOVED
