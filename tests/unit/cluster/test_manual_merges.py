"""`quoit shard merge` while the shard below is in trouble."""

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.changes import BeginMerge
from quoit.node.services.splitting import Splitting
from tests.unit.cluster.site import NotYet, Site
from tests.unit.node.harness import Client
from tests.unit.node.splits.test_merging import lead

pytestmark = pytest.mark.slow


def apart(lower, spare=0, **settings):
    """Shard 0 is on the nodes `lower`. Shard 1, which has the key `a`, and the record are on n1 to n3."""
    site = Site(size=max(lower) + spare, **settings)
    site.settings(rebalance=False, split=False)
    for new, old in zip(sorted(lower - {1, 2, 3}), sorted({1, 2, 3} - lower), strict=True):
        site.join(new)
        site.wait(1)
        site.operate("move", 0, new, source=old)
    assert Client(site.cluster, 1).ask("SET", "a", "1") == b"+OK\r\n"
    return site


def merge(site):
    site.wait(2)
    site.cluster.members[1].cluster.propose(BeginMerge(1), lambda outcome: None)
    site.wait(3)


def test_merged_keys_come_back_when_the_shard_below_can_write():
    site = apart({1, 4, 5}, consensus="paxos", quorum="all")
    site.wait(2)
    site.cluster.members[1].cluster.propose(BeginMerge(1), lambda outcome: None)
    site.cluster.held.add(4)
    site.wait(3)
    client = Client(site.cluster, 1)
    ticket = client.send("INCR", "a")
    site.wait(6)
    assert client.replies[ticket].startswith(b"-CLUSTERDOWN")
    site.cluster.held.clear()
    site.until(lambda: len(site.state.shards) == 1, 20)
    assert client.ask("INCR", "a") == b":2\r\n"
    site.check_whole()


def test_keys_stay_available_while_write_all_lacks_a_voter_of_the_shard_below():
    site = apart({1, 4, 5}, consensus="paxos", quorum="all")
    site.cluster.stop(4)
    merge(site)
    assert Client(site.cluster, 1).ask("INCR", "a") == b":2\r\n"
    site.cluster.start(4)
    site.until(lambda: len(site.state.shards) == 1, 20)


def test_keys_stay_available_while_the_shard_below_has_no_leader():
    site = apart({1, 4, 5})
    site.cluster.stop(4)
    site.cluster.stop(5)
    merge(site)
    assert Client(site.cluster, 1).ask("INCR", "a") == b":2\r\n"


def test_a_merge_does_not_wait_for_a_minority():
    site = apart({1, 2, 4})
    site.cluster.stop(4)
    merge(site)
    assert len(site.state.shards) == 1


@pytest.mark.parametrize(("action", "node"), [("decommission", 4), ("remove", 7)])
def test_a_small_merge_into_full_disks_holds_up_no_removal(action, node):
    site = apart({4, 5, 6}, spare=1)
    site.join(7)
    for number in (4, 5, 6):
        site.cluster.disks[number].full()
    merge(site)
    site.command(action, f"n{node}")
    site.until(lambda: site.state.node(node).state == "removed", 20)
    for disk in site.cluster.disks.values():
        disk.full(False)
    site.until(lambda: len(site.state.shards) == 1, 20)
    site.check_whole()


def test_no_node_is_removed_once_a_merge_has_begun(monkeypatch):
    site = apart({1, 2, 3}, spare=1)
    site.join(4)
    with monkeypatch.context() as patch:
        patch.setattr(Splitting, "_take", lambda self, offer: None)
        merge(site)
        with pytest.raises(NotYet, match="being split or merged"):
            site.command("remove", "n4")
        site.command("decommission", "n4")
        site.wait(3)
        assert site.state.node(4).state == "decommissioning"
    site.until(lambda: site.state.node(4).state == "removed", 20)


def test_a_deposed_leader_does_not_cancel_the_merge_of_its_successor(monkeypatch):
    """It was frozen while the epoch of the shard's slots rose, and its last report arrives late."""
    site = Site(size=6, shards=3)
    cluster = site.cluster
    site.settings(rebalance=False, split=False)
    for node in (4, 5, 6):
        site.join(node)
        site.wait(1)
        site.operate("move", 1, node, source=node - 3)
    site.wait(3)
    old, meta = cluster.leader(1), cluster.leader(META_SHARD)
    cluster.slow.add((old, meta))
    cluster.members[old].rebalancer.report_us = 0
    cluster.pass_ms(10)
    frozen = cluster.nodes.pop(old)
    site.wait(4)
    cluster.members[meta].cluster.propose(BeginMerge(2), lambda outcome: None)
    site.until(lambda: len(site.state.shards) == 2, 20)
    with monkeypatch.context() as patch:
        patch.setattr(Splitting, "_take", lambda self, offer: None)
        merge(site)
        assert cluster.nodes[cluster.leader(1)].replicas[1].state.given
        # The record's leader forgets the successor's report, and gets only the old one.
        cluster.slow |= {(one, other) for one in (4, 5, 6) for other in (meta, old)}
        for node in (meta % 3 + 1, meta):
            lead(cluster, META_SHARD, node)
        cluster.nodes[old] = frozen
        patch.setattr(frozen, "tick", lambda: None)  # It reads the request before it steps down.
        cluster.release((old, meta))
        cluster.pass_ms(300)
    cluster.release()
    site.until(lambda: not site.state.merges, 20)
    assert len(site.state.shards) == 1
