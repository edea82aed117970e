"""What tests/contract/ cannot see of the engine on RocksDB."""

import contextlib
import itertools
import os
import random
import re
import time

import pytest

from quoit.base import limits
from quoit.base.errors import DiskFull
from quoit.runtime.spares import forget_options
from quoit.storage.engine import RocksEngine


def table_bytes(place):
    total = 0
    for table in place.glob("*.sst"):
        with contextlib.suppress(FileNotFoundError):  # RocksDB may delete it meanwhile.
            total += table.stat().st_size
    return total


def until(condition):
    """RocksDB deletes old tables in the background."""
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, "it does not happen"
        time.sleep(0.01)


def test_the_end_of_a_scan_deletes_no_files_on_the_event_loop(tmp_path):
    """It would take seconds after a scan of gigabytes. RocksDB writes its options to a file."""
    RocksEngine(str(tmp_path)).close()
    options = max(tmp_path.glob("OPTIONS-*"))
    assert "avoid_unnecessary_blocking_io=true" in options.read_text()


def test_no_write_waits_for_a_compaction_however_many_tables_are_new(tmp_path):
    """A full disk gets a small table each second while clients delete. Once there is room again, the first
    write would wait until all tables are merged, and block the event loop."""
    free = 1 << 20
    engine = RocksEngine(str(tmp_path), lambda: free)
    for number in range(40):
        engine.write([([], {b"m%d" % number: b"v"})])
        engine.flush()
    assert len(engine.tables()) == 40
    options = max(tmp_path.glob("OPTIONS-*"))
    limits = re.findall(r"level0_(?:slowdown|stop)_writes_trigger=(\d+)", options.read_text())
    assert len(limits) == 2 and min(map(int, limits)) > 1_000_000
    engine.close()


@pytest.mark.slow
def test_a_start_merges_tables_only_if_the_disk_has_room(tmp_path):
    """The merge would take the last room from the log and from other programs, and then fail."""
    with contextlib.closing(RocksEngine(str(tmp_path), lambda: 1 << 20)) as engine:
        for _ in range(5):
            engine.write([([], {b"m": b"v"})])
            engine.flush()
    forget_options(tmp_path)
    with contextlib.closing(RocksEngine(str(tmp_path), lambda: 1 << 20)) as engine:
        time.sleep(0.1)
        assert len(engine.new_tables()) == 5
    forget_options(tmp_path)
    with contextlib.closing(RocksEngine(str(tmp_path))) as engine:
        until(lambda: not engine.new_tables())


@pytest.mark.slow
def test_a_flush_without_room_changes_nothing_and_works_later(tmp_path):
    """RocksDB would refuse all writes after it. It must not begin one by itself, either."""
    free = 1 << 20
    engine = RocksEngine(str(tmp_path), lambda: free)
    for number in range(80):  # more than RocksDB usually keeps in memory
        engine.write([([], {b"m%d" % number: b"v" * 1_000_000})])
    with pytest.raises(DiskFull, match="make room"):
        engine.flush()
    assert not list(tmp_path.glob("*.sst"))
    engine.write([([], {b"m0": b"new"})])
    assert engine.get(b"m0") == b"new"
    free = 1 << 30
    engine.flush()
    assert list(tmp_path.glob("*.sst"))
    engine.close()


def test_deleted_data_give_their_room_back_on_a_full_disk(tmp_path):
    free = 1 << 30
    engine = RocksEngine(str(tmp_path), lambda: free)
    engine.write([([], {b"m%d" % number: os.urandom(100_000) for number in range(20)})])
    engine.flush()
    free = 1 << 18
    engine.write([([], {b"m%d" % number: os.urandom(100_000) for number in range(20)})])
    engine.compact()
    assert engine.bytes_used() > 2_000_000, "there is no room for a compaction"
    engine.write([([(b"m", b"n")], {})])
    engine.flush()
    engine.compact()
    until(lambda: table_bytes(tmp_path) < 100_000)
    engine.close()


@pytest.mark.slow
def test_half_of_the_data_of_a_full_disk_can_be_deleted(tmp_path):
    """The other half does not fit into the free space, so it has to be written again in steps."""
    disk = 20_000_000

    def free():
        return disk - table_bytes(tmp_path)

    engine = RocksEngine(str(tmp_path), free)
    keys = [b"m%05d" % number for number in range(1_440)]
    engine.write([([], {key: os.urandom(10_000) for key in keys})])
    disk = 100_000_000
    engine.flush()
    engine.compact()
    disk = 20_000_000
    engine.write([([], dict.fromkeys(keys[::2]))])
    engine.flush()
    assert free() < 6_000_000
    engine.compact()
    until(lambda: free() > 12_000_000)
    assert [key for key, _ in engine.scan(b"m", b"n")] == keys[1::2]
    engine.close()


