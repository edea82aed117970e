"""On a large disk, RocksDB takes steps of 25 tables, for which a nearly full one has no room. These tests
shrink the tables, so that 64 MiB become 64 KiB."""

import random
import re
from contextlib import closing

import pytest

from quoit.storage import compactor, rocks
from quoit.storage.engine import RocksEngine
from quoit.storage.room import Room

TABLE = 64 * 1024
LEFT = 18 * TABLE
KEYS = [b"m%04d" % key for key in range(2_400)]


class Store:
    """24 tables in the last level, on a large disk with LEFT free bytes."""

    def __init__(self, place) -> None:
        self._messages = place / "LOG"
        self._draw = random.Random(0).randbytes
        self.free = 1 << 40
        self.engine = RocksEngine(str(place), lambda: self.free)
        self.engine._rocks.set_options(max_bytes_for_level_base=str(4 * TABLE))
        self.change(KEYS)
        self.change(KEYS[:1])
        self.engine.erase()
        self._last_table = max(self.engine.levels())
        self.free = LEFT

    def change(self, keys: list[bytes]) -> None:
        self.engine.write([([], {key: self._draw(TABLE // 110) for key in keys})])
        self.engine.flush()

    def largest_step(self) -> int:
        """Close the engine, and return the most bytes that a step has written since the disk was filled."""
        self.engine.close()
        number = int(self._last_table.removesuffix(".sst"))
        messages = self._messages.read_text().partition(f'"file_number": {number},')[2]
        _erased, *steps = re.findall(r'"total_output_size": (\d+)', messages)
        return max(map(int, steps))


@pytest.fixture
def store(tmp_path, monkeypatch):
    monkeypatch.setattr(rocks, "_TABLE_BYTES", TABLE)
    monkeypatch.setattr(compactor, "SCARCE_BYTES", 4 * TABLE)
    # RocksDB's own compactions stay off, so the tables do not depend on timing.
    monkeypatch.setattr(Room, "hold_back", lambda room, size: None)
    store = Store(tmp_path)
    with closing(store.engine):
        yield store


@pytest.mark.slow
def test_the_merge_before_a_rewrite_fits(store):
    store.change(KEYS[::50])
    store.engine.erase()
    assert store.largest_step() < LEFT


def test_an_early_merge_of_new_tables_fits(store):
    store.change(KEYS[::100] + KEYS[-150:])
    assert store.engine.wants_compaction
    store.engine.compact()
    assert store.largest_step() < LEFT


def test_the_merge_of_a_deleted_range_fits(store):
    store.engine.write([([(KEYS[10], KEYS[20])], {})])
    store.change(KEYS[::50])
    store.engine.compact()
    assert store.largest_step() < LEFT


def test_joining_small_tables_fits_after_new_writes(store, monkeypatch):
    monkeypatch.setattr(compactor, "small_neighbours", lambda tables, size: [(KEYS[0], KEYS[50])])
    store.change(KEYS[::50])
    store.engine._compactor._join_small_tables()
    assert store.largest_step() < LEFT


@pytest.mark.slow
def test_a_step_that_rocksdb_takes_with_its_own_limit_may_not_fit(store):
    """This pins a documented limit (docs/explanation/storage-and-damage.md, "A full disk")."""
    store.engine.erase()
    store.change(KEYS[::50])
    store.engine._rocks.db.compact_range(None, None)
    assert store.largest_step() > LEFT


def limits_set_for_many_ranges(store, monkeypatch) -> list[int]:
    """Each limit, in tables, that RocksDB gets while the engine merges 50 deleted ranges. RocksDB syncs
    several files for each of them, and holds the GIL meanwhile."""
    limits = []
    set_options = store.engine._rocks.set_options

    def note(**options: str) -> None:
        limits.append(int(options["max_compaction_bytes"]) // TABLE)
        set_options(**options)

    monkeypatch.setattr(store.engine._rocks, "set_options", note)
    store.engine.write([([(key, key + b"\0") for key in KEYS[:50]], {})])
    store.engine.flush()
    store.engine.compact()
    assert not store.engine.wants_compaction
    return limits


def test_many_deleted_ranges_share_one_change_of_the_limit(store, monkeypatch):
    assert limits_set_for_many_ranges(store, monkeypatch) == [5, 25]


def test_the_limit_stays_if_all_tables_fit_into_the_free_space(store, monkeypatch):
    store.free = 100 * TABLE
    assert limits_set_for_many_ranges(store, monkeypatch) == []
