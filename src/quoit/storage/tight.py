"""Gives back room that the log has reserved, so that a node can start on a disk that is completely full. The
engine needs some for its own files before it opens."""

from contextlib import closing, suppress

from quoit.base.errors import Corruption, DiskFault, DiskFull
from quoit.base.seams import Disk
from quoit.storage import log_format as form
from quoit.storage.history_files import sweep
from quoit.storage.mark import MarkFile
from quoit.storage.recovery import Found, recover, segment_numbers
from quoit.storage.segment_reader import SegmentReader

__all__ = ["START_BYTES", "give_room", "make_room_for_unproven"]

START_BYTES = 1024 * 1024
"""A start needs less than this, and the log can do with as little."""


def give_room(disk: Disk) -> None:
    """If the disk of the log is full, delete the history, shorten the spare segment, or cut off all that
    follows the last record. No other process may use the log."""
    if disk.free_bytes() >= START_BYTES or (sweep(disk) and disk.free_bytes() >= START_BYTES):
        return
    if form.SPARE in disk.list():
        spare = disk.open(form.SPARE)
        size = spare.size()
        if size >= 2 * START_BYTES:
            spare.truncate(size - START_BYTES)
        spare.close()
        if size >= 2 * START_BYTES:
            return
    if not segment_numbers(disk):
        return
    with suppress(Corruption, DiskFull):
        mark_file, mark = MarkFile.open(disk)
        mark_file.close()
        _cut_unused(disk, recover(disk, mark))


def make_room_for_unproven(disk: Disk, found: Found) -> None:
    """Cut off all that follows the last record, if the disk may lack the room to write that record again."""
    size = sum(form.ITEM_HEAD + len(item[5]) for item in found.unproven)
    if size and disk.free_bytes() < START_BYTES + size:
        _cut_unused(disk, found)


def _cut_unused(disk: Disk, found: Found) -> None:
    last, end = found.last
    for number in found.highest:
        if number >= last:
            # A crash may have left newer segments, which have their room but no record.
            size = end if number == last else 0
            if found.damaged or found.mended:
                size = _needed_bytes(disk, number)  # It may have records behind `found.last`.
            with closing(disk.open(form.segment_name(number))) as file:
                if file.size() > size:
                    file.truncate(size)


def _needed_bytes(disk: Disk, number: int) -> int:
    """How much must stay of a segment of a damaged log, so that each later recovery finds the same in it."""
    with SegmentReader(disk, number, None) as reader, suppress(DiskFault):
        end = 0
        while (found := reader.next_record(end)) is not None:
            at, (_, _, payload) = found
            end = at + form.RECORD_HEAD + len(payload)
        # Zeros behind invalid bytes may be the end of a record that can be read again later.
        if reader.written_end(end) == end:
            return end + form.PAGE  # SegmentReader.is_spoiled looks at the rest of a sector.
    return reader.size
