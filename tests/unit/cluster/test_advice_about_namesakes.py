"""Founders can share a name. A command that a refusal suggests must act on the node that was refused."""

import re

import pytest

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
