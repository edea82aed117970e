"""Limits that docs/explanation/storage-and-damage.md states under "When no other node has the data"."""

import random
import shutil
from contextlib import closing
from unittest.mock import Mock

import pytest

from quoit.base.errors import DiskFault, EngineDamaged
from quoit.data.errors import CommandError
from quoit.data.keys import physical_key
from quoit.runtime import lost
from quoit.runtime.lost import find_losses, kept_at, marks_of
from quoit.runtime.quarantine import Quarantine
from quoit.runtime.salvage import salvage
from quoit.runtime.table_end import find_sessions, renew_ends
from quoit.shard.state import ShardState
from quoit.storage.engine import RocksEngine
from tests.known_limits import beyond
from tests.unit.runtime.test_lost_pages import add_table, opened
from tests.unit.runtime.test_salvage import log_between
from tests.unit.runtime.test_table_end import spoil_end

pytestmark = pytest.mark.slow

STATE = ShardState(applied_index=1, slot_high=16383)
KEYS = [physical_key(0, b"{a}%03d" % number) for number in range(100)]
OTHERS = [KEYS[0] + b"-%d" % number for number in range(2000)]


def start(place):
    Quarantine(str(place), alone=True, node=1).repair(lambda: log_between(1, 1), 1)


def damage(place, table):
    """Damage the first block of a table and ask for a salvage. Returns the intact table."""
    intact = table.read_bytes()
    table.write_bytes(bytes(8) + intact[8:])
    Quarantine(str(place), alone=True).ask_for_salvage(EngineDamaged("block 0"))
    return intact


def delete(place, keys, ranges=()):
    with opened(place) as engine:
        engine.write([(list(ranges), dict.fromkeys(keys))])
        assert engine.settle(10_000)
        engine.flush()


def lost_among(place, keys):
    found = []
    with opened(place) as engine:
        for key in keys:
            try:
                engine.read(key)
            except CommandError as error:
                assert str(error).startswith("LOST")
                found.append(key)
    return found


@pytest.fixture
def salvaged(tmp_path):
    """A directory that has lost KEYS."""
    damage(tmp_path, add_table(tmp_path, 0, STATE, KEYS))
    start(tmp_path)
    assert lost_among(tmp_path, KEYS) == KEYS
    return tmp_path


def test_about_one_percent_of_the_keys_that_never_existed_seem_lost(salvaged):
    assert 0 < len(lost_among(salvaged, OTHERS)) < len(OTHERS) // 50


def test_lost_keys_count_as_missing_once_the_note_is_deleted(salvaged):
    (kept_at(salvaged, 1) / "lost.json").unlink()
    with opened(salvaged) as engine:
        assert engine.read(KEYS[0]) is None


def test_all_missing_keys_seem_lost_after_a_start_that_cannot_open_the_kept_files(
    salvaged, monkeypatch
):
    with monkeypatch.context() as patch:
        patch.setattr(lost, "RocksEngine", Mock(side_effect=DiskFault("a read failed")))
        assert lost_among(salvaged, OTHERS) == OTHERS
    assert lost_among(salvaged, OTHERS) != OTHERS


def test_all_missing_keys_seem_lost_at_each_start_if_the_kept_manifest_is_damaged(salvaged):
    (manifest,) = kept_at(salvaged, 1).glob("MANIFEST-*")
    manifest.write_bytes(bytes(8) + manifest.read_bytes()[8:])
    for _ in range(2):
        assert lost_among(salvaged, OTHERS) == OTHERS


@pytest.mark.parametrize("deletion", [(KEYS, []), ([], [(b"m\0", b"m\1")])], ids=["DEL", "FLUSHDB"])
def test_deleted_keys_seem_lost_again_if_damage_takes_their_marks(salvaged, deletion):
    delete(salvaged, *deletion)
    with opened(salvaged) as engine:
        engine.erase()
    assert not lost_among(salvaged, KEYS)
    damage(salvaged, max((salvaged / "data").glob("*.sst")))
    start(salvaged)
    assert lost_among(salvaged, KEYS) == KEYS
    delete(salvaged, *deletion)
    assert not lost_among(salvaged, KEYS)


