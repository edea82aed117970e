"""A copy or a digest keeps the old tables on the disk, so a rewrite can run out of room."""

import os
from contextlib import closing

import pytest

from quoit.storage.engine import RocksEngine
from quoit.storage.room import Room

FREE = 8_000_000
KEYS = [b"m%04d" % key for key in range(1_600)]


class Machine:
    """An engine on a tight disk, with deletions that wait for a rewrite. It stands in for RocksDB's handle,
    because only root could mount a disk that is really full. RocksDB counts a failed compaction, and
    rocksdict does not raise."""

    def __init__(self, path):
        self.free, self.now_s = 5 * FREE, 0.0
        self.is_failing = False
        self.errors = self.takes_s = 0
        self.engine = engine = RocksEngine(str(path), lambda: self.free, lambda: self.now_s)
        self.db, engine._rocks.db = engine._rocks.db, self
        engine.write([([], {key: os.urandom(10_000) for key in KEYS})])
        engine.erase()
        engine.write([([], dict.fromkeys(KEYS[::4]))])
        engine.flush()
        self.free = FREE

    def __getattr__(self, name):
        return getattr(self.db, name)

    def compact_range(self, *args):
        if self.is_failing:
            self.errors += 1
            self.now_s += 1
        else:
            self.now_s += self.takes_s
            self.db.compact_range(*args)

    def property_int_value(self, name):
        if name == "rocksdb.background-errors":
            return self.errors
        return self.db.property_int_value(name)

    def idle(self):
        """Compact whenever the engine wants it, as a node without writes does."""
        for _ in range(10):
            self.now_s += 60
            if self.engine.wants_compaction:
                self.engine.compact()


@pytest.fixture
def machine(tmp_path, monkeypatch):
    # RocksDB's own compactions stay off, so the tables do not depend on timing.
    monkeypatch.setattr(Room, "hold_back", lambda room, size: None)
    # An enlarged disk would be another reason to compact.
    monkeypatch.setattr(Room, "changed_size", lambda room: None)
    machine = Machine(tmp_path)
    with closing(machine.engine):
        yield machine


@pytest.mark.slow
def test_a_rewrite_beside_a_scan_takes_more_room_than_is_free(machine):
    """A documented limit."""
    engine = machine.engine
    before = engine.bytes_used()
    scan = engine.scan(KEYS[1], KEYS[2])
    engine.compact()
    grown = engine.bytes_used() - before
    assert len(list(scan)) == 1
    assert grown > FREE


@pytest.mark.slow
def test_a_rewrite_that_has_found_the_disk_full_goes_on_when_there_is_room(machine):
    before = machine.engine.bytes_used()
    machine.is_failing = True
    machine.engine.compact()
    machine.free = 0
    machine.idle()
    machine.is_failing, machine.free = False, FREE
    machine.idle()
    assert machine.engine.bytes_used() < before * 0.8
    assert not machine.engine.wants_compaction


@pytest.mark.slow
@pytest.mark.parametrize("free", [FREE, 100 << 30])
def test_a_rewrite_that_never_fits_does_not_fill_the_disk_for_ever(machine, free):
    machine.free = free
    machine.engine.write([([(KEYS[0], KEYS[9])], {})])
    machine.is_failing = True
    machine.engine.compact()
    machine.idle()
    errors = machine.errors
    machine.idle()
    assert machine.errors == errors


@pytest.mark.slow
@pytest.mark.parametrize("free", [FREE, 100 << 30])
def test_only_a_tight_disk_lets_flushall_wait_after_a_failed_rewrite(machine, free):
    """The pause is nine times as long as the rewrite, so it can last for hours on a large disk."""
    engine = machine.engine
    machine.is_failing = True
    engine.erase()
    machine.is_failing, machine.free = False, free
    engine.write([([(b"m", b"n")], {})])
    assert engine.wants_compaction == (free > FREE)
    engine.compact()
    assert (engine._rocks.table_bytes() < 1_000_000) == (free > FREE)
    assert not engine.wants_compaction


@pytest.mark.slow
def test_flushall_waits_nine_times_as_long_as_the_last_rewrite_on_a_tight_disk(machine):
    """A documented limit."""
    engine = machine.engine
    machine.free, machine.takes_s = 1 << 30, 60
    engine.erase()
    took_s = machine.now_s
    engine.write([([(b"m", b"n")], {})])
    engine.compact()
    machine.now_s += 9 * took_s - 1
    assert not engine.wants_compaction
    machine.now_s += 1
    assert engine.wants_compaction


@pytest.mark.slow
@pytest.mark.parametrize("free", [FREE, 1 << 30])
@pytest.mark.parametrize("is_range", [True, False])
def test_a_failed_rewrite_is_repeated_even_if_the_disk_has_got_much_room(machine, free, is_range):
    engine = machine.engine
    many = dict.fromkeys(b"m%04d" % key for key in range(21_000))
    engine.write([([(b"m", b"n")], {}) if is_range else ([], many)])
    machine.is_failing, machine.free = True, free
    engine.compact()
    assert machine.errors
    machine.is_failing, machine.free = False, 100 << 30
    machine.idle()
    assert engine._rocks.table_bytes() < 1_000_000
    assert not engine.wants_compaction
