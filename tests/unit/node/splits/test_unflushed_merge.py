"""Nodes fail after they have saved the cluster's record with a merge, and their engines lack that merge."""

import pytest

from quoit.backup.survivors import Remains
from quoit.cluster.changes import BeginMerge, BeginSplit
from quoit.node.services.snapshot_receiving import IncomingSnapshots
from quoit.runtime.own_records import read_log
from quoit.shard.state import state_key
from quoit.storage.memory import MemoryEngine
from tests.unit.node.damage.test_lost_engine import lose_engine
from tests.unit.node.damage.test_survivors import rescued, survivor
from tests.unit.node.damage.test_wrong_record import Remembering
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_merging import SMALL_LOG, end, lead, values, write
from tests.unit.node.splits.test_splitting import keys, split


@pytest.mark.slow
@pytest.mark.parametrize(("size", "factor"), [(2, 1), (3, 3)])
@pytest.mark.parametrize("givers", [(1,), (2, 1)])
def test_the_logs_bring_a_merged_shard_back(size, factor, givers):
    cluster = Remembering(size, shards=3, replication_factor=factor)
    cluster.pass_s(1)
    cluster.still = set(cluster.nodes)
    write(cluster, "old")
    for giver in givers:
        cluster.members[1].cluster.propose(BeginMerge(giver), lambda outcome: None)
        cluster.pass_s(3)
        assert cluster.members[1].cluster.state.has_ended(giver)
    write(cluster, "new")
    for number, member in list(cluster.members.items()):
        cluster.records[number] = member.cluster.state
        cluster.power_off(number)
        assert cluster.engines[number].get(state_key(0)) is None
    cluster.still = set()
    for number in cluster.records:
        cluster.start(number)
    cluster.pass_s(8)
    assert any(0 in node.serving for node in cluster.nodes.values())
    assert values(cluster, 1) == {"new"}


@pytest.mark.slow
@pytest.mark.parametrize("log", [{}, SMALL_LOG])
def test_a_lost_engine_is_rebuilt_after_a_merge_and_a_higher_split(log):
    """The shard is wider than at first, and its log has old values of slots that it has no more."""
    cluster = Remembering(3, shards=2, **log)
    cluster.pass_s(1)
    write(cluster, "old")
    for change in (BeginMerge(1), BeginSplit(0, 12_000)):
        cluster.members[1].cluster.propose(change, lambda outcome: None)
        cluster.pass_s(3)
    write(cluster, "new")
    cluster.records[1] = cluster.members[1].cluster.state
    lose_engine(cluster, 1)
    cluster.pass_s(8)
    for shard in (0, 2):
        lead(cluster, shard, 1)
    assert values(cluster, 1) == {"new"}


@pytest.mark.slow
@pytest.mark.parametrize(
    "changes",
    [
        [BeginSplit(0, 12_000)],
        [BeginSplit(0, 8192)],
        [BeginSplit(0, 10_000), BeginSplit(2, 12_000), BeginMerge(2)],
    ],
)
def test_a_replayed_merge_does_not_cost_a_later_half_its_voters(changes):
    """To take the slots again, a node would remove its replica of the half. The next one could not vote."""
    cluster = Remembering(3, shards=2)
    cluster.pass_s(1)
    write(cluster, "old")
    for change in (BeginMerge(1), *changes):
        cluster.members[1].cluster.propose(change, lambda outcome: None)
        cluster.pass_s(2)
    write(cluster, "new")
    record = cluster.members[1].cluster.state
    cluster.still = {1, 2}
    for node in (1, 2):
        cluster.records[node] = record
        lose_engine(cluster, node)
    cluster.pass_s(5)
    cluster.still = set()
    cluster.pass_s(5)
    served = {shard for node in cluster.nodes.values() for shard in node.serving}
    assert served >= {shard.id for shard in record.shards}
    assert values(cluster, 1) == {"new"}


@pytest.mark.slow
@pytest.mark.parametrize("is_lost", [False, True])
@pytest.mark.parametrize("replays_split", [False, True])
def test_the_log_of_a_merged_half_is_erased(is_lost, replays_split):
    """If the engine is lost before its next flush, only the log still knows that shard."""
    cluster = Remembering(3)
    cluster.pass_s(1)
    record = cluster.members[1].cluster
    record.propose(BeginSplit(0, 8192), lambda outcome: None)
    cluster.pass_s(3)
    write(cluster, "secret")
    cluster.still = {1}
    record.propose(BeginMerge(1), lambda outcome: None)
    cluster.pass_s(3)
    assert record.state.has_ended(1)
    cluster.records[1] = record.state
    cluster.still = set()
    if not replays_split:
        disk = cluster.nodes[1].disk
        disk.forget_entries(cluster.nodes[1].replicas, {0: disk.log.reach(0)}, waits=False)
    cluster.step()
    if is_lost:
        lose_engine(cluster, 1)
    cluster.pass_s(5)
    write(cluster, "new")
    node = cluster.nodes[1]
    for _ in range(8):  # Each one is a round of erasing.
        node.disk.end_segment()
        node.disk.compaction.want_flush()
        cluster.pass_s(1)
        node.disk.forget_entries(node.replicas, node.disk.log.last_indexes(), waits=False)
        cluster.pass_s(1)
    logs = read_log(cluster.disks[1]).shards.values()
    keeping = {log.shard for log in logs for entry in log.entries if b"secret" in entry.data}
    assert not keeping


