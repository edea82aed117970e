"""A start that has to write its last record again, on a disk with little room."""

import pytest

from quoit.base.errors import DiskFull
from quoit.sim.disk import SimFile
from quoit.storage import log_format as form
from quoit.storage.log import Log
from quoit.storage.salvage import Sole
from quoit.storage.segments import size_of
from quoit.storage.tight import START_BYTES, give_room
from tests.unit.storage.helpers import entries, new_disk, open_log, update, write


def test_a_last_record_that_is_larger_than_the_free_space_does_not_prevent_a_start(monkeypatch):
    disk = new_disk()
    log, _ = Log.open(disk)
    write(log, update(hard=(1, 1)))
    large = entries(1, 2, size=3 * START_BYTES)
    write(log, update(new=large))
    disk.crash()

    def used():
        return sum(size_of(disk, name) for name in disk.list())

    def allocate(file, size, allocate=SimFile.allocate):
        if size - file.size() > disk.free_bytes():
            raise DiskFull("no room")
        allocate(file, size)

    total = used() + 2 * START_BYTES
    monkeypatch.setattr(disk, "free_bytes", lambda: total - used())
    monkeypatch.setattr(SimFile, "allocate", allocate)
    give_room(disk)
    assert Log.open(disk)[1].shards[0].entries == large


def test_a_damaged_log_is_not_cut_before_the_mended_one_is_durable():
    disk = new_disk()
    log, _ = open_log(disk)
    first = write(log, update(new=entries(1, 2), hard=(1, 1)))
    write(log, update(new=entries(2, 3)))
    disk.kill()
    disk.flip_at(form.segment_name(first.segment), first.offset)
    disk.full()
    with pytest.raises(DiskFull):
        Log.open(disk, sole=Sole(1, {0: (1, 1)}))
    disk.full(False)
    assert Log.open(disk, sole=Sole(1, {0: (1, 1)}))[1].shards[0].entries == entries(2, 3)
