"""Damage to records that the mark does not cover, because a crash has taken its newest writes."""

import itertools
import random

import pytest

from quoit.base.errors import DataLost, DiskFault
from quoit.quorum.agreement import EFFECTS, Entry
from quoit.sim.disk import PAGE_BYTES, SECTOR_BYTES, SimDisk
from quoit.storage import log_format as form
from quoit.storage.log import Log
from quoit.storage.salvage import Sole
from tests.unit.storage.helpers import (
    SEGMENT_BYTES,
    entries,
    new_disk,
    open_log,
    restart,
    update,
    write,
)

SEGMENT = form.segment_name(1)
SPARSE = Entry(2, 1, EFFECTS, bytes(PAGE_BYTES) + b"a bitmap, or a page of SQLite")


def after_power_cut(*acknowledged: Entry) -> SimDisk:
    """A disk whose mark knows only entry 1. Each further entry has its own record."""
    disk = new_disk()
    log, _ = open_log(disk)
    write(log, update(0, entries(1, 2), hard=(1, 1)))
    for entry in acknowledged:
        write(log, update(0, [entry]))
    disk.crash()
    return disk


def spoil(disk: SimDisk, page: int) -> None:
    disk.open(SEGMENT).pwrite(page * PAGE_BYTES, random.Random(1).randbytes(PAGE_BYTES))


@pytest.mark.parametrize("unreadable", [False, True])
def test_zeros_in_a_value_do_not_hide_a_spoiled_page(unreadable: bool) -> None:
    disk = after_power_cut(SPARSE, *entries(3, 20))
    if unreadable:
        disk.lose(SEGMENT, 1)
    else:
        spoil(disk, 1)
    with pytest.raises(DataLost):
        Log.open(disk, SEGMENT_BYTES, Sole(1, {0: (1, 1)}))
    assert restart(disk)[1].shards[0].must_reach >= 19


@pytest.mark.parametrize("sector", range(1, 9))
def test_a_torn_record_with_zeros_in_its_value_is_cut_off(sector: int) -> None:
    disk = after_power_cut(Entry(2, 1, EFFECTS, (bytes(400) + b"x") * 11))
    disk.open(SEGMENT).pwrite(sector * SECTOR_BYTES, bytes(SECTOR_BYTES))
    recovery = restart(disk)[1]
    assert recovery.torn_bytes and not recovery.damaged


@pytest.mark.parametrize("has_flushed", [False, True])
def test_a_sole_voter_notices_a_missing_segment_before_its_only_record(has_flushed: bool) -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    write(log, update(0, entries(1, 3), hard=(1, 1)))
    log.end_segment()
    last = log.prepare([update(0, entries(3, 4))])
    disk.open(form.segment_name(last.segment), create=True).pwrite(0, last.data)
    disk.kill()
    disk.remove(SEGMENT)
    if has_flushed:
        found = Log.open(disk, SEGMENT_BYTES, Sole(1, {0: (2, 1)}))[1].shards[0]
        assert (found.damaged, found.entries) == (False, entries(3, 4))
    else:
        with pytest.raises(DataLost):
            Log.open(disk, SEGMENT_BYTES, Sole(1, {0: (1, 1)}))


def test_a_value_that_has_the_magic_by_chance_does_not_hide_a_spoiled_page() -> None:
    value = form.MAGIC + random.Random(2).randbytes(PAGE_BYTES)
    disk = after_power_cut(Entry(2, 1, EFFECTS, value), *entries(3, 20))
    spoil(disk, 1)
    with pytest.raises(DataLost):
        Log.open(disk, SEGMENT_BYTES, Sole(1, {0: (1, 1)}))


@pytest.mark.parametrize("kind", [form.ORDINARY, form.FIRST])
@pytest.mark.parametrize("before_end", [4, 7, 8, 9, 100])
def test_an_old_record_in_an_uncleared_block_is_a_torn_tail(kind: int, before_end: int) -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    last = log.prepare([update(0, [SPARSE], hard=(1, 1))])
    old = form.encode_record(9, 0, kind, 1, b"x" * 200)
    disk.open(SEGMENT).pwrite(last.offset, last.data[:-before_end] + old)
    recovery = restart(disk)[1]
    assert recovery.torn_bytes and not recovery.damaged


