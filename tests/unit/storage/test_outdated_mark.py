"""Damage to records that the mark does not cover, because a crash has taken its newest writes."""

import random

import pytest

from quoit.base.errors import DataLost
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


@pytest.mark.parametrize("unreadable", [False, True])
def test_zeros_in_a_value_do_not_hide_a_spoiled_page(unreadable: bool) -> None:
    disk = after_power_cut(SPARSE, *entries(3, 20))
    if unreadable:
        disk.lose(SEGMENT, 1)
    else:
        disk.open(SEGMENT).pwrite(PAGE_BYTES, random.Random(1).randbytes(PAGE_BYTES))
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
