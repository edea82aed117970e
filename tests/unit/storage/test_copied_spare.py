"""A program such as `tar` opens the spare segment of a running node, and reads it slowly. Meanwhile the node
makes it a segment. So the copy has a spare with valid records of the segment that its own start begins."""

import pytest

from quoit.storage import log_format as form
from quoit.storage.log import Log
from quoit.storage.salvage import Sole
from quoit.storage.small_file import read_file, replace_file
from tests.unit.storage.helpers import SEGMENT_BYTES, entries, new_disk, open_log, update, write


def slow_copy():
    """A copy that has entry 1 in its segments, and the entries 2 to 9 in its spare."""
    disk, copy = new_disk(), new_disk()
    log, _ = open_log(disk)
    write(log, update(0, entries(1, 2), hard=(1, 1)))
    assert log.reserve()
    for name in disk.list():
        replace_file(copy, name, read_file(disk, name))
    spare = disk.open(form.SPARE)
    log.end_segment()
    for entry in entries(2, 10, size=500):
        write(log, update(0, [entry]))
    replace_file(copy, form.SPARE, spare.pread(0, spare.size()))
    return copy


@pytest.mark.parametrize("count", [1, 12])
def test_later_records_of_the_original_do_not_get_into_the_log_of_a_copy(count):
    copy, own = slow_copy(), entries(2, 2 + count, term=2)
    log, _ = open_log(copy)
    write(log, update(0, own, hard=(2, 1)))
    copy.crash()
    _, recovery = Log.open(copy, SEGMENT_BYTES, Sole(1, {0: (0, 0)}))
    assert recovery.shards[0].entries == entries(1, 2) + own
    assert not recovery.notes


def test_a_start_on_a_full_disk_keeps_the_room_of_the_spare():
    disk = new_disk()
    assert open_log(disk)[0].reserve()
    disk.kill()
    disk.full()
    assert open_log(disk)[0].left_bytes > SEGMENT_BYTES // 2