def test_the_log_of_a_merged_half_stays_while_its_split_may_be_replayed():
    cluster = Cluster()
    split(cluster)
    write(cluster, "old")
    for node in (2, 3):
        cluster.stop(node)
    lose_engine(cluster, 1)
    end(cluster, 1)
    cluster.run()
    assert read_log(cluster.disks[1]).shards[1].entries


def test_a_merged_half_without_other_voters_replays_its_own_split():
    """The record says that shard 1 has ended before it can begin again. Only its log creates shard 2."""
    cluster = Remembering(1)
    cluster.pass_s(1)
    record = cluster.members[1].cluster
    for change in (BeginSplit(0, 4096), BeginSplit(1, 8192)):
        record.propose(change, lambda outcome: None)
        cluster.pass_s(2)
    write(cluster, "new")
    cluster.still = {1}
    record.propose(BeginMerge(1), lambda outcome: None)
    cluster.pass_s(2)
    assert record.state.has_ended(1)
    cluster.records[1] = record.state
    lose_engine(cluster, 1)
    cluster.pass_s(2)
    cluster.still = set()
    cluster.pass_s(3)
    assert 2 in cluster.nodes[1].serving
    assert 1 not in cluster.nodes[1].replicas
    assert values(cluster, 1) == {"new"}


def rebuilding_after_a_missed_merge(monkeypatch, *, has_saved_merge):
    """Node 3 waits for a snapshot of the merged shard. Returns the cluster and that node's old engine."""
    cluster = Remembering(3)
    cluster.pass_s(1)
    record, node = cluster.members[1].cluster, cluster.nodes[3]
    record.propose(BeginSplit(0, 8192), lambda outcome: None)
    cluster.pass_s(3)
    write(cluster, "new")
    node.disk.forget_entries(node.replicas, {0: node.disk.log.reach(0)}, waits=False)
    cluster.pass_ms(100)
    cluster.power_off(3)
    before = record.state
    record.propose(BeginMerge(1), lambda outcome: None)
    cluster.pass_s(8)
    cluster.records[3] = record.state if has_saved_merge else before
    aside, cluster.engines[3] = cluster.engines[3], MemoryEngine(crashable=True)
    monkeypatch.setattr(IncomingSnapshots, "_receive", lambda *_: None)
    cluster.start(3)
    cluster.pass_s(3)
    assert cluster.nodes[3].shards.has_ended(1)
    return cluster, aside


@pytest.mark.slow
def test_the_log_of_a_merged_half_stays_while_the_old_engine_may_be_put_back(monkeypatch):
    cluster, aside = rebuilding_after_a_missed_merge(monkeypatch, has_saved_merge=True)
    cluster.engines[3] = aside
    assert rescued(survivor(cluster, 3)) == dict.fromkeys(keys(), "new")


@pytest.mark.slow
def test_a_node_that_has_missed_a_merge_drops_the_half_before_its_snapshot_comes(monkeypatch):
    """A limit that docs/explanation/storage-and-damage.md states."""
    cluster, aside = rebuilding_after_a_missed_merge(monkeypatch, has_saved_merge=False)
    cluster.engines[3] = aside
    assert Remains([survivor(cluster, 3)]).missing == [(8192, 16383)]


@pytest.mark.slow
def test_a_shard_that_has_split_needs_an_old_engine_if_its_only_whole_replica_lags():
    """A limit that docs/explanation/storage-and-damage.md states."""
    cluster = Remembering(3, shards=2)
    cluster.pass_s(1)
    for change in (BeginMerge(1), BeginSplit(0, 8192)):
        cluster.members[1].cluster.propose(change, lambda outcome: None)
        cluster.pass_s(2)
    cluster.records = dict.fromkeys(cluster.nodes, cluster.members[1].cluster.state)
    cluster.stop(3)
    cluster.pass_s(3)
    assert Client(cluster, 1).ask("SET", "b", "new") == b"+OK\r\n"
    aside = dict(cluster.engines)
    for number in (1, 2):
        lose_engine(cluster, number)
    cluster.start(3)
    cluster.pass_s(5)
    # With Paxos, the lagging node learns the missing entries when it is elected.
    is_served = any(0 in node.serving for node in cluster.nodes.values())
    assert is_served == (cluster.settings["consensus"] == "paxos")
    for number in (1, 2):
        cluster.stop(number)
        cluster.engines[number] = aside[number]
        cluster.start(number)
    cluster.pass_s(5)
    assert Client(cluster, 1).ask("GET", "b") == b"$3\r\nnew\r\n"
