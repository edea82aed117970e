"""The log's writes: groups of shards, suffixes, segments, reading back, release, room, fail-stop."""

import pytest

from quoit.base.errors import Corruption, DiskFault, DiskFull, InvariantViolated
from quoit.quorum.agreement import Entry, HardState
from quoit.sim.disk import PAGE_BYTES, SimDisk, SimFile
from quoit.storage import log_format as form
from quoit.storage.small_file import read_file, replace_file
from quoit.storage.tight import START_BYTES, give_room
from quoit.storage.unheard import renew_unheard
from tests.known_limits import beyond
from tests.unit.storage.helpers import (
    SEGMENT_BYTES,
    entries,
    new_disk,
    open_log,
    restart,
    update,
    write,
)


def test_one_write_serves_many_shards_and_is_one_record() -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    made = write(log, update(0, entries(1, 3), hard=(1, 2)), update(5, entries(1, 2)))
    assert log.sequence == made.sequence == 2
    log, recovery = restart(disk)
    assert recovery.shards[0].entries == entries(1, 3)
    assert recovery.shards[0].hard_state == HardState(1, 2)
    assert recovery.shards[5].entries == entries(1, 2)
    assert not recovery.damaged
    assert recovery.notes == []


def test_an_unknown_shard_is_new_unless_something_was_lost() -> None:
    disk = new_disk()
    _, recovery = open_log(disk)
    assert recovery.find(3) is None


@pytest.mark.parametrize(
    "name", ["1704067200000000.log", "1704067200000000.old", "2024_01_01_12_00.log"]
)
def test_a_foreign_file_named_after_a_time_is_left_alone(name: str) -> None:
    disk = new_disk()
    replace_file(disk, name, b"a line")
    log, _ = open_log(disk)
    write(log, update(0, entries(1, 3)))
    assert restart(disk)[1].shards[0].entries == entries(1, 3)
    assert read_file(disk, name) == b"a line"


def test_a_conflicting_suffix_is_replaced() -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    write(log, update(0, entries(1, 10)))
    write(log, update(0, entries(4, 6, term=2), hard=(2, 0)))
    expected = entries(1, 4) + entries(4, 6, term=2)
    assert log.reader(0).entries(1, 6, 1 << 20) == expected
    with pytest.raises(Corruption):
        log.reader(0).entries(6, 7, 1 << 20)
    assert restart(disk)[1].shards[0].entries == expected


def test_a_reset_forgets_the_log_and_starts_behind_the_snapshot() -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    write(log, update(0, entries(1, 10)))
    write(log, update(0, entries(51, 53, term=3), reset=(50, 3)))
    assert log.reader(0).entries(51, 53, 1 << 20) == entries(51, 53, term=3)
    found = restart(disk)[1].shards[0]
    assert (found.compacted, found.entries) == ((50, 3), entries(51, 53, term=3))
    assert not found.damaged


def test_a_reset_below_the_last_index_forgets_what_is_above() -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    write(log, update(0, entries(1, 10)))
    write(log, update(0, reset=(5, 4)))
    log, recovery = restart(disk)
    found = recovery.shards[0]
    assert (found.compacted, found.entries, found.damaged) == ((5, 4), [], False)
    write(log, update(0, entries(6, 7, term=4)))
    assert restart(disk)[1].shards[0].entries == entries(6, 7, term=4)


def test_reading_respects_the_byte_limit_and_gives_at_least_one() -> None:
    log, _ = open_log(new_disk())
    write(log, update(0, entries(1, 6, size=100)))
    reader = log.reader(0)
    assert [entry.index for entry in reader.entries(2, 6, 1)] == [2]
    assert [entry.index for entry in reader.entries(2, 6, 300)] == [2, 3]
    assert [entry.index for entry in reader.entries(2, 5, 1 << 20)] == [2, 3, 4]
    assert reader.entries(2, 2, 100) == []


