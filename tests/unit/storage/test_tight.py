"""A start on a disk with little room, if the log is damaged or its last record has to be written again."""

import pytest

from quoit.base.errors import DiskFault, DiskFull
from quoit.quorum.agreement import Entry
from quoit.sim.disk import SimFile
from quoit.storage import log_format as form
from quoit.storage.log import Log
from quoit.storage.recovery import look_at
from quoit.storage.salvage import Sole
from quoit.storage.segments import size_of
from quoit.storage.tight import START_BYTES, give_room
from tests.known_limits import beyond
from tests.unit.storage.helpers import entries, new_disk, open_log, update, write
from tests.unit.storage.test_log import Room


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


ENDS_WITH_ZEROS = Entry(3, 1, 0, b"v" + bytes(3 * form.PAGE))


def three_writes():
    """The disk of a killed node, and its writes. Most of their segment is unused."""
    disk = new_disk()
    log, _ = Log.open(disk, 4 * START_BYTES)
    new = [*entries(1, 3, size=2 * form.PAGE), ENDS_WITH_ZEROS]
    writes = [write(log, update(new=[entry], hard=(1, 1))) for entry in new]
    disk.kill()
    return disk, writes


@pytest.mark.parametrize(
    "damaged", [0, beyond("a segment that ends with damage keeps its reserve", 2, raises=DiskFull)]
)
@pytest.mark.parametrize("is_alone", [False, True])
def test_a_damaged_log_starts_on_a_full_disk(monkeypatch, damaged, is_alone):
    disk, writes = three_writes()
    disk.flip_at(form.segment_name(writes[damaged].segment), writes[damaged].offset)
    room = Room(monkeypatch, 0)
    give_room(disk)
    sole = Sole(1, {0: (damaged + 1, 1)}) if is_alone else None
    shard = Log.open(disk, 4 * START_BYTES, sole)[1].shards[0]
    assert room.free >= START_BYTES
    if is_alone:
        assert not shard.damaged and shard.entries[-1] == ENDS_WITH_ZEROS
    else:
        assert shard.damaged and shard.must_reach == 3


@pytest.mark.parametrize("unreadable", [0, 2])
def test_a_full_disk_costs_no_record_that_can_be_read_again_later(monkeypatch, unreadable):
    disk, writes = three_writes()
    bad = writes[unreadable].offset + form.PAGE

    def pread(file, offset, size, pread=SimFile.pread):
        if file.name.endswith(".log") and offset <= bad < offset + size:
            raise DiskFault("Input/output error")
        return pread(file, offset, size)

    Room(monkeypatch, 0)
    with monkeypatch.context() as patch:
        patch.setattr(SimFile, "pread", pread)
        assert look_at(disk).damaged
        give_room(disk)
    assert not look_at(disk).damaged
