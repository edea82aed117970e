"""Torn tails against damage, byte by byte; what a damaged log still knows; missing files."""

import random
from contextlib import suppress

import pytest

from quoit.base.errors import DataLost, DiskFault
from quoit.quorum.agreement import CONFIG, Entry, HardState
from quoit.quorum.members import Members, encode_members
from quoit.sim.disk import PAGE_BYTES, SimDisk
from quoit.storage import log_format as form
from quoit.storage.api import ShardUpdate
from quoit.storage.log import Log, Write
from quoit.storage.mark import SLOT_BYTES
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

MARK = "synced.mark"


def three_writes() -> tuple[SimDisk, list[Write]]:
    disk = new_disk()
    log, _ = open_log(disk)
    writes = [
        write(log, update(0, entries(1, 3), hard=(4, 2)), update(1, entries(1, 2), hard=(7, 1))),
        write(log, update(0, entries(3, 4, size=60))),
        write(log, update(1, entries(2, 4)), update(0, hard=(5, 3))),
    ]
    return disk, writes


def wipe_marks(disk: SimDisk) -> None:
    file = disk.open(MARK)
    for slot in range(4):
        file.pwrite(slot * SLOT_BYTES, bytes(16))
    file.sync()


@pytest.mark.slow
def test_every_flipped_byte_of_a_synced_record_is_found() -> None:
    _, writes = three_writes()
    for which, made in enumerate(writes):
        kept = [[], entries(1, 3), entries(1, 3) + entries(3, 4, size=60)][which]
        for at in range(len(made.data)):
            disk, _ = three_writes()
            disk.flip_at(form.segment_name(made.segment), made.offset + at, at % 8)
            _, recovery = restart(disk)
            assert recovery.damaged
            found = recovery.shards[0]
            assert found.damaged and found.entries == kept
            assert (found.must_reach, found.must_term) == (3, 5)
            assert found.hard_state == HardState(5, 3)
            other = recovery.shards[1]
            assert other.damaged and other.must_reach == 3
            assert other.hard_state == HardState(7, 1)
            assert "does not vote, lead or acknowledge writes" in recovery.notes[0]


def test_every_cut_of_an_unsynced_record_is_a_torn_tail() -> None:
    disk, writes = three_writes()
    last = writes[-1]
    for cut in range(len(last.data)):
        disk = new_disk()
        log, _ = open_log(disk)
        write(log, update(0, entries(1, 3), hard=(4, 2)), update(1, entries(1, 2), hard=(7, 1)))
        made = log.prepare([update(0, entries(3, 4, size=60), hard=(9, 9)), update(1, hard=(9, 9))])
        disk.open(form.segment_name(made.segment)).pwrite(made.offset, made.data[:cut])
        _, recovery = restart(disk)
        assert not recovery.damaged
        assert recovery.shards[0].entries == entries(1, 3)
        # Half a batch is dropped as one: neither its entries nor its hard states are there.
        assert recovery.shards[0].hard_state == HardState(4, 2)
        assert recovery.shards[1].hard_state == HardState(7, 1)


def test_a_torn_tail_with_holes_is_cut_off_whatever_sectors_arrived() -> None:
    for missing in range(8):
        disk = new_disk()
        log, _ = open_log(disk)
        write(log, update(0, entries(1, 2)))
        made = log.prepare([update(0, entries(2, 4, size=1800))])
        data = bytearray(made.data)
        data[missing * 512 : missing * 512 + 512] = bytes(min(512, len(data) - missing * 512))
        disk.open(form.segment_name(made.segment)).pwrite(made.offset, bytes(data))
        log, recovery = restart(disk)
        assert not recovery.damaged
        assert recovery.torn_bytes > 0
        assert "cut off" in recovery.notes[0]
        assert recovery.shards[0].entries == entries(1, 2)
        # What is cut off stays cut off, also when new records follow.
        write(log, update(0, entries(2, 3, term=2)))
        _, recovery = restart(disk)
        assert (recovery.damaged, recovery.torn_bytes) == (False, 0)
        assert recovery.shards[0].entries == entries(1, 2) + entries(2, 3, term=2)