@pytest.mark.parametrize("is_first", [False, True])
@pytest.mark.parametrize("value", [b"x" * 2000, (bytes(399) + b"x") * 5], ids=["dense", "sparse"])
def test_a_sole_voter_starts_whichever_sectors_of_a_write_arrive(
    value: bytes, is_first: bool
) -> None:
    for arrived in itertools.product([False, True], repeat=5):
        disk = new_disk()
        log, _ = open_log(disk)
        acknowledged = [] if is_first else entries(1, 2)
        if acknowledged:
            write(log, update(0, acknowledged, hard=(1, 1)))
        entry = Entry(len(acknowledged) + 1, 1, EFFECTS, value)
        last = log.prepare([update(0, [entry], hard=(1, 1))])
        file = disk.open(SEGMENT)
        whole = file.pread(0, last.offset) + last.data
        for at in itertools.compress(range(0, len(whole), SECTOR_BYTES), arrived):
            file.pwrite(at, whole[at : at + SECTOR_BYTES])
        recovery = Log.open(disk, SEGMENT_BYTES, Sole(1, {0: (0, 0)}))[1]
        assert not recovery.damaged and not recovery.mended
        kept = [one for shard in recovery.shards.values() for one in shard.entries]
        assert kept == acknowledged + [entry] * all(arrived)


# The following tests pin limits that storage-and-damage.md states.


def test_a_segment_that_vanishes_in_a_power_cut_takes_the_unmarked_records_unnoticed() -> None:
    disk = after_power_cut(*entries(2, 20))
    disk.remove(SEGMENT)
    recovery = Log.open(disk, SEGMENT_BYTES, Sole(1, {0: (1, 1)}, had_log=True))[1]
    assert "nothing is missing" in recovery.mended
    assert recovery.shards[0].entries == []


@pytest.mark.parametrize("whole_pages", [False, True])
def test_decay_in_the_last_record_can_look_like_a_torn_tail(whole_pages: bool) -> None:
    disk = new_disk()
    if whole_pages:
        disk.open(form.WHOLE_PAGES, create=True)
    log, _ = Log.open(disk, 4 * SEGMENT_BYTES)
    write(log, update(0, entries(1, 2), hard=(1, 1)))
    last = write(log, update(0, entries(2, 3, size=200) if whole_pages else [SPARSE]))
    disk.crash()
    disk.flip_at(SEGMENT, last.offset + 100)
    recovery = restart(disk)[1]
    assert recovery.torn_bytes and not recovery.damaged
    assert recovery.shards[0].entries == entries(1, 2)


def test_a_value_with_a_piece_of_a_log_hides_a_spoiled_page() -> None:
    value = form.encode_record(9, 0, form.ORDINARY, 1, b"x" * PAGE_BYTES)
    disk = after_power_cut(Entry(2, 1, EFFECTS, value), *entries(3, 20))
    spoil(disk, 1)
    recovery = restart(disk)[1]
    assert not recovery.damaged and recovery.shards[0].entries == entries(1, 2)