def test_entries_larger_than_a_segment_get_one_of_their_own() -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    large = [Entry(1, 1, 0, b"x" * (3 * SEGMENT_BYTES))]
    write(log, update(0, large))
    write(log, update(0, entries(2, 3)))
    assert log.reader(0).entries(1, 3, 1 << 20) == large + entries(2, 3)
    assert restart(disk)[1].shards[0].entries == large + entries(2, 3)


def test_reading_checks_what_it_reads() -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    made = write(log, update(0, entries(1, 4)))
    disk.flip_at(form.segment_name(made.segment), made.locations[1][2] & 0xFFFFFFFF, 3)
    assert log.reader(0).entries(1, 2, 1 << 20) == entries(1, 2)
    with pytest.raises(Corruption, match="entry 2 of shard 0"):
        log.reader(0).entries(1, 4, 1 << 20)


def test_a_damaged_entry_is_no_reason_to_remove_the_directory() -> None:
    # It may have the only copy of some writes, and the next start repairs the log.
    disk = new_disk()
    log, _ = open_log(disk)
    made = write(log, update(0, entries(1, 2)))
    disk.flip_at(form.segment_name(made.segment), made.locations[0][2] & 0xFFFFFFFF, 3)
    with pytest.raises(Corruption, match="keep the data directory") as raised:
        log.reader(0).entries(1, 2, 1 << 20)
    assert "remove" not in str(raised.value)


