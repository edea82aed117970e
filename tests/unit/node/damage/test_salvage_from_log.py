"""A salvage takes the records of a bad block from applied entries that are still in the log's segments."""

import random
from contextlib import closing

import pytest

from quoit.data.keys import physical_key
from quoit.runtime.lost import marks_of
from quoit.runtime.salvage import salvage
from quoit.shard.state import decode_state, encode_state, state_key
from quoit.storage.engine import RocksEngine
from tests.known_limits import beyond
from tests.unit.node.damage.test_salvage_with_old_spare import put, split_alone
from tests.unit.node.damage.test_survivors import flush
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_merging import give

pytestmark = pytest.mark.slow

A, B = physical_key(0, b"a"), physical_key(0, b"b")
LARGE = ("RPUSH", "a", *["element" * 20] * 500)


def lone(**settings):
    cluster = Cluster(1, **{"replication_factor": 1, "log_tail_entries": 0, **settings})
    put(cluster, "old")
    return cluster


def data_of(cluster):
    return dict(cluster.engines[1].scan(b"m", b"t"))


def salvaged(tmp_path, cluster, *keys):
    """The records and pages after a salvage. A bad block begins with the values or deletions of `keys`."""
    flush(cluster)
    items, data = dict(cluster.engines[1].data), tmp_path / "data"
    bad = {key: items.pop(key, None) for key in keys}
    # An intact first block lets a scan of the node's own records end before the damage.
    first = {b"l": random.Random(1).randbytes(5000)} if min(keys) > b"l" else {}
    with closing(RocksEngine(str(data))) as engine:
        for part in (first | bad, items):
            engine.write([([], part)])
            engine.flush()
    with open(min(data.glob("*.sst")), "r+b") as table:
        table.seek(5030 if first else 0)
        table.write(b"damage")
    gaps, _ = salvage(data, tmp_path / "fresh", 1, marks_of(2), log=cluster.disks[1])
    assert gaps
    with closing(RocksEngine(str(tmp_path / "fresh"))) as engine:
        return dict(engine.scan(b"m", b"t"))


@pytest.mark.parametrize("tail", [0, 100], ids=["compacted", "whole log"])
def test_a_lost_record_gets_its_newest_value(tmp_path, tail):
    cluster = lone(log_tail_entries=tail)
    put(cluster, "v")
    assert salvaged(tmp_path, cluster, A, B) == data_of(cluster)


@pytest.mark.parametrize("command", [("LLEN", "a"), ("DEL", "a"), ("SET", "a", "v"), ("FLUSHALL",)])
def test_deleted_records_and_pages_do_not_return(tmp_path, command):
    cluster = lone()
    client = Client(cluster, 1)
    client.ask("DEL", "a")
    client.ask(*LARGE)
    keys = data_of(cluster)
    assert len(keys) > 2
    client.ask(*command)
    assert salvaged(tmp_path, cluster, *keys) == data_of(cluster)


@pytest.mark.parametrize("is_merged", [False, True])
def test_a_key_that_another_shard_has_deleted_does_not_return(tmp_path, is_merged):
    cluster = lone()
    split_alone(cluster)
    Client(cluster, 1).ask("DEL", "a")
    if is_merged:
        give(cluster, 1, 0)
        cluster.pass_ms(300)
    assert salvaged(tmp_path, cluster, A, B).keys() == (set() if is_merged else {B})


@pytest.mark.parametrize(
    "is_written_again",
    [
        True,
        beyond("only the half's own log counts; see docs/explanation/storage-and-damage.md", False),
    ],
)
def test_a_record_of_a_new_half_gets_its_newest_value(tmp_path, is_written_again):
    cluster = lone()
    split_alone(cluster)
    if is_written_again:
        put(cluster, "v")
    assert salvaged(tmp_path, cluster, A, B) == data_of(cluster)


@pytest.mark.parametrize("field", ["applied_index", "applied_term"])
def test_a_log_without_the_last_applied_entry_is_not_used(tmp_path, field):
    cluster = lone()
    state = decode_state(cluster.engines[1].get(state_key(0)))
    setattr(state, field, getattr(state, field) + 1)
    cluster.engines[1].write([([], {state_key(0): encode_state(state)})])
    assert salvaged(tmp_path, cluster, A, B) == {}


@pytest.mark.parametrize("is_mark_lost", [False, True])
def test_a_key_whose_loss_was_accepted_does_not_return(tmp_path, is_mark_lost):
    """Its deletion writes nothing to the log."""
    cluster = lone()
    engine, mark = cluster.engines[1], marks_of(1) + state_key(0)
    engine.write([([], {A: None, mark: engine.get(state_key(0))})])
    assert Client(cluster, 1).ask("DEL", "a") == b":0\r\n"
    Client(cluster, 1).ask("SET", "b", "v")
    if is_mark_lost:
        assert A not in salvaged(tmp_path, cluster, A, B, mark)
    else:
        assert salvaged(tmp_path, cluster, A, B).keys() == {B}