@pytest.mark.parametrize("whole_pages", [False, True])
def test_a_spoiled_page_of_an_unacknowledged_write_is_damage_unless_pages_are_whole(
    whole_pages: bool,
) -> None:
    disk = new_disk()
    if whole_pages:
        disk.open(form.WHOLE_PAGES, create=True)
    log, _ = Log.open(disk, 4 * SEGMENT_BYTES)
    write(log, update(0, entries(1, 2), hard=(1, 1)))
    last = log.prepare([update(0, [SPARSE])])
    disk.open(SEGMENT).pwrite(last.offset, last.data)
    spoil(disk, (last.offset + len(last.data) - 1) // PAGE_BYTES)
    recovery = restart(disk)[1]
    assert recovery.damaged != whole_pages
    assert recovery.shards[0].entries == entries(1, 2)


def test_damage_is_reported_again_if_the_log_went_on_behind_an_unsynced_start() -> None:
    def fail(operation: str, name: str) -> None:
        if (operation, name) == ("sync", form.segment_name(2)):
            raise DiskFault("the sync has failed")

    disk = after_power_cut()
    disk.on_step = fail
    with pytest.raises(DiskFault):
        restart(disk)
    assert not restart(disk)[1].damaged
    # Only this record says that segment 2 does not count.
    disk.flip_at(form.segment_name(3), 0)
    log, recovery = restart(disk)
    assert recovery.damaged
    write(log, update(0, entries(2, 9), healed=True))
    assert not restart(disk)[1].shards[0].damaged
    disk.crash()
    found = restart(disk)[1].shards[0]
    assert found.damaged and found.must_reach >= 8


@pytest.mark.parametrize("fault", ["shortened", "zeros", "an earlier page"])
def test_the_unmarked_end_of_a_segment_can_disappear_unnoticed(fault: str) -> None:
    disk = after_power_cut(*entries(2, 20, size=250))
    file = disk.open(SEGMENT)
    if fault == "shortened":
        file.truncate(PAGE_BYTES)
    else:
        page = bytes(PAGE_BYTES) if fault == "zeros" else file.pread(0, PAGE_BYTES)
        file.pwrite(PAGE_BYTES, page)
    recovery = restart(disk)[1]
    assert not recovery.damaged
    assert 1 < recovery.shards[0].entries[-1].index < 19


@pytest.mark.parametrize(("end", "is_noticed"), [(b"x", True), (b"\0", False)])
def test_decay_goes_unnoticed_in_a_last_record_that_ends_with_a_zero(
    end: bytes, is_noticed: bool
) -> None:
    disk = after_power_cut(Entry(2, 1, EFFECTS, b"the value" * 20 + end))
    disk.flip_at(SEGMENT, disk.open(SEGMENT).pread(0, PAGE_BYTES).index(b"the value"))
    recovery = restart(disk)[1]
    assert recovery.damaged == is_noticed
    assert recovery.shards[0].entries == entries(1, 2)


@pytest.mark.parametrize("size", [600, 20])
def test_decay_in_the_head_of_the_last_record_is_noticed(size: int) -> None:
    for at in range(form.RECORD_HEAD):
        disk = new_disk()
        log, _ = open_log(disk)
        write(log, update(0, entries(1, 2), hard=(1, 1)))
        last = write(log, update(0, [Entry(2, 1, EFFECTS, b"x" * size)]))
        disk.crash()
        disk.flip_at(SEGMENT, last.offset + at)
        recovery = restart(disk)[1]
        assert recovery.damaged and recovery.shards[0].must_reach >= 2


@pytest.mark.parametrize("is_first", [True, False], ids=["first item", "second item"])
@pytest.mark.parametrize("before_end", [1, 13])
def test_decay_in_an_item_that_begins_at_the_end_of_a_sector_is_noticed(
    before_end: int, is_first: bool
) -> None:
    """The changed bit is the only one that the item has set in this sector."""
    disk = new_disk()
    log, _ = open_log(disk)
    first = write(log, update(0, entries(1, 2), hard=(1, 1)))
    item_at = 2 * SECTOR_BYTES - before_end
    heads = form.ITEM_HEAD + form.RECORD_HEAD * (1 + is_first)
    filler = Entry(2, 1, EFFECTS, b"x" * (item_at - first.offset - len(first.data) - heads))
    if is_first:
        write(log, update(0, [filler]))
    write(log, update(0, [filler] * (not is_first) + entries(3, 4)))
    disk.crash()
    file = disk.open(SEGMENT)
    assert file.pread(item_at, before_end) == b"\1".ljust(before_end, b"\0")
    file.pwrite(item_at, b"\0")
    recovery = restart(disk)[1]
    assert recovery.damaged and recovery.shards[0].must_reach >= 3
