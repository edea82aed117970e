"""Which merges the cluster begins by itself while a node is away."""

import pytest

from quoit.cluster import splits
from tests.unit.cluster.test_manual_merges import apart

pytestmark = pytest.mark.slow


def test_a_calm_shard_that_lacks_a_voter_for_write_all_does_not_hold_up_removals(monkeypatch):
    """It could not give its slots away, and the record cannot take a merge back."""
    monkeypatch.setattr(splits, "_CALM_US", 6_000_000)
    monkeypatch.setattr(splits, "_shards_min", lambda state: 1)
    site = apart({1, 2, 3}, spare=2, consensus="paxos", quorum="all")
    site.join(4)
    site.join(5)
    site.wait(1)
    site.operate("move", 1, 4, source=3)
    site.operate("leader", 1, 1)
    site.wait(8)
    site.cluster.stop(4)
    site.wait(2)
    site.settings(split=True)
    site.wait(8)
    site.insist("decommission", "n5")
    site.until(lambda: site.state.node(5).state == "removed", 40)
    site.cluster.start(4)
    site.until(lambda: len(site.state.shards) == 1, 40)
