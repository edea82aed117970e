"""When a node that has just joined writes its ready file."""

from unittest.mock import MagicMock

import pytest

from quoit.base.slots import META_SHARD
from quoit.cli.process import _Process
from quoit.wire.handshake import PROTOCOL
from tests.unit.cluster.site import Site

pytestmark = pytest.mark.slow

NEW = 4


def is_ready(member):
    return _Process._serves_data(MagicMock(driver=MagicMock(member=member)))


@pytest.fixture
def site(monkeypatch):
    """The new node is connected to the leader of the data, but not yet to that of the cluster's record."""
    site = Site(shards=1, sealed=PROTOCOL, way_back_us=0)
    cluster = site.cluster
    site.until(lambda: site.state.level == PROTOCOL)
    site.settings(rebalance=False)
    assert cluster.leader(META_SHARD) == 1
    site.operate("leader", 0, 2)
    monkeypatch.setattr(cluster.members[2].leadership, "tick", lambda now_us: None)
    site.join(NEW)
    cluster.disconnect(NEW, 1)
    return site


def test_a_new_node_has_the_level_when_it_says_that_it_is_ready(site):
    new = site.cluster.members[NEW]
    site.wait(0.5)
    assert new.status().shards[0].leader == 2
    assert not is_ready(new) or new.commands.level == PROTOCOL
    site.cluster.connect(NEW, 1)
    site.cluster.run()
    assert is_ready(new)
    assert new.commands.level == PROTOCOL


def test_a_new_node_becomes_ready_even_if_it_never_reaches_the_records_leader(site):
    new = site.cluster.members[NEW]
    site.until(lambda: is_ready(new), seconds=10)
    assert not new.cluster.state.nodes