def test_zeros_in_place_of_the_last_synced_record_are_damage() -> None:
    disk, writes = three_writes()
    last = writes[-1]
    disk.open(form.segment_name(last.segment)).pwrite(last.offset, bytes(len(last.data)))
    _, recovery = restart(disk)
    assert recovery.damaged
    assert recovery.shards[1].must_reach == 3


def test_old_bytes_behind_the_end_are_neither_data_nor_damage() -> None:
    # Blocks that the file system hands out again may show an older segment's records.
    disk, writes = three_writes()
    last = writes[-1]
    file = disk.open(form.segment_name(last.segment))
    end = last.offset + len(last.data)
    for shift in (0, 7, 100):
        file.pwrite(end + shift, writes[0].data + writes[1].data)
    foreign = form.encode_record(last.segment + 5, end, form.ORDINARY, 99, b"")
    file.pwrite(end + 1000, foreign)
    file.sync()
    _, recovery = restart(disk)
    assert not recovery.damaged
    assert recovery.shards[1].entries == entries(1, 4)


def test_damage_is_remembered_until_the_shard_is_healed() -> None:
    disk, writes = three_writes()
    disk.flip_at(form.segment_name(writes[0].segment), writes[0].offset + 40)
    _, recovery = restart(disk)
    assert recovery.damaged
    for _ in range(2):
        log, recovery = restart(disk)
        assert not recovery.damaged
        assert (recovery.shards[0].damaged, recovery.shards[0].must_reach) == (True, 3)
        assert recovery.shards[0].must_term == 5
    write(log, update(0, entries(1, 6, term=6), hard=(6, 0)))
    assert restart(disk)[1].shards[0].damaged
    log, _ = restart(disk)
    write(log, update(0, healed=True))
    _, recovery = restart(disk)
    assert not recovery.shards[0].damaged
    assert recovery.shards[0].entries == entries(1, 6, term=6)
    assert recovery.shards[1].damaged


def test_damage_is_not_found_again_when_the_mark_is_lost_at_the_next_start() -> None:
    """That start cannot prove the first record after the damage, and writes it again. Only that record said
    where the log goes on behind the damage."""
    disk, writes = three_writes()
    disk.flip_at(form.segment_name(writes[1].segment), writes[1].offset + 40)
    assert restart(disk)[1].damaged
    wipe_marks(disk)
    log, recovery = restart(disk)
    assert not recovery.damaged
    write(log, update(0, healed=True), update(1, healed=True))
    _, recovery = restart(disk)
    assert not recovery.damaged
    assert not recovery.shards[0].damaged
    assert recovery.shards[0].entries == entries(1, 3)


def test_damage_of_the_oldest_record_is_not_found_again_when_the_mark_is_lost() -> None:
    """No record before the unproven one is kept, so only that record says which segments were given up."""
    disk, writes = three_writes()
    disk.flip_at(form.segment_name(writes[0].segment), 0)
    assert restart(disk)[1].damaged
    wipe_marks(disk)
    log, _ = restart(disk)
    write(log, update(0, entries(1, 4), healed=True), update(1, entries(1, 4), healed=True))
    _, recovery = restart(disk)
    assert not recovery.damaged
    assert not recovery.shards[0].damaged
    assert recovery.shards[0].entries == entries(1, 4)


def test_after_damage_a_shard_that_was_never_mentioned_is_not_new() -> None:
    disk, writes = three_writes()
    disk.flip_at(form.segment_name(writes[0].segment), writes[0].offset + 40)
    for _ in range(2):
        log, recovery = restart(disk)
        found = recovery.find(9)
        assert found is not None and found.damaged
    write(log, update(9, entries(1, 2), hard=(1, 1)))
    log, recovery = restart(disk)
    assert recovery.shards[9].damaged
    write(log, update(9, healed=True))
    assert not restart(disk)[1].shards[9].damaged


def test_without_the_mark_damage_before_a_valid_record_is_still_found_and_bounded() -> None:
    disk, writes = three_writes()
    disk.flip_at(form.segment_name(writes[1].segment), writes[1].offset + 30)
    wipe_marks(disk)
    _, recovery = restart(disk)
    assert recovery.damaged
    # Entry 3 of shard 0 lay in the damaged record; no valid record speaks of it.
    assert recovery.shards[0].must_reach >= 3
    assert recovery.shards[1].must_reach >= 3
    assert recovery.shards[0].hard_state == HardState(5, 3)


