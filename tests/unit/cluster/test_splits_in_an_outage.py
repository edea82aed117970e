"""Which splits the cluster begins by itself while a node is away."""

import pytest

from tests.unit.cluster.test_manual_merges import apart
from tests.unit.node.harness import Client

pytestmark = pytest.mark.slow


def _with_large_shard_on_n4(quorum):
    """Shard 1 will be too large once splits are on. Only that shard has a replica on n4, and n5 has none."""
    site = apart({1, 2, 3}, spare=2, consensus="paxos", quorum=quorum)
    site.join(4)
    site.join(5)
    site.wait(1)
    site.operate("move", 1, 4, source=3)
    site.operate("leader", 1, 1)
    client = Client(site.cluster, 1)
    for number in range(30):
        client.ask("SET", f"{{a}}{number}", "x" * 1000)
    site.wait(8)
    return site


@pytest.mark.parametrize("fault", ["away", "hanging"])
def test_a_large_shard_that_lacks_a_voter_for_write_all_does_not_hold_up_removals(fault):
    """It could not commit its split, and the record cannot take a split back."""
    site = _with_large_shard_on_n4("all")
    if fault == "away":
        site.cluster.stop(4)
        site.wait(2)
    else:
        site.cluster.held.add(4)
        Client(site.cluster, 1).send("SET", "a", "2")
        site.wait(13)
    site.settings(split=True, split_bytes=20_000)
    site.wait(8)
    site.insist("decommission", "n5")
    site.until(lambda: site.state.node(5).state == "removed", 40)
    if fault == "away":
        site.cluster.start(4)
    site.cluster.held.clear()
    site.until(lambda: len(site.state.shards) > 2, 40)


def test_a_large_shard_splits_without_a_voter_if_a_majority_suffices():
    site = _with_large_shard_on_n4("majority")
    site.cluster.stop(4)
    site.wait(2)
    site.settings(split=True, split_bytes=20_000)
    site.until(lambda: len(site.state.shards) > 2, 20)
