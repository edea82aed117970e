"""What a long log and a long history cost."""

from array import array

import pytest

from quoit.sim.disk import SimDisk
from quoit.storage.history import OldSegments
from quoit.storage.mark import Mark
from quoit.storage.recovery import recover
from tests.known_limits import beyond
from tests.unit.storage.helpers import entries, new_disk, open_log, restart, update, write


def test_a_start_does_not_keep_the_data_of_compacted_entries_in_memory() -> None:
    """One shard can hold gigabytes of segments, and each of the others has a limit of its own."""
    disk = new_disk()
    log, _ = open_log(disk)
    write(log, update(9, entries(1, 2)))
    for index in range(2, 40):
        new = entries(index, index + 1, size=1000)
        write(log, *(update(shard, new, compacted=(max(1, index - 2), 1)) for shard in range(4)))
        log.release()
    disk.kill()
    scans = recover(disk, Mark()).scans
    assert sum(len(entry.data) for scan in scans.values() for entry in scan.entries) < 4 * 4000
    log, recovery = open_log(disk)
    assert recovery.shards[0].entries == entries(38, 40, size=1000)
    assert log.old.reader(0).entries(2, 0) == entries(2, 3, size=1000)


def test_a_start_does_not_list_the_directory_for_each_segment(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Each start ends a segment, so short lives leave hundreds of them, and thousands in the history."""
    disk = new_disk()
    for index in range(1, 50):
        write(restart(disk)[0], update(0, entries(index, index + 1)))
    lists = []
    listed = SimDisk.list
    monkeypatch.setattr(SimDisk, "list", lambda self: lists.append(1) or listed(self))
    restart(disk)
    assert len(lists) < 25


def test_giving_up_many_old_segments_passes_over_the_runs_once() -> None:
    """All nodes do that at the same time, on their event loops."""
    old = OldSegments(new_disk())
    old.limit(1 << 30, 0)
    for number in range(1, 51):
        old.take(0, number, array("Q", [number << 32]))
        old.release(number, 100)
    passes = []

    class Counted(dict):
        def items(self):
            passes.append(1)
            return super().items()

    old._runs = Counted(old._runs)
    old.drop(lambda oldest: oldest.number <= 48)
    assert [run.segment for run in old.reader(0).runs] == [49, 50]
    old.drop(lambda oldest: False)
    assert len(passes) == 1


@pytest.mark.slow
@pytest.mark.parametrize("starts", [4096, beyond("the history has at most 4,096 segments", 4097)])
def test_a_small_history_outlasts_many_starts(starts: int) -> None:
    """Each start ends a segment, and the server of a `file:` store may start every minute."""
    old = OldSegments(new_disk())
    old.limit(1 << 30, 0)
    for number in range(1, starts + 1):
        old.take(0, number, array("Q", [number << 32]))
        old.release(number, 100)
    assert old.reader(0).runs[0].first == 1