@pytest.mark.slow
def test_enough_room_is_kept_to_merge_all_new_tables(tmp_path):
    """They can only be merged together, and before that no deleted record gives its room back."""
    disk = 30_000_000
    seconds = itertools.count()

    def free():
        return disk - table_bytes(tmp_path)

    engine = RocksEngine(str(tmp_path), free, lambda: next(seconds))

    def is_quiet():
        """RocksDB's threads compact and delete tables, too. What is free must not depend on their speed."""
        number = engine._rocks.db.property_int_value
        compacts = number("rocksdb.num-running-compactions") or (
            number("rocksdb.compaction-pending") and not engine._room._holds
        )
        return not compacts and table_bytes(tmp_path) == number("rocksdb.live-sst-files-size")

    keys = [b"m%05d" % number for number in range(300)]
    random.Random(1).shuffle(keys)
    written = 0
    # As a node does it: it also keeps free what has to be flushed.
    while free() > engine.reserve_bytes + 4_000_000:
        new = keys[written : written + 20]
        engine.write([([], {key: os.urandom(100_000) for key in new})])
        engine.flush()
        written += 20
        until(is_quiet)
        if engine.wants_compaction:
            engine.compact()
            until(is_quiet)
    assert written * 100_000 > disk * 2 // 3
    engine.write([([], dict.fromkeys(keys[:written:2]))])
    engine.flush()

    def has_room():
        # A node does that after each flush, and some attempts are postponed.
        engine.compact()
        return free() > disk * 55 // 100

    until(has_room)
    engine.close()


def test_the_room_of_a_deleted_range_comes_back_without_further_writes(tmp_path):
    engine = RocksEngine(str(tmp_path))
    engine.write([([], {b"m%d" % number: os.urandom(100_000) for number in range(20)})])
    engine.write([([], {b"x": b"stays"})])
    engine.flush()
    assert not engine.wants_compaction
    engine.write([([(b"m", b"n")], {})])
    assert engine.wants_compaction
    engine.flush()
    engine.compact()
    assert not engine.wants_compaction
    until(lambda: table_bytes(tmp_path) < 100_000)
    assert engine.get(b"x") == b"stays"
    engine.close()


def test_no_scan_passes_over_many_deleted_records_after_a_compaction(tmp_path):
    engine = RocksEngine(str(tmp_path))
    keys = [b"m%d" % number for number in range(25_000)]
    engine.write([([], dict.fromkeys(keys, b"v"))])
    engine.write([([], dict.fromkeys(keys[:15_000]))])
    assert not engine.wants_compaction, "few records were deleted"
    engine.write([([], dict.fromkeys(keys[15_000:]))])
    assert engine.wants_compaction
    engine.flush()
    assert engine.tables()
    engine.compact()
    assert not engine.wants_compaction
    assert not engine.tables()
    engine.close()


def test_a_compaction_without_room_is_tried_again_when_there_is_more(tmp_path):
    """Each attempt reads as much data as the disk has room for."""
    free = 1 << 40
    engine = RocksEngine(str(tmp_path), lambda: free)
    engine.write([([], {b"m%d" % number: os.urandom(100_000) for number in range(20)})])
    engine.write([([], {b"n": b"1"})])
    engine.flush()
    engine.write([([(b"m1", b"m2"), (b"n", b"o")], {})])
    engine.flush()
    free = 1 << 19
    assert engine.wants_compaction
    engine.compact()
    assert not engine.wants_compaction
    free = 1 << 30
    assert engine.wants_compaction
    engine.compact()
    assert not engine.wants_compaction
    assert engine.bytes_used() < 1_000_000
    engine.close()


def test_a_large_disk_needs_no_room_for_a_copy_of_all_data(tmp_path, monkeypatch):
    free = 1 << 40
    engine = RocksEngine(str(tmp_path), lambda: free)
    engine.write([([], {b"m%d" % number: os.urandom(100_000) for number in range(20)})])
    engine.flush()
    engine.write([([(b"m1", b"m2")], {})])
    engine.flush()
    free = 3 << 30
    monkeypatch.setattr(engine._rocks, "table_bytes", lambda: 10 << 30)
    monkeypatch.setattr(engine, "scan", None)
    engine.compact()
    assert not engine.wants_compaction
    assert engine.bytes_used() < 1_000_000
    engine.close()


def test_a_few_deletions_are_no_reason_to_read_or_write_all_data(tmp_path, monkeypatch):
    """The node may ask every ten seconds, because deletions that are only buffered want a flush, too."""
    free = 1 << 40
    engine = RocksEngine(str(tmp_path), lambda: free)
    engine.write([([], {b"m%d" % number: os.urandom(1_000) for number in range(20)})])
    engine.write([([], {b"m1": None})])
    engine.flush()
    tables = engine.tables()
    free = 1 << 30
    monkeypatch.setattr(engine, "scan", None)
    engine.compact()
    assert engine.tables() == tables
    engine.close()


def test_a_compaction_leaves_some_room_to_others(tmp_path):
    free = 1 << 40
    engine = RocksEngine(str(tmp_path), lambda: free)
    engine.write([([], {b"m%d" % number: os.urandom(100_000) for number in range(20)})])
    engine.write([([], {b"m1": None})])
    engine.flush()
    tables = engine.tables()
    free = 2_050_000
    engine.compact()
    assert engine.tables() == tables
    free = 2_400_000
    engine.compact()
    assert engine.tables() != tables
    engine.close()


