"""Founders can share a name. A command that a refusal suggests must act on the node that was refused."""

import re

import pytest

from quoit.cli import status
from quoit.node.config import PeerAddress
from tests.unit.cluster.site import Refused, Site
from tests.unit.node import harness

pytestmark = pytest.mark.slow


@pytest.fixture
def site(monkeypatch):
    """Nodes 3 and 4 are both called db."""
    monkeypatch.setattr(
        harness, "PeerAddress", lambda id, name: PeerAddress(id, "db" if id in (3, 4) else name)
    )
    site = Site(5, founders=(1, 2, 3, 4, 5), shards=5, snapshot_bytes_per_s=1)
    site.wait(1)
    return site


def follow_advice(site, action, node):
    """The id of the node that changes if the operator does what the refusal of this command says."""
    with pytest.raises(Refused) as refusal:
        site.command(action, node)
    return site.command(*re.search(r"quoit node (\w+) (\w+)", str(refusal.value)).groups())["id"]


def test_the_advice_to_stop_a_decommission_names_the_node_that_is_leaving(site):
    site.command("decommission", "3")
    assert follow_advice(site, "drain", "3") == 3


def test_the_advice_to_decommission_first_names_the_node_that_should_be_removed(site):
    assert follow_advice(site, "remove", "3") == 3


@pytest.mark.parametrize(("state", "command"), [("dead", "remove"), ("live", "decommission")])
def test_the_status_suggests_the_number_of_a_silent_namesake(state, command):
    peers = [
        {"id": number, "name": "db", "host": f"h{number}", "peer_port": 1, "state": state}
        | {"connected": False}
        for number in (3, 4)
    ]
    shown = {"node_id": 1, "consensus": "raft/majority", "peers": peers, "shards": []}
    assert f"`quoit node {command} 4`" in status._advice_about(peers[1], shown)
    if state == "live":
        assert "`quoit node info 4`" in status._advice_about(peers[1], shown, with_steps=False)
    drained = [peers[0], peers[1] | {"state": "draining"}]
    assert "`quoit node recommission 4`" in status._drained(drained)[0]
