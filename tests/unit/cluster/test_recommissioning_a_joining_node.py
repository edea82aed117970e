"""A recommission undoes a decommission. It must not take in a node that has never connected."""

import pytest

from quoit.cluster import rules
from quoit.cluster.changes import Join
from quoit.cluster.state import JOINING, LIVE, NodeRecord
from tests.unit.cluster.site import Site

pytestmark = pytest.mark.slow


def test_the_node_gets_no_replicas_before_it_connects():
    site = Site(4, shards=1)
    new = NodeRecord(id=4, name="n4", request="nonce")
    site.cluster.members[1].cluster.propose(Join(new), lambda outcome: None)
    site.until(lambda: site.state.node(4))
    site.command("decommission", "n4")
    assert site.command("recommission", "n4")["state"] == JOINING
    site.wait(2)
    assert (len(site.state.shards), site.state.jobs) == (1, ())

    site.settings(rebalance=False)
    site.cluster.start(4)
    site.until(lambda: site.state.node(4).state == LIVE, 5)
    site.command("decommission", "n4")
    assert site.command("recommission", "n4")["state"] == LIVE


def test_a_node_that_an_older_release_made_live_too_early_does_not_join_again(monkeypatch):
    site = Site(4, shards=1)
    site.settings(rebalance=False)
    new = NodeRecord(id=4, name="n4", request="nonce")
    site.cluster.members[1].cluster.propose(Join(new), lambda outcome: None)
    site.until(lambda: site.state.node(4))
    site.command("decommission", "n4")
    with monkeypatch.context() as older:
        older.setattr(rules, "JOINING", LIVE)  # Up to 32d0aa78, it became live with its request.
        assert site.command("recommission", "n4")["state"] == LIVE

    site.cluster.start(4)
    site.wait(2)
    site.command("decommission", "n4")
    assert site.command("recommission", "n4")["state"] == LIVE