def test_each_deleted_key_stays_in_memory_after_a_whole_table_was_lost(tmp_path):
    table = add_table(tmp_path, 0, STATE, KEYS)
    damage(tmp_path, table)
    table.unlink()
    (tmp_path / "data" / "spare" / table.name).unlink()
    start(tmp_path)
    delete(tmp_path, OTHERS)
    with opened(tmp_path) as engine:
        assert engine.losses[0].marks == set(OTHERS)


def test_a_saved_key_that_was_deleted_seems_lost_once_the_bad_block_can_be_read(tmp_path):
    table, saved = add_table(tmp_path, 0, STATE, KEYS), KEYS[:1]
    add_table(tmp_path, 0, STATE, saved)
    intact = damage(tmp_path, table)
    start(tmp_path)
    delete(tmp_path, saved)
    assert not lost_among(tmp_path, saved)
    (kept_at(tmp_path, 1) / table.name).write_bytes(intact)
    assert lost_among(tmp_path, saved) == saved
    delete(tmp_path, saved)
    assert not lost_among(tmp_path, saved)


def test_a_salvage_that_reads_everything_reports_the_loss_of_an_interrupted_one(
    tmp_path, monkeypatch
):
    table = add_table(tmp_path, 0, STATE, KEYS)
    intact = damage(tmp_path, table)
    with monkeypatch.context() as patch, pytest.raises(DiskFault, match="crash"):
        patch.setattr(Quarantine, "_rename", Mock(side_effect=DiskFault("crash")))
        start(tmp_path)
    table.write_bytes(intact)
    start(tmp_path)
    with opened(tmp_path) as engine:
        assert all(engine.get_many(KEYS))
    assert "some keys" in find_losses(tmp_path)[1]


@pytest.mark.parametrize(("key_bytes", "fits"), [(10, True), (8000, False)])
def test_a_table_gets_no_new_end_if_its_last_key_is_very_long(tmp_path, key_bytes, fits):
    rng = random.Random(1)
    with closing(RocksEngine(str(tmp_path))) as engine:
        engine.fill({key: rng.randbytes(300) for key in [*KEYS, b"n" * key_bytes]})
        engine.flush()
    (table,) = tmp_path.glob("*.sst")
    spoil_end(table)
    assert bool(renew_ends(tmp_path, find_sessions(tmp_path))) == fits


@pytest.mark.parametrize(
    "tables", [4, beyond("RocksDB ignores the ranges of up to three tables in level 0", 3)]
)
def test_an_unreadable_table_costs_no_keys_outside_its_range(tmp_path, tables):
    data, fresh = tmp_path / "data", tmp_path / "fresh"
    with closing(RocksEngine(str(data))) as engine:
        # Compaction would merge four tables.
        engine._rocks.set_options(disable_auto_compactions="true")
        for keys in [KEYS] * (tables - 1) + [KEYS[:1]]:
            engine.fill(dict.fromkeys(keys, b"value"))
            engine.flush()
    newest = max(data.glob("*.sst"))
    newest.write_bytes(bytes(newest.stat().st_size))
    salvage(data, fresh, 1, marks_of(1))
    with closing(RocksEngine(str(fresh), read_only=True)) as engine:
        assert [key for key in KEYS if engine.get(key) is None] == KEYS[:1]


@pytest.mark.parametrize(
    "is_accepted", [True, beyond("the mark of a deletion outlasts the loss", False)]
)
def test_erasure_removes_the_name_of_a_deleted_key_in_the_damaged_slots(salvaged, is_accepted):
    """docs/how-to/audit-and-erase.md states this limit. `is_accepted` is the state at the deletion."""
    if is_accepted:
        shutil.rmtree(kept_at(salvaged, 1))
    delete(salvaged, KEYS[:1])
    shutil.rmtree(kept_at(salvaged, 1), ignore_errors=True)
    with opened(salvaged) as engine:
        engine.erase()
        assert not [key for key, _ in engine.scan(b"", b"z") if key.endswith(KEYS[0])]