def test_terms_and_votes_survive_the_loss_of_the_whole_log() -> None:
    disk, _ = three_writes()
    for name in disk.list():
        if name.endswith(".log"):
            disk.remove(name)
    _, recovery = restart(disk)
    assert recovery.damaged
    assert recovery.shards[0].hard_state == HardState(5, 3)
    assert (recovery.shards[0].must_reach, recovery.shards[1].must_reach) == (3, 3)


@pytest.mark.parametrize("marks", [True, False])
def test_a_missing_segment_is_damage_wherever_it_was(marks: bool) -> None:
    def filled() -> SimDisk:
        disk = new_disk()
        log, _ = open_log(disk)
        write(log, update(1, entries(1, 2)))
        for index in range(1, 60):
            write(log, update(0, entries(index, index + 1, size=500)))
        return disk

    names = [name for name in filled().list() if name.endswith(".log")]
    assert len(names) > 3
    for name in names if marks else names[:-1]:
        disk = filled()
        disk.remove(name)
        if not marks:
            wipe_marks(disk)
        _, recovery = restart(disk)
        found = recovery.find(0)
        assert found is not None and found.damaged
        assert found.must_reach >= 59 if marks else True
        other = recovery.find(1)
        assert other is not None
        assert other.damaged or other.entries == entries(1, 2)


def test_a_missing_segment_between_two_starts_is_damage_without_the_mark() -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    write(log, update(0, entries(1, 2)))
    for index in (2, 3):
        log, _ = restart(disk)
        write(log, update(0, hard=(index, 1)))
    _, second, _ = [name for name in disk.list() if name.endswith(".log")]
    disk.remove(second)
    wipe_marks(disk)
    found = restart(disk)[1].find(0)
    assert found is not None and found.damaged


@pytest.mark.parametrize("slot", range(4))
def test_a_damaged_mark_alone_does_no_harm(slot: int) -> None:
    disk, _ = three_writes()
    for at in range(60):
        disk.flip_at(MARK, slot * SLOT_BYTES + at, at % 8)
    _, recovery = restart(disk)
    assert not recovery.damaged
    assert recovery.shards[0].entries == entries(1, 3) + entries(3, 4, size=60)
    assert recovery.shards[0].hard_state == HardState(5, 3)


def test_a_start_that_is_cut_off_leaves_everything_as_it_was() -> None:
    for seed in range(30):
        disk, _ = three_writes()
        disk.crash()
        twin = new_disk(seed)
        twin.restore(disk.image())
        twin.sync_error(times=1 + seed % 3)
        with suppress(DiskFault):
            open_log(twin)
        twin.clear_faults()
        twin.crash(torn=True)
        _, recovery = open_log(twin)
        assert not recovery.damaged, recovery.notes
        assert recovery.shards[1].entries == entries(1, 4)


def test_the_size_of_a_segment_may_change() -> None:
    disk, _ = three_writes()
    disk.kill()
    log, recovery = Log.open(disk, SEGMENT_BYTES * 4)
    assert recovery.shards[1].entries == entries(1, 4)
    write(log, update(1, entries(4, 5, size=2 * SEGMENT_BYTES)))
    assert len(restart(disk)[1].shards[1].entries) == 4


