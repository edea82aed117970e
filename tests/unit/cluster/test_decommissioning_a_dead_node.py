"""What the other nodes say about a dead node that the operator takes out of the cluster."""

import pytest

from quoit.cluster.state import DEAD
from tests.known_limits import beyond
from tests.unit.cluster.site import Site
from tests.unit.node import harness

_READMITTED = "each change of a node's state from dead makes the failure detectors watch it anew"


@pytest.mark.slow
@pytest.mark.parametrize("action", ["remove", beyond(_READMITTED, "decommission")])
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
