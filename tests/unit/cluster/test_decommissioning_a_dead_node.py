"""What the other nodes say about a dead node that the operator takes out of the cluster."""

import pytest

from quoit.cluster.changes import SetState
from quoit.cluster.state import DEAD, DECOMMISSIONING
from tests.unit.cluster.site import Site
from tests.unit.node import harness


@pytest.mark.slow
@pytest.mark.parametrize("action", ["remove", "decommission"])
def test_nobody_logs_that_a_dead_node_is_live_again(action, monkeypatch):
    events = []
    monkeypatch.setattr(harness, "_quiet", lambda event, /, **facts: events.append(event))
    site = Site(size=3, shards=1)
    site.settings(dead_after_s=1)
    site.cluster.stop(3)
    site.until(lambda: site.state.node(3).state == DEAD)
    site.settings(replication_factor=2)
    site.insist(action, "n3")
    site.wait(1)
    assert "peer_live_again" not in events


@pytest.mark.slow
def test_a_dead_node_that_returns_during_its_decommission_is_watched_again():
    site = Site(size=3, shards=1)
    site.settings(dead_after_s=1)
    site.cluster.stop(3)
    site.until(lambda: site.state.node(3).state == DEAD)
    others = [member.liveness for member in site.cluster.members.values()]
    # The node keeps its replica, because no other one can take it.
    site.cluster.members[1].cluster.propose(SetState(3, DECOMMISSIONING), lambda outcome: None)
    site.wait(1)
    assert site.state.node(3).state == DECOMMISSIONING
    assert [one.dead() for one in others] == [[3], [3]]
    site.cluster.start(3)
    site.until(lambda: not any(one.is_away(3) for one in others), 5)