@pytest.mark.parametrize("unreadable", [False, True])
def test_a_spoiled_sector_does_not_silently_take_the_acknowledged_record_before_it(
    unreadable: bool,
) -> None:
    """The power fails in the sector where one record ends and the next one begins."""
    for size in range(300, 1300, 37):
        disk = new_disk()
        log, _ = open_log(disk)
        write(log, update(0, entries(1, 2), hard=(1, 1)))
        last = write(log, update(0, entries(2, 3, size=size)))
        disk.crash()  # The mark was written without a sync.
        name, end = form.segment_name(last.segment), last.offset + len(last.data)
        if unreadable:
            disk.lose(name, end // PAGE_BYTES)
        else:
            sector = (end - 1) // 512 * 512
            disk.open(name).pwrite(sector, random.Random(size).randbytes(512))
        _, recovery = restart(disk)
        assert recovery.damaged
        assert recovery.shards[0].must_reach >= 2


def behind_the_mark(count: int) -> tuple[SimDisk, str, list[Write]]:
    """A disk after a power cut. Its last segment has a first record, which is the newest that the mark on the
    disk knows, and `count` acknowledged records with the entries from 4 on."""
    disk = new_disk()
    log, _ = open_log(disk)
    write(log, update(0, entries(1, 4), hard=(1, 1)))
    log, _ = restart(disk)
    writes = [write(log, update(0, entries(i, i + 1))) for i in range(4, 4 + count)]
    disk.crash()
    return disk, form.segment_name(writes[0].segment), writes


@pytest.mark.parametrize(("count", "size"), [(6, PAGE_BYTES), (3, 512), (5, 512)])
def test_garbage_does_not_hide_records_that_are_newer_than_the_mark(count: int, size: int) -> None:
    """With five records, the last one ends in a sector that is intact."""
    disk, name, _ = behind_the_mark(count)
    disk.open(name).pwrite(0, random.Random(1).randbytes(size))
    with pytest.raises(DataLost):
        Log.open(disk, SEGMENT_BYTES, Sole(1, {0: (3, 1)}))
    assert restart(disk)[1].shards[0].must_reach >= 3 + count


def test_a_spoiled_sector_in_the_middle_of_the_last_record_is_no_torn_tail() -> None:
    for size in range(1500, 2012, 64):
        disk = new_disk()
        log, _ = open_log(disk)
        write(log, update(0, entries(1, 2), hard=(1, 1)))
        last = write(log, update(0, entries(2, 3, size=size)))
        disk.crash()
        disk.open(form.segment_name(last.segment)).pwrite(512, random.Random(size).randbytes(512))
        assert restart(disk)[1].shards[0].must_reach >= 2


def test_earlier_damage_does_not_hide_a_spoiled_end() -> None:
    disk, name, writes = behind_the_mark(3)
    disk.flip_at(form.segment_name(1), form.RECORD_HEAD)
    disk.open(name).pwrite(writes[0].offset, random.Random(1).randbytes(512))
    with pytest.raises(DataLost):
        Log.open(disk, SEGMENT_BYTES, Sole(1, {0: (3, 1)}))
    assert restart(disk)[1].shards[0].must_reach >= 6


@pytest.mark.parametrize("at", [5, form.RECORD_HEAD + 5])
def test_a_changed_bit_in_the_last_record_costs_nothing_if_the_engine_has_it(at: int) -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    last = write(log, update(0, entries(1, 4), hard=(1, 1)))
    disk.kill()
    disk.flip_at(form.segment_name(last.segment), last.offset + at)
    assert "nothing is missing" in Log.open(disk, SEGMENT_BYTES, Sole(1, {0: (3, 1)}))[1].mended


@pytest.mark.parametrize("has_peers", [True, False])
@pytest.mark.parametrize("is_last", [False, True])
def test_entries_that_another_leader_may_have_replaced_in_a_lost_record_do_not_count(
    is_last: bool, has_peers: bool
) -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    alone = encode_members(Members((1,)))
    write(log, update(0, [*entries(1, 2), Entry(2, 1, CONFIG, alone)], hard=(1, 2)))
    lost = write(log, update(0, entries(2, 3, term=2), hard=(2, 3)))
    if not is_last:
        write(log, ShardUpdate(0, HardState(2, 3), [], None, None, chosen=2))
        write(log, update(0, [Entry(3, 2, CONFIG, alone)]))
    disk.kill()
    disk.flip_at(form.segment_name(lost.segment), lost.offset + form.RECORD_HEAD + 5)
    sole = Sole(1, {0: (1, 1)}, shared={0}, has_peers=has_peers, is_write_all=True)
    assert Log.open(disk, SEGMENT_BYTES, sole)[1].shards[0].damaged


def test_a_voter_that_came_after_the_last_flush_may_have_replaced_entries_too() -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    both, alone = encode_members(Members((1, 2))), encode_members(Members((1,)))
    write(log, update(0, [*entries(1, 2), Entry(2, 1, CONFIG, both), *entries(3, 4)], hard=(1, 1)))
    lost = write(log, update(0, entries(3, 4, term=2), hard=(2, 2)))
    write(log, update(0, [Entry(4, 2, CONFIG, alone)]))
    disk.kill()
    disk.flip_at(form.segment_name(lost.segment), lost.offset + form.RECORD_HEAD + 5)
    sole = Sole(1, {0: (1, 1)}, has_peers=True)
    assert Log.open(disk, SEGMENT_BYTES, sole)[1].shards[0].damaged


def test_a_node_whose_peers_have_left_keeps_only_what_no_other_leader_can_have_replaced() -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    both, alone = encode_members(Members((1, 2))), encode_members(Members((1,)))
    write(log, update(0, [*entries(1, 2), Entry(2, 1, CONFIG, both), *entries(3, 4)], hard=(1, 1)))
    lost = write(log, update(0, entries(3, 4, term=2), hard=(2, 2)))
    write(log, update(0, [Entry(4, 2, CONFIG, alone)]))
    disk.kill()
    disk.flip_at(form.segment_name(lost.segment), lost.offset + form.RECORD_HEAD + 5)
    with pytest.raises(DataLost):
        Log.open(disk, SEGMENT_BYTES, Sole(1, {0: (0, 0)}))
    recovery = Log.open(disk, SEGMENT_BYTES, Sole(1, {0: (0, 0)}, accept_loss=True))[1]
    assert recovery.shards[0].entries == entries(1, 2)


@pytest.mark.parametrize("has_peers", [True, False])
@pytest.mark.parametrize("proof", ["the next entry", "the last term", "an entry of its own"])
def test_entries_that_were_certainly_not_replaced_in_a_lost_record_count(
    proof: str, has_peers: bool
) -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    kept = [*entries(1, 2), Entry(2, 1, CONFIG, encode_members(Members((1,))))]
    kept += entries(3, 4) if proof == "an entry of its own" else []
    write(log, update(0, kept, hard=(1, 1)))
    lost = write(log, update(1, entries(1, 2), hard=(1, 1)))
    later = entries(3, 4) if proof == "the next entry" else []
    write(log, update(0, later, hard=(1 if proof == "the last term" else 2, 1)))
    disk.kill()
    disk.flip_at(form.segment_name(lost.segment), lost.offset + form.RECORD_HEAD + 5)
    sole = Sole(1, {0: (0, 0), 1: (1, 1)}, shared={0}, has_peers=has_peers)
    found = Log.open(disk, SEGMENT_BYTES, sole)[1].shards[0]
    assert not found.damaged
    assert found.entries == kept + later


@pytest.mark.parametrize("removed", [frozenset(), frozenset({7})])
def test_a_mended_log_remembers_a_shard_that_only_a_lost_record_had(
    removed: frozenset[int],
) -> None:
    """The engine has removed the shard's replica, or has lost it. A new one is bound by what it had."""
    disk = new_disk()
    log, _ = open_log(disk)
    lost = write(log, update(7, entries(1, 4), hard=(1, 2)))
    write(log, update(0, entries(1, 2), hard=(1, 1)))
    disk.kill()
    disk.flip_at(form.segment_name(lost.segment), lost.offset + form.RECORD_HEAD + 5)
    log, _ = Log.open(disk, SEGMENT_BYTES, Sole(1, {0: (0, 0)}, removed, has_peers=True))
    known = log.remembered(7)
    assert known is not None
    assert (known.must_reach, known.damaged) == (3, not removed)


def test_a_mended_log_remembers_what_binds_a_replica_that_had_just_begun_again() -> None:
    """The engine still says that the earlier replica was removed."""
    disk = new_disk()
    log, _ = open_log(disk)
    lost = write(log, update(7, entries(1, 4), hard=(1, 2)))
    write(log, update(7, reset=(0, 0)), ShardUpdate(7, None, [], None, None, damaged=(3, 1)))
    disk.kill()
    disk.flip_at(form.segment_name(lost.segment), lost.offset + form.RECORD_HEAD + 5)
    log, _ = Log.open(disk, SEGMENT_BYTES, Sole(1, {}, frozenset({7}), has_peers=True))
    known = log.remembered(7)
    assert known is not None
    assert known.must_reach == 3


def test_an_older_engine_is_noticed_if_only_a_record_behind_the_mark_shows_it() -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    write(log, update(0, entries(1, 4), hard=(1, 1)))
    log.commit(log.prepare([update(0, compacted=(3, 1))]))
    disk.kill()
    found = Log.open(disk, SEGMENT_BYTES, Sole(1, {0: (1, 1)}))[1].shards[0]
    assert (found.compacted, found.entries) == ((1, 1), entries(2, 4))


@pytest.mark.parametrize("sectors", [(0,), (0, 1), (1, 2, 3), (0, 2), (3,)])
def test_a_node_without_peers_cuts_off_a_torn_tail_by_itself(sectors: tuple[int, ...]) -> None:
    disk, name, writes = behind_the_mark(1)
    end = writes[-1].offset + len(writes[-1].data)
    parts: list[bytes] = []
    form.encode_item(parts, 2, end + form.RECORD_HEAD, form.ENTRY, 0, 0, 5, 1, b"x" * 1600)
    record = form.encode_record(2, end, form.ORDINARY, writes[-1].sequence + 1, b"".join(parts))
    for sector in sectors:
        begin = max(end, 512 * sector)
        disk.open(name).pwrite(begin, record[begin - end : 512 * (sector + 1) - end])
    _, recovery = Log.open(disk, SEGMENT_BYTES, Sole(1, {0: (3, 1)}))
    assert recovery.torn_bytes and not recovery.mended
    assert recovery.shards[0].entries == entries(1, 5)


def test_an_unreadable_block_costs_only_the_records_in_it() -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    writes = [write(log, update(0, entries(i, i + 1, size=1500))) for i in range(1, 5)]
    disk.lose(form.segment_name(writes[3].segment), (writes[3].offset + 1000) // PAGE_BYTES)
    _, recovery = restart(disk)
    assert recovery.damaged
    assert recovery.shards[0].entries[:2] == entries(1, 3, size=1500)
    assert recovery.shards[0].must_reach >= 4


def test_a_mark_with_unreadable_slots_does_no_harm() -> None:
    disk, _ = three_writes()
    disk.lose(MARK, 0)
    disk.lose(MARK, 2 * SLOT_BYTES // PAGE_BYTES)
    _, recovery = restart(disk)
    assert not recovery.damaged
    assert len(recovery.shards[0].entries) == 3


def stopped_at_a_new_segment() -> tuple[SimDisk, Write]:
    """A log whose last segment has only an unproven record, and the write before, which replaces an entry."""

    def stop_before_the_mark(operation: str, name: str) -> None:
        if name == MARK:
            disk.on_step = lambda operation, name: None
            raise DiskFault("the process ends")

    disk = new_disk()
    log, _ = open_log(disk)
    write(log, update(0, entries(1, 4), hard=(1, 1)))
    log.end_segment()
    write(log, update(0, hard=(2, 2)))
    replacing = write(log, update(0, entries(3, 4, term=2)))
    log.end_segment()
    disk.on_step = stop_before_the_mark
    with pytest.raises(DiskFault):
        write(log, update(0, entries(4, 5, term=2)))
    return disk, replacing


def test_a_missing_segment_before_an_emptied_one_is_damage() -> None:
    disk, replacing = stopped_at_a_new_segment()
    restart(disk)
    disk.remove(form.segment_name(replacing.segment))
    assert restart(disk)[1].shards[0].damaged


def test_a_lost_record_before_an_emptied_segment_is_damage() -> None:
    disk, replacing = stopped_at_a_new_segment()
    restart(disk)
    disk.open(form.segment_name(replacing.segment)).pwrite(
        replacing.offset, bytes(len(replacing.data))
    )
    assert restart(disk)[1].shards[0].damaged


def test_a_segment_whose_only_record_was_moved_takes_no_room_and_is_not_needed() -> None:
    disk, replacing = stopped_at_a_new_segment()
    restart(disk)
    name = form.segment_name(replacing.segment + 1)
    assert disk.open(name).size() == 0
    disk.remove(name)
    shard = restart(disk)[1].shards[0]
    assert not shard.damaged
    assert shard.entries == entries(1, 3) + entries(3, 5, term=2)


def test_a_segment_whose_only_record_was_moved_twice_takes_no_room() -> None:
    def stop_before_the_mark(operation: str, name: str) -> None:
        if name == MARK and form.segment_name(replacing.segment + 2) in disk.list():
            disk.on_step = lambda operation, name: None
            raise DiskFault("the start ends here")

    disk, replacing = stopped_at_a_new_segment()
    disk.on_step = stop_before_the_mark
    with pytest.raises(DiskFault):
        restart(disk)
    restart(disk)
    assert disk.open(form.segment_name(replacing.segment + 1)).size() == 0
