"""A repair that gives up a part of a merge. Some tests show the limits that
docs/explanation/storage-and-damage.md states."""

from functools import partial

import pytest

from quoit.cluster.changes import BeginMerge, BeginSplit
from quoit.runtime.alone import open_log
from quoit.storage import log_format as form
from tests.unit.node import harness
from tests.unit.node.damage.test_later_writes import Store
from tests.unit.node.damage.test_unserved import LOWER, UPPER
from tests.unit.node.harness import Client


def repaired_merge(monkeypatch, lost):
    """Merge two shards without a flush, and repair the log without some of the merge's records. These are
    two of the cluster's record, GIVE, TAKE, and two more of the cluster's record."""
    store = Store(meta_shard=True, shards=2)
    cluster, disk = store.cluster, store.cluster.disks[1]
    cluster.pass_ms(1500, 50)
    for key in (LOWER, UPPER):
        store.ask("SET", key, "v")
    first = store.sequence + 1
    cluster.still.add(1)
    cluster.members[1].cluster.propose(BeginMerge(1), lambda outcome: None)
    cluster.pass_s(2)
    record, records = cluster.members[1].cluster.state, store.records()
    cluster.power_off(1)
    cluster.still.clear()
    for number in lost:
        name, at, _ = records[first + number]
        disk.flip_at(name, at + form.RECORD_HEAD)
    log, _ = open_log(disk, store.config, store.engine, "here", 1 << 18, accept_loss=True)
    log.close()
    disk.kill()
    monkeypatch.setattr(harness, "Member", partial(harness.Member, record=record))
    cluster.start(1)
    cluster.pass_s(2)
    return cluster


@pytest.mark.parametrize(("lost", "in_record", "in_status"), [([0], 2, 1), ([2, 3], 3, 3)])
def test_all_keys_are_served_and_a_split_ends_if_the_shards_have_not_merged(
    monkeypatch, lost, in_record, in_status
):
    cluster = repaired_merge(monkeypatch, lost)
    member = cluster.members[1]
    member.cluster.propose(BeginSplit(0, 4096), lambda outcome: None)
    cluster.pass_s(4)
    assert bool(member.cluster.state.splits) == (in_record != in_status)
    assert len(member.cluster.state.shards) == in_record
    assert len(member.status().shards) == in_status
    assert not member.status().unserved
    assert Client(cluster, 1).ask("MGET", LOWER, UPPER) == b"*2\r\n$1\r\nv\r\n$1\r\nv\r\n"


def test_a_shard_whose_merge_was_undone_survives_a_start_without_the_records_file(monkeypatch):
    """Paxos has no leader yet when the node first looks for shards that have ended. The repair leaves the
    merge in the record, as those of builds up to fa51fcca do."""
    monkeypatch.setattr("quoit.runtime.repaired_record._slots_after", lambda *_: None)
    cluster = repaired_merge(monkeypatch, [2, 3])
    monkeypatch.setattr(harness, "Member", partial(harness.Member, record=None))
    cluster.nodes[1].disk.when_flushed(lambda now_us: None)
    cluster.pass_ms(100)
    cluster.power_off(1)
    cluster.start(1)
    cluster.held.add(1)
    cluster.pass_ms(1500, 50)
    cluster.held.clear()
    cluster.pass_s(2)
    assert Client(cluster, 1).ask("GET", UPPER) == b"$1\r\nv\r\n"
