"""Flushes and compactions count on the same free space. Some of these tests pin documented limits
(docs/explanation/storage-and-damage.md, "A full disk")."""

import os
import random
import re
from contextlib import closing, contextmanager

import pytest

from quoit.base.errors import DiskFull
from quoit.storage.compactor import Compactor
from quoit.storage.engine import RocksEngine
from quoit.storage.room import Room

FREE = 5_000_000
TIGHT = 4_300_000


def write(engine: RocksEngine, size: int) -> None:
    engine.write([([], {b"m%d" % key: os.urandom(100_000) for key in range(size // 100_000)})])


@pytest.mark.slow
@pytest.mark.parametrize("rewrite", [RocksEngine.compact, RocksEngine.erase])
@pytest.mark.parametrize("old_bytes", [100_000, 1_000_000], ids=["few tables", "crowded"])
def test_a_compaction_waits_while_a_flush_has_no_room(tmp_path, rewrite, old_bytes):
    free = FREE
    with closing(RocksEngine(str(tmp_path), lambda: free)) as engine:
        engine.write([([], {b"m0": b"old", b"s": os.urandom(old_bytes)})])
        engine.flush()
        tables = engine.tables()
        engine.write([([(b"s", b"t")], {})])
        write(engine, FREE + 1_000_000)
        with pytest.raises(DiskFull):
            engine.flush()
        rewrite(engine)
        assert engine.tables() == tables
        free = 10 * FREE
        assert engine.wants_compaction
        rewrite(engine)
        assert max(last for _, _, last in engine.tables()) < b"s"


def test_a_compaction_counts_the_table_that_it_has_to_flush(tmp_path):
    with closing(RocksEngine(str(tmp_path), lambda: FREE)) as engine:
        engine.write([([], {b"m1-old": os.urandom(3_000_000)})])
        engine.flush()
        write(engine, 3_000_000)
        engine.compact()
        assert len(engine.new_tables()) == 2, "the disk has no room to merge them"


def test_a_compaction_frees_room_if_what_did_not_fit_was_deleted(tmp_path):
    with closing(RocksEngine(str(tmp_path), lambda: FREE)) as engine:
        write(engine, 3_000_000)
        engine.flush()
        write(engine, FREE + 1_000_000)
        engine.write([([(b"m", b"n")], {})])
        engine.compact()
        assert not engine.tables()


def test_a_range_that_is_deleted_during_a_compaction_waits_for_room(tmp_path, monkeypatch):
    @contextmanager
    def write_meanwhile(compactor):
        yield
        engine.write([([(b"m", b"n")], {})])
        write(engine, FREE + 1_000_000)

    monkeypatch.setattr(Compactor, "_small_steps", write_meanwhile)
    with closing(RocksEngine(str(tmp_path), lambda: FREE)) as engine:
        engine.compact()
        assert not engine.tables()
        assert engine.wants_compaction


def test_a_flush_takes_the_room_that_a_compaction_has_counted_on(tmp_path, monkeypatch):
    small_steps = Compactor._small_steps
    used = []

    def flush_first(compactor):
        write(engine, 3_000_000)
        engine.flush()
        used.append(engine.bytes_used())
        return small_steps(compactor)

    monkeypatch.setattr(Compactor, "_small_steps", flush_first)
    with closing(RocksEngine(str(tmp_path), lambda: FREE)) as engine:
        write(engine, 3_000_000)
        engine.flush()
        engine.compact()
    assert used[0] > FREE


def scattered(draw) -> list[dict]:
    """16 MB of data, and changes all over them."""
    return [{b"m" + draw(6): draw(10_000) for _ in range(count)} for count in (1_600, 50)]


def ends_of_a_queue(draw) -> list[dict]:
    """16 MB of data, and a change at each end."""
    return [
        {b"m%04d" % key: draw(10_000) for key in range(1_600)},
        {b"m0000": None, b"m1599": b"new"},
    ]


def largest_step(place, monkeypatch, left: int = TIGHT, shape=scattered) -> int:
    """The most bytes that one step writes when the engine merges a new table with only `left` bytes free."""
    # RocksDB's own compactions stay off, so the tables do not depend on timing.
    monkeypatch.setattr(Room, "hold_back", lambda room, size: None)
    data, changes = shape(random.Random(0).randbytes)
    free = 10 * FREE
    with closing(RocksEngine(str(place), lambda: free)) as engine:
        engine.write([([], data)])
        engine.flush()
        engine.erase()
        engine.write([([], changes)])
        engine.flush()
        free = left
        engine.compact()
        assert not engine.new_tables()
    _erased, *steps = re.findall(r'"total_output_size": (\d+)', (place / "LOG").read_text())
    return max(map(int, steps))


@pytest.mark.slow
def test_a_compaction_takes_steps_that_fit_on_a_tight_disk(tmp_path, monkeypatch):
    assert largest_step(tmp_path, monkeypatch) < TIGHT


@pytest.mark.slow
def test_an_ordinary_step_can_exceed_the_room_that_the_engine_expects(tmp_path, monkeypatch):
    monkeypatch.setattr(Compactor, "_limit_steps", lambda compactor, tables: None)
    assert largest_step(tmp_path, monkeypatch) > TIGHT


@pytest.mark.slow
@pytest.mark.parametrize("left", [TIGHT, 3 * TIGHT])
def test_a_step_leaves_out_the_tables_between_two_changes(tmp_path, monkeypatch, left):
    assert largest_step(tmp_path, monkeypatch, left, ends_of_a_queue) < TIGHT


@pytest.mark.slow
def test_rewrites_of_a_queue_do_not_pile_up_small_tables(tmp_path, monkeypatch):
    monkeypatch.setattr(Room, "hold_back", lambda room, size: None)
    draw = random.Random(0).randbytes
    keys = [b"m%04d" % key for key in range(1_620)]
    with closing(RocksEngine(str(tmp_path), lambda: 3 * TIGHT)) as engine:
        for first in range(0, 1_600, 400):
            engine.write([([], {key: draw(10_000) for key in keys[first : first + 400]})])
            engine.erase()
        before = len(engine.tables())
        for turn in range(20):
            engine.write([([], {keys[turn]: None, keys[1_600 + turn]: b"new"})])
            engine.compact()
        assert len(engine.tables()) <= before + 4
        assert [key for key, _ in engine.scan(b"m", b"n")] == keys[20:]


@pytest.mark.slow
def test_scattered_changes_are_merged_in_ordinary_steps_if_those_fit(tmp_path, monkeypatch):
    """Steps of one table would add four times as much to `LOG`, which is on the same disk."""
    assert TIGHT < largest_step(tmp_path, monkeypatch, 4 * TIGHT) < 4 * TIGHT


def test_deleted_ranges_do_not_each_flush_unrelated_writes(tmp_path, monkeypatch):
    monkeypatch.setattr(Room, "hold_back", lambda room, size: None)
    merge = Compactor._merge

    def write_meanwhile(compactor, low, high, options):
        merge(compactor, low, high, options)
        engine.write([([], {b"x" + low: b""})])

    monkeypatch.setattr(Compactor, "_merge", write_meanwhile)
    with closing(RocksEngine(str(tmp_path), lambda: 1 << 30)) as engine:
        write(engine, 1_000_000)
        engine.flush()
        engine.write([([(b"m%d" % key, b"m%d." % key) for key in range(10)], {})])
        engine.compact()
        assert not engine.tables()
