"""A node can apply a merge only when its own replica of the upper shard has given the slots away. That
replica may wait for a snapshot, and its shard may have no leader that could send one."""

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.changes import BeginMerge, BeginSplit
from quoit.node.services.snapshot_receiving import IncomingSnapshots
from tests.known_limits import limit
from tests.unit.cluster.site import Site
from tests.unit.node.harness import Client
from tests.unit.node.splits.test_merging import lead

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("protocol", ["raft", "paxos"])]
UPPER = 2


def propose(site, change):
    site.cluster.members[1].cluster.propose(change, lambda outcome: None)


def delay_for_n3(cluster, shards=(), *, gets_snapshots=False):
    """Node 3 gets no messages of these shards' logs."""

    def edit(source, target, frame):
        if target == 3:
            frame.core = [one for one in frame.core if one[0] not in shards]
        if target == 3 and not gets_snapshots:
            frame.services = [one for one in frame.services if one[0] != IncomingSnapshots.number]
        return frame

    cluster.edit = edit


def missed(protocol, late):
    """Node 3 has missed a merge and a split, and has just begun a replica of the new shard. If the log of
    shard 0 is `late`, it has applied neither."""
    site = Site(3, consensus=protocol)
    site.settings(rebalance=False, split=False)
    cluster = site.cluster
    assert Client(cluster, 1).ask("MSET", "a", "1", "b", "1") == b"+OK\r\n"
    cluster.stop(3)
    site.wait(3)
    propose(site, BeginMerge(1))
    site.until(lambda: len(site.state.shards) == 1)
    propose(site, BeginSplit(0, 8192))
    site.until(lambda: len(site.state.shards) == 2)
    delay_for_n3(cluster, late)
    cluster.start(3)
    site.until(lambda: UPPER in cluster.nodes[3].replicas)
    return site


def returned(protocol, late=(0,)):
    """Node 3 has then caught up with shard 0, but gets no snapshots."""
    site = missed(protocol, late)
    delay_for_n3(site.cluster)
    site.wait(3)
    return site


def merge_until_committed(site):
    """Node 2 leads both shards and the record. Returns when node 3 holds the merge back."""
    cluster = site.cluster
    for shard in (0, UPPER, META_SHARD):
        lead(cluster, shard, 2)
    propose(site, BeginMerge(UPPER))
    for _ in range(5000):
        cluster.step()
        if cluster.nodes[3].replicas[0].held:
            return
        if not cluster.frames:
            cluster.clock.us += 2000
            for node in cluster.nodes.values():
                node.tick()
    raise AssertionError("node 3 does not hold the merge back")


def elect_n3_without_n2(site):
    """The upper shard gets no leader that could send node 3 a snapshot."""
    cluster = site.cluster
    cluster.stop(2)
    delay_for_n3(cluster, (UPPER,), gets_snapshots=True)
    rival = cluster.nodes[1].replicas[0]
    rival.core.suspended = True
    site.until(lambda: cluster.nodes[3].replicas[0].core.is_leader, 5)
    rival.core.suspended = False
    assert UPPER in rival.state.taken


def check_served(site):
    site.wait(6)
    assert Client(site.cluster, 1).ask("MGET", "a", "b") == b"*2\r\n$1\r\n1\r\n$1\r\n1\r\n"
    assert not site.state.merges
    site.cluster.edit = None
    site.cluster.start(2)
    site.check_whole()


def check_elects_without_n2(site):
    cluster = site.cluster
    cluster.stop(2)
    cluster.edit = None
    site.until(lambda: any(UPPER in node.serving for node in cluster.nodes.values()), 10)


def test_a_leader_that_cannot_apply_a_merge_hands_over_to_one_that_has(protocol):
    """The record learns of the merge's end only from a leader that serves."""
    site = returned(protocol)
    merge_until_committed(site)
    elect_n3_without_n2(site)
    assert site.state.merges == (UPPER,)
    check_served(site)


def test_a_node_applies_a_merge_once_the_record_has_ended_it(protocol):
    site = returned(protocol)
    merge_until_committed(site)
    site.until(lambda: not site.state.merges, 5)
    elect_n3_without_n2(site)
    check_served(site)


@pytest.mark.parametrize("late", [(), (0,)], ids=["log first", "announcement first"])
def test_a_node_that_has_missed_a_merge_and_a_split_votes_in_the_new_shard(protocol, late):
    site = returned(protocol, late)
    lead(site.cluster, UPPER, 2)
    check_elects_without_n2(site)


def test_a_replica_that_began_too_early_passes_its_promises_on_to_the_next(protocol):
    site = missed(protocol, (0,))
    cluster = site.cluster
    lead(cluster, UPPER, 1)
    lead(cluster, UPPER, 2)
    site.wait(1)
    early = cluster.nodes[3].replicas[UPPER]
    assert early.core.term > 1
    delay_for_n3(cluster, (UPPER,))
    site.until(lambda: cluster.nodes[3].replicas.get(UPPER, early) is not early)
    core = cluster.nodes[3].replicas[UPPER].core
    assert (core.term, core.vote) == (early.core.term, early.core.vote)
    assert not (core.damaged or core.incomplete)
    assert core.refuse_until_us > cluster.clock.us


@limit("a replica that has dropped acknowledged entries does not vote until it has a snapshot")
def test_a_node_that_had_a_snapshot_too_early_votes_in_the_new_shard(protocol):
    site = missed(protocol, (0,))
    cluster = site.cluster
    lead(cluster, UPPER, 2)
    delay_for_n3(cluster, (0,), gets_snapshots=True)
    site.until(lambda: not cluster.nodes[3].replicas[UPPER].core.incomplete)
    site.wait(1)
    delay_for_n3(cluster)
    site.wait(3)
    check_elects_without_n2(site)