def test_an_unreadable_sector_damages_only_the_entries_in_it() -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    made = write(log, update(0, entries(1, 6, size=2000)))
    name = form.segment_name(made.segment)
    disk.lose(name, (made.locations[3][2] & 0xFFFFFFFF) // PAGE_BYTES)
    assert log.reader(0).entries(1, 2, 1 << 20) == entries(1, 2, size=2000)
    with pytest.raises(Corruption, match="entry 4 of shard 0"):
        log.reader(0).entries(4, 5, 1 << 20)
    assert log.move(0, 1 << 20) is None


def test_an_entry_in_a_wrong_place_is_not_taken() -> None:
    # The disk returns another record's bytes, whole and with the right shard and index.
    disk = new_disk()
    log, _ = open_log(disk)
    one = write(log, update(0, entries(1, 2, term=1)))
    two = write(log, update(0, entries(1, 2, term=2)))
    file = disk.open(form.segment_name(one.segment))
    file.pwrite(two.offset, one.data)
    with pytest.raises(Corruption):
        log.reader(0).entries(1, 2, 1 << 20)
    assert restart(disk)[1].damaged


def test_segments_go_once_everything_in_them_is_compacted() -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    for index in range(1, 100):
        write(log, update(0, entries(index, index + 1, size=500)), update(1, hard=(index, 1)))
        assert log.release() == 0
    before = log.segments
    assert before > 5
    write(log, update(0, compacted=(90, 1)))
    assert log.release() > 3
    write(log, update(1, hard=(200, 2)))
    on_disk = [name for name in disk.list() if form.segment_number(name) is not None]
    assert len(on_disk) == log.segments < before - 3
    assert log.reader(0).entries(91, 100, 1 << 20) == entries(91, 100, size=500)
    for torn in (False, True):
        disk.crash(torn=torn)
        log, recovery = open_log(disk)
        found = recovery.shards[0]
        assert (found.compacted, found.entries) == ((90, 1), entries(91, 100, size=500))
        assert recovery.shards[1].hard_state == HardState(200, 2)
        assert not any(shard.damaged for shard in recovery.shards.values())


def test_an_idle_shard_does_not_hold_segments() -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    write(log, update(1, hard=(3, 1)))
    for index in range(1, 100):
        compacted = (index - 1, 1) if index > 1 else None
        write(log, update(0, entries(index, index + 1, size=500), compacted=compacted))
        log.release()
    assert log.segments <= 3
    assert restart(disk)[1].shards[1].hard_state == HardState(3, 1)


@pytest.mark.parametrize("by_snapshot", [False, True])
def test_entries_that_were_replaced_by_fewer_ones_do_not_hold_segments(by_snapshot: bool) -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    write(log, update(1, entries(1, 8)))
    for index in range(1, 60):
        write(log, update(0, entries(index, index + 1, size=500), compacted=(index, 1)))
    if by_snapshot:
        write(log, update(1, reset=(4, 2)))
    else:
        write(log, update(1, entries(4, 5, term=2), compacted=(2, 1)))
        assert (log.release(), log.holding(1)) == (0, [1]), "entry 3 is still needed"
        write(log, update(1, compacted=(4, 2)))
    assert log.holding(1) == []
    assert log.release() > 3
    write(log, update(1, entries(5, 6, term=2)))
    disk.crash()
    found = open_log(disk)[1].shards[1]
    assert (found.compacted, found.entries, found.damaged) == ((4, 2), entries(5, 6, term=2), False)


def test_entries_that_have_to_stay_can_move_out_of_old_segments() -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    write(log, update(1, entries(1, 8), compacted=(3, 1)))
    for index in range(1, 60):
        write(log, update(0, entries(index, index + 1, size=500), compacted=(index, 1)))
    assert log.release() == 0
    assert log.move(1, 50) is None, "they are too large"
    moved = log.move(1, 1 << 20)
    assert moved is not None
    write(log, moved, update(1, entries(8, 9)))
    assert log.release() > 3
    write(log, update(0, entries(60, 61)))
    for torn in (False, True):
        disk.crash(torn=torn)
        log, recovery = open_log(disk)
        found = recovery.shards[1]
        assert (found.compacted, found.entries, found.damaged) == ((3, 1), entries(4, 9), False)
        assert log.reader(1).entries(4, 9, 1 << 20) == entries(4, 9)


def test_entries_that_a_snapshot_replaced_in_the_same_write_do_not_move() -> None:
    log, _ = open_log(new_disk())
    write(log, update(0, entries(1, 9)), update(0, hard=(3, 0), reset=(6, 3)))
    assert log.move(0, 1 << 20) is None


def test_restarts_do_not_pile_up_reserved_room() -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    write(log, update(0, entries(1, 2)))
    for _ in range(20):
        log, _ = restart(disk)
    sizes = [disk.open(name).size() for name in disk.list() if name.endswith(".log")]
    assert sum(sizes) < 2 * SEGMENT_BYTES + 20 * 300
    write(log, update(0, entries(2, 3), compacted=(1, 1)))
    log.release()
    write(log, update(0, entries(3, 4)))
    assert len([name for name in disk.list() if name.endswith(".log")]) == 1


# After a failed write or sync


def test_after_a_failed_sync_the_log_is_dead_for_ever() -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    made = log.prepare([update(0, entries(1, 2))])
    disk.sync_error()
    with pytest.raises(DiskFault):
        log.commit(made)
        log.note(made)
    disk.clear_faults()
    with pytest.raises(DiskFault, match="could not be written and synced"):
        log.commit(made)
        log.note(made)
    log.publish(made)
    with pytest.raises(DiskFault):
        log.prepare([update(0, entries(2, 3))])


def test_what_a_failed_sync_covered_is_written_again_before_it_is_trusted() -> None:
    for seed in range(20):
        disk = new_disk(seed)
        log, _ = open_log(disk)
        write(log, update(0, entries(1, 2), hard=(1, 1)))
        made = log.prepare([update(0, entries(2, 3), hard=(2, 3))])
        disk.sync_error()
        with pytest.raises(DiskFault):
            log.commit(made)
            log.note(made)
        # The page cache still shows the record, and a new process finds it valid.
        disk.kill()
        log, recovery = open_log(disk)
        assert recovery.shards[0].entries == entries(1, 3)
        assert log.reader(0).entries(1, 3, 1 << 20) == entries(1, 3)
        disk.crash()
        _, recovery = open_log(disk)
        assert not recovery.damaged
        assert recovery.shards[0].entries == entries(1, 3)
        assert recovery.shards[0].hard_state == HardState(2, 3)


def test_two_writes_at_once_are_a_bug() -> None:
    log, _ = open_log(new_disk())
    log.prepare([update(0, entries(1, 2))])
    with pytest.raises(InvariantViolated):
        log.prepare([update(0, entries(2, 3))])


def test_a_closed_log_refuses() -> None:
    log, _ = open_log(new_disk())
    log.close()
    log.close()
    with pytest.raises(DiskFault, match="closed"):
        log.prepare([])


# A full disk


def test_a_full_disk_is_noticed_while_there_is_still_room() -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    disk.full()
    index = 0
    while log.has_room:
        index += 1
        write(log, update(0, entries(index, index + 1, size=200)))
    assert not log.reserve()
    for _ in range(5):
        index += 1
        write(log, update(0, entries(index, index + 1, size=200)))
    disk.clear_faults()
    assert log.reserve()
    assert log.has_room
    disk.full()
    for _ in range(20):
        index += 1
        write(log, update(0, entries(index, index + 1, size=200)))
    assert len(restart_with_room(disk)) == index


def test_a_disk_that_takes_no_more_files_does_not_end_the_log(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    opened = SimDisk.open

    def failing(self: SimDisk, name: str, *, create: bool = False) -> SimFile:
        if create and name not in self.list():
            raise DiskFull("no inode is left")
        return opened(self, name, create=create)

    monkeypatch.setattr(SimDisk, "open", failing)
    index = 0
    while log.has_room:
        index += 1
        write(log, update(0, entries(index, index + 1, size=200)))
    monkeypatch.undo()
    write(log, update(0, entries(index + 1, index + 2)))
    assert log.reserve()
    assert log.has_room


def restart_with_room(disk: SimDisk) -> list[Entry]:
    disk.clear_faults()
    return restart(disk)[1].shards[0].entries


def test_a_disk_that_stays_full_ends_in_a_clean_error_and_nothing_is_lost() -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    disk.full()
    index = 0
    with pytest.raises(DiskFull, match="make room"):
        while True:
            write(log, update(0, entries(index + 1, index + 2, size=200)))
            index += 1
    for _ in range(3):
        disk.kill()
        with pytest.raises(DiskFull):
            open_log(disk)
    assert len([name for name in disk.list() if name.endswith(".log")]) <= 2
    disk.clear_faults()
    _, recovery = restart(disk)
    assert recovery.shards[0].entries == entries(1, index + 1, size=200)
    assert not recovery.damaged


class Room:
    """Gives all simulated disks together only `free` bytes, besides what their files have."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, free: int) -> None:
        self.free = free
        allocate, cut, remove = SimFile.allocate, SimFile.truncate, SimDisk.remove

        def take(file: SimFile, size: int) -> None:
            if size - file.size() > self.free:
                raise DiskFull("make room")
            self.free -= max(0, size - file.size())
            allocate(file, size)

        def give(file: SimFile, size: int) -> None:
            self.free += file.size() - size
            cut(file, size)

        def give_all(disk: SimDisk, name: str) -> None:
            self.free += disk.open(name).size()
            remove(disk, name)

        monkeypatch.setattr(SimFile, "allocate", take)
        monkeypatch.setattr(SimFile, "truncate", give)
        monkeypatch.setattr(SimDisk, "remove", give_all)
        monkeypatch.setattr(SimDisk, "free_bytes", lambda disk: self.free)


def test_a_log_opens_on_a_disk_with_little_room_and_then_takes_what_the_old_segment_frees(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    write(log, update(0, entries(1, 4)))
    room = Room(monkeypatch, 1000)
    for start in range(3):
        log, recovery = restart(disk)
        assert recovery.shards[0].entries == entries(1, 4 + start)
        assert not log.is_scarce
        write(log, update(0, entries(4 + start, 5 + start)))
        room.free = min(room.free, 1000)  # Others take the rest.


def test_the_log_leaves_most_of_a_small_disk_to_the_data(monkeypatch: pytest.MonkeyPatch) -> None:
    disk = new_disk()
    open_log(disk)
    room = Room(monkeypatch, size := 2 * SEGMENT_BYTES)
    log, _ = restart(disk)
    for index in range(1, 200):
        write(log, update(0, entries(index, index + 1, size=200), compacted=(index - 1, 1)))
        log.release()
        assert log.has_room
        assert room.free > size // 2


def test_a_record_that_is_larger_than_the_spare_segment_takes_free_space(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    disk = new_disk()
    open_log(disk)
    Room(monkeypatch, 2 * SEGMENT_BYTES)
    log, _ = restart(disk)
    write(log, update(0, entries(1, 2, size=SEGMENT_BYTES)))
    assert restart(disk)[1].shards[0].entries == entries(1, 2, size=SEGMENT_BYTES)


def test_a_start_on_a_full_disk_gets_the_room_that_the_log_does_not_use(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    write(log, update(0, entries(1, 4)))
    last = log.prepare([update(0, entries(4, 5))])
    log.commit(last)  # Nothing proves that it was synced, but it may have been acknowledged.
    disk.kill()
    room = Room(monkeypatch, 0)
    give_room(disk)
    assert room.free > SEGMENT_BYTES // 2
    log, recovery = open_log(disk)
    assert recovery.shards[0].entries == entries(1, 5)
    assert not recovery.damaged
    assert not log.is_scarce


def test_a_start_on_a_full_disk_gets_the_room_of_a_segment_without_records(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    write(log, update(0, entries(1, 2, size=SEGMENT_BYTES)))
    disk.sync_error()
    with pytest.raises(DiskFault):
        write(log, update(0, entries(2, 3)))  # The segment exists, but never gets this record.
    disk.kill()
    Room(monkeypatch, 0)
    give_room(disk)
    log, recovery = open_log(disk)
    assert recovery.shards[0].entries == entries(1, 2, size=SEGMENT_BYTES)
    assert not recovery.damaged
    assert not log.is_scarce


def test_a_start_on_a_full_disk_takes_only_a_part_of_the_spare_segment(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    disk = new_disk()
    spare = disk.open(form.SPARE, create=True)
    spare.allocate(3 * START_BYTES)
    room = Room(monkeypatch, 0)
    give_room(disk)
    assert room.free == START_BYTES
    assert spare.size() == 2 * START_BYTES


def test_a_disk_that_turns_read_only_is_a_fault() -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    disk.readonly()
    with pytest.raises(DiskFault):
        write(log, update(0, entries(1, 2)))


# Speed and size


def test_reserved_or_released_files_that_somebody_removed_do_no_harm() -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    assert log.reserve()
    disk.remove(form.SPARE)
    for index in range(1, 60):
        write(log, update(0, entries(index, index + 1, size=500)))
    write(log, update(0, compacted=(59, 1)))
    assert log.release() > 1
    disk.remove(next(name for name in disk.list() if name.endswith(".log")))
    write(log, update(0, entries(60, 61)))
    assert restart(disk)[1].shards[0].entries == entries(60, 61)


@pytest.mark.parametrize("power", [True, False])
def test_starts_of_which_no_peer_has_heard_do_not_count(power: bool) -> None:
    """Otherwise, peers would take an old copy of a disk for a newer one after some starts without them."""
    disk = new_disk()
    log, _ = open_log(disk)
    log.heard()
    last = write(log, update(0, entries(1, 4))).sequence
    for _ in range(5):
        if power:
            disk.crash()
        log, recovery = restart(disk)
        assert recovery.sequence == last
        write(log, update(0, entries(4, 5)))
    log.heard()
    disk.crash()
    assert restart(disk)[1].sequence == log.sequence > last + 5


@pytest.mark.parametrize("is_heard", [False, True])
def test_a_new_segment_counts_only_if_a_peer_has_heard_of_the_process(is_heard: bool) -> None:
    """An old copy begins a segment within minutes, because its round of erasure is overdue."""
    disk = new_disk()
    log, _ = open_log(disk)
    log.heard()
    before = write(log, update(0, entries(1, 4))).sequence
    log, _ = restart(disk)
    if is_heard:
        log.heard()
    for index in (4, 5):
        log.end_segment()
        last = write(log, update(0, entries(index, index + 1))).sequence
    disk.crash()
    assert restart(disk)[1].sequence == (last if is_heard else before)


@pytest.mark.parametrize(
    "is_noted", [True, beyond("the note is written after the segment's first record", False)]
)
def test_a_crash_in_a_new_segment_does_not_make_unheard_records_count(is_noted: bool) -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    log.heard()
    before = write(log, update(0, entries(1, 4))).sequence
    log, _ = restart(disk)
    log.end_segment()
    made = log.prepare([])
    log.commit(made)
    if is_noted:
        log.note(made)
    assert restart(disk)[1].sequence == before


def test_a_peer_may_connect_while_a_new_segment_is_noted(monkeypatch: pytest.MonkeyPatch) -> None:
    """The log thread must not bring back the note that the event loop has removed."""
    disk = new_disk()
    log, _ = open_log(disk)

    def renew_late(*arguments) -> None:
        log.heard()
        renew_unheard(*arguments)

    monkeypatch.setattr("quoit.storage.log.renew_unheard", renew_late)
    log.end_segment()
    last = write(log, update(0, entries(1, 4))).sequence
    assert restart(disk)[1].sequence == last


def test_starts_of_an_older_release_count(monkeypatch: pytest.MonkeyPatch) -> None:
    """It tells its peers how far the log is, and leaves the file alone."""
    disk = new_disk()
    open_log(disk)
    with monkeypatch.context() as older:
        older.setattr("quoit.storage.log.note_unheard", lambda *_: None)
        log, _ = restart(disk)
        last = write(log, update(0, entries(1, 4))).sequence
    assert restart(disk)[1].sequence == last


def test_a_damaged_note_about_such_starts_means_nothing() -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    last = write(log, update(0, entries(1, 4))).sequence
    disk.flip_at("unheard", 12)
    assert restart(disk)[1].sequence == last


def test_the_log_remembers_that_a_damaged_replica_has_forgotten_no_promise() -> None:
    """Otherwise, a replica that began again needs all others once its node has restarted."""
    disk = new_disk()
    log, _ = open_log(disk)
    begun = update(0, hard=(3, 2), reset=(0, 0))
    begun.damaged, begun.keeps_promises = (7, 3), True
    write(log, begun)
    for _ in range(2):
        log, recovery = restart(disk)
        shard = recovery.shards[0]
        assert (shard.damaged, shard.must_reach, shard.keeps_promises) == (True, 7, True)
        known = log.remembered(0)
        assert known is not None and known.keeps_promises
    for index in range(1, 5):
        write(log, update(0, entries(index, index + 1)))
    # What the disk loses now may contain promises.
    disk.flip_at(max(name for name in disk.list() if name.endswith(".log")), 100)
    for _ in range(2):
        _, recovery = restart(disk)
        assert recovery.shards[0].damaged and not recovery.shards[0].keeps_promises


def test_entries_that_a_snapshot_replaced_never_reach_the_history() -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    write(log, update(0, entries(1, 6), hard=(2, 0)))
    write(log, update(0, compacted=(2, 1)))
    # Nothing proves that this record was synced, so the next start writes it again.
    log.commit(log.prepare([update(0, reset=(9, 2))]))
    for _ in range(3):
        log, recovery = restart(disk)
        assert recovery.shards[0].compacted == (9, 2)
        assert [(run.first, run.last) for run in log.old.reader(0).runs] == [(1, 2)]


def test_the_kernel_gets_no_write_after_which_the_spare_segment_is_due() -> None:
    log, _ = open_log(new_disk())
    large = log.prepare([update(0, entries(1, 2, size=SEGMENT_BYTES * 3 // 4))])
    assert not large.new_segment
    assert log.appends(large) is None
