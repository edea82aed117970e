"""Limits that docs/explanation/storage-and-damage.md states under "The history"."""

from functools import partial

import pytest
from msgspec.structs import replace

from quoit.base.errors import DiskFault
from quoit.base.slots import META_SHARD
from quoit.cluster.changes import SetSettings
from quoit.sim.disk import SimFile
from quoit.wire.handshake import PROTOCOL
from tests.known_limits import beyond
from tests.unit.node import harness
from tests.unit.node.backups.test_old_segments import (
    DAY_MS,
    GONE,
    entries,
    fill,
    old_files,
    restart,
    small,
)

pytestmark = pytest.mark.slow


def erase_after(cluster, days):
    record = cluster.members[1].cluster
    settings = replace(record.state.settings, erase_after_days=days)
    record.propose(SetSettings(settings), lambda outcome: None)
    cluster.pass_s(1)


def with_a_long_history(size, **settings):
    """A cluster that erases after 30 days, and whose last round was ten days ago."""
    cluster = small(size, meta_shard=True, sealed=PROTOCOL, **settings)
    cluster.pass_s(1)
    erase_after(cluster, 30)
    for member in cluster.members.values():
        member.retention.erased_ms = lambda: cluster.clock.wall_ms() - 10 * DAY_MS
    cluster.pass_ms(100)
    fill(cluster)
    return cluster


@pytest.mark.parametrize(
    "has_file", [True, beyond("without the record, the default settings limit the history", False)]
)
def test_a_node_without_a_replica_of_the_record_keeps_a_long_history(monkeypatch, has_file):
    cluster = with_a_long_history(4, shards=4)
    (node,) = (one for one in cluster.nodes if META_SHARD not in cluster.nodes[one].replicas)
    kept, record = set(old_files(cluster, node)), cluster.members[node].cluster.state
    assert kept
    if has_file:
        monkeypatch.setattr(harness, "Member", partial(harness.Member, record=record))
    restart(cluster, node)
    assert kept <= set(old_files(cluster, node))


@pytest.mark.parametrize(
    "days", [20, beyond("a segment is as old as the last round of erasure", 7)]
)
def test_a_shorter_time_for_erasure_keeps_the_changes_of_the_last_seconds(days):
    cluster = with_a_long_history(1)
    erase_after(cluster, days)
    assert entries(cluster) is not GONE


def fail_reads(patch, ending):
    pread = SimFile.pread

    def failing(file, offset, size):
        if file.name.endswith(ending):
            raise DiskFault("Input/output error")
        return pread(file, offset, size)

    patch.setattr(SimFile, "pread", failing)


def test_entries_count_as_missing_while_their_segment_cannot_be_read(monkeypatch):
    cluster = small(1)
    fill(cluster)
    with monkeypatch.context() as patch:
        fail_reads(patch, ".old")
        assert entries(cluster) is GONE
    assert entries(cluster) is not GONE


@pytest.mark.parametrize(
    "ending", [".old", beyond("a start deletes a segment whose index it cannot read", ".index")]
)
def test_the_history_outlasts_read_errors_during_a_start(monkeypatch, ending):
    cluster = small(1)
    fill(cluster)
    with monkeypatch.context() as patch:
        fail_reads(patch, ending)
        restart(cluster)
    assert entries(cluster) is not GONE