def never_compacts_by_itself(engine, monkeypatch):
    """RocksDB's thread is slower than the clients, as on a busy machine."""
    monkeypatch.setattr(engine._room, "hold_back", lambda size: None)
    engine._rocks.set_options(disable_auto_compactions="true")


@pytest.mark.slow
def test_writes_do_not_outrun_the_merging_of_new_tables(tmp_path, monkeypatch):
    """Once the new tables are larger than the free space, no deletion gives its room back."""
    disk = 20_000_000

    def free():
        return disk - table_bytes(tmp_path)

    engine = RocksEngine(str(tmp_path), free)
    never_compacts_by_itself(engine, monkeypatch)
    keys = [b"m%05d" % number for number in range(200)]
    random.Random(1).shuffle(keys)
    written = 0
    while free() > engine.reserve_bytes + 2_000_000:
        engine.write([([], {key: os.urandom(100_000) for key in keys[written : written + 10]})])
        engine.flush()
        written += 10
    engine.write([([], dict.fromkeys(keys[:written:2]))])
    engine.flush()
    engine.compact()
    assert engine.new_tables() == []
    until(lambda: table_bytes(tmp_path) < written * 60_000)
    engine.close()


def with_many_new_tables(place, free, monkeypatch):
    """An engine on a disk of 20 MB, whose new tables have 4 MB."""
    engine = RocksEngine(str(place), free)
    never_compacts_by_itself(engine, monkeypatch)
    for table in range(2):
        engine.write([([], {b"m%02d%d" % (key, table): os.urandom(100_000) for key in range(20)})])
        engine.flush()
    return engine


@pytest.mark.slow
def test_writes_resume_without_a_flush_when_rocksdb_has_caught_up(tmp_path, monkeypatch):
    engine = with_many_new_tables(tmp_path, lambda: 20_000_000, monkeypatch)
    assert engine.reserve_bytes > 4_000_000
    engine._rocks.db.delete_range(b"m05", b"n")
    engine._rocks.db.compact_range(None, None)
    assert engine.reserve_bytes <= 20_000_000 // 8
    engine.close()


def test_little_room_is_kept_for_a_merge_that_cannot_begin(tmp_path, monkeypatch):
    free = 20_000_000
    engine = with_many_new_tables(tmp_path, lambda: free, monkeypatch)
    free = 4_000_000
    assert engine.reserve_bytes <= 20_000_000 // 8
    engine.close()


@pytest.mark.slow
def test_a_compaction_is_tried_again_as_soon_as_its_first_step_fits(tmp_path, monkeypatch):
    """It may have found the disk full only because old tables or segments were not removed yet."""
    free = 20_000_000
    engine = with_many_new_tables(tmp_path, lambda: free, monkeypatch)
    engine.write([([], {b"m000": None})])
    engine.flush()
    free = 4_000_000
    engine.compact()
    assert not engine.wants_compaction
    free = 6_000_000
    assert engine.wants_compaction
    engine.compact()
    assert engine.new_tables() == []
    engine.close()


def test_a_compaction_that_is_no_longer_needed_is_not_wanted_for_ever(tmp_path, monkeypatch):
    """The node would flush every ten seconds."""
    free = 20_000_000
    engine = with_many_new_tables(tmp_path, lambda: free, monkeypatch)
    free = 1_000_000
    engine.compact()
    free = 1 << 30
    engine.compact()  # This one only merges the new tables.
    engine.compact()
    assert not engine.wants_compaction
    engine.close()


@pytest.mark.parametrize("disk", [8 << 30, 16 << 30, 30 << 30, 1 << 40])
def test_deletions_give_their_room_back_when_only_the_reserve_is_free(tmp_path, disk):
    """The node refuses writes then, although a large disk has hundreds of megabytes left."""
    free = disk
    engine = RocksEngine(str(tmp_path), lambda: free)
    engine.write([([], {b"m%02d" % number: os.urandom(100_000) for number in range(20)})])
    engine.flush()
    free = engine.reserve_bytes + limits.DISK_RESERVE_BYTES
    engine.write([([], {b"m%02d" % number: None for number in range(15)})])
    engine.flush()
    engine.compact()
    assert engine._rocks.db.property_int_value("rocksdb.live-sst-files-size") < 1_000_000
    engine.close()


@pytest.mark.parametrize("work", [RocksEngine.compact, RocksEngine.erase])
def test_clients_do_not_get_the_room_that_a_running_compaction_needs(tmp_path, work):
    """A full node compacts after each flush, so they would take a part of it each time."""
    seen = []

    def now_s():
        seen.append(engine.reserve_bytes)
        return 0.0

    engine = RocksEngine(str(tmp_path), lambda: 100_000_000, now_s)
    engine.write([([], {b"m": b"v"})])
    engine.flush()
    before = engine.reserve_bytes
    work(engine)
    assert min(seen) >= before > 0
    engine.close()
