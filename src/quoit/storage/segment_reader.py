"""Reads one segment file sequentially, in large steps.

A disk has checksums of its own, so it usually reports a decayed sector as a read error. The reader returns
invalid bytes in its place. Recovery then treats it like any other damage, and keeps what is around it.
"""

import errno
from types import TracebackType

from quoit.base.checksum import crc32c
from quoit.base.errors import DiskFault
from quoit.base.seams import Disk
from quoit.storage import log_format as form

__all__ = ["Record", "SegmentReader"]

_STEP_BYTES = 1024 * 1024
_STEP_ZEROS = bytes(_STEP_BYTES)
_BLOCK_BYTES = 4096
_SECTOR_BYTES = 512
_HOLE = bytes(_SECTOR_BYTES // 2)
"""So many zeros in a row count as a place that was not written."""
_UNREADABLE = b"\xff" * _BLOCK_BYTES
"""Stands for a block that cannot be read. It is not zero, because zeros mean that nothing was written."""
_UNREADABLE_MAX = 64
"""If so many blocks in a row cannot be read, the disk has failed, and nothing is known about the data."""

Record = tuple[int, int, bytes]
"""(kind, sequence, payload)."""


class SegmentReader:
    """A context manager that closes the file.

    limited  whether a later FIRST record specifies the end of the segment
    size     the end of the segment, which is the end of the file unless `limited`
    unreadable  the end of the last block that could not be read so far, or 0
    """

    def __init__(self, disk: Disk, number: int, limit: int | None) -> None:
        self.number = number
        self.limited = limit is not None
        self._file = disk.open(form.segment_name(number))
        size = self._file.size()
        self.missing = limit is not None and limit > size
        self.size = size if limit is None else limit
        self.unreadable = 0
        self._start = 0
        self._window = b""

    def __enter__(self) -> "SegmentReader":
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._file.close()

    def _read(self, offset: int, size: int) -> bytes:
        """Up to `size` bytes, with invalid ones for the blocks that cannot be read. Raises DiskFault if there
        are too many of them, or if the system lacks the memory to read one."""
        size = max(0, min(size, self.size - offset))
        try:
            return self._file.pread(offset, size)
        except DiskFault:
            if size <= 0:
                raise
        parts: list[bytes] = []
        failed = 0
        at, end = offset, min(offset + size, self._file.size())
        while at < end:
            wanted = min(_BLOCK_BYTES - at % _BLOCK_BYTES, end - at)
            try:
                parts.append(self._file.pread(at, wanted))
                failed = 0
            except DiskFault as error:
                failed += 1
                if failed > _UNREADABLE_MAX or _lacks_memory(error):
                    raise
                parts.append(_UNREADABLE[:wanted])
                self.unreadable = max(self.unreadable, at + wanted)
            at += wanted
        return b"".join(parts)

    def _bytes(self, offset: int, size: int) -> bytes:
        at = offset - self._start
        if at >= 0 and at + size <= len(self._window):
            return self._window[at : at + size]
        self._start = offset
        self._window = self._read(offset, max(size, _STEP_BYTES))
        return self._window[:size]

    def record(self, offset: int) -> Record | None:
        """The record at `offset`, or None if it is invalid."""
        head = form.parse_head(self.number, offset, self._bytes(offset, form.RECORD_HEAD))
        if head is None:
            return None
        kind, length, sequence, crc = head
        begin = offset + form.RECORD_HEAD
        if begin + length > self.size:
            return None
        payload = self._bytes(begin, length)
        if len(payload) != length or crc32c(payload) != crc:
            return None
        return kind, sequence, payload

    def next_record(self, offset: int) -> tuple[int, Record] | None:
        """(offset, record) of the first valid record at or after `offset`, or None."""
        # Usually the next record is here, and searching would read a whole step for each record.
        here = self.record(offset)
        if here is not None:
            return offset, here
        magic = form.MAGIC
        while offset < self.size:
            chunk = self._read(offset, _STEP_BYTES)
            at = chunk.find(magic)
            while at >= 0:
                record = self.record(offset + at)
                if record is not None:
                    return offset + at, record
                at = chunk.find(magic, at + 1)
            if len(chunk) < _STEP_BYTES:
                return None
            offset += len(chunk) - len(magic) + 1
        return None

    def is_spoiled(self, offset: int) -> bool:
        """Whether the invalid record at `offset` has bytes that an interrupted write cannot have left there.
        On most disks, a sector that was being written has its old content or the new one, and the old content
        behind the end of the log is zeros. Other disks spoil the sector. It may also contain the end of an
        earlier record, which was acknowledged."""
        head = form.parse_head(self.number, offset, self._bytes(offset, form.RECORD_HEAD))
        begin = end = offset + form.RECORD_HEAD
        first = offset
        if head is None and self._has_item(begin):
            # The sector with the item's beginning was written. Only an earlier one can be missing.
            return self._was_written(offset, offset)
        if head is not None:
            payload = self._bytes(begin, head[1])
            first = begin
            while item := form.parse_item(self.number, first, payload, first - begin):
                first += form.ITEM_HEAD + len(item[5])
            size = max(form.ITEM_HEAD, form.item_size(payload, first - begin))
            end = min(first + size, begin + head[1])
        if self.written_end(offset) < (end if head is None else begin + head[1]):
            return False
        # The sector of the first byte may have few bytes of the record, and no hole fits into them.
        end += -end % _SECTOR_BYTES
        if head is not None:
            end = min(end, begin + head[1])  # The zeros behind the record are no hole.
        sectors = self._bytes(first, end - first)
        if form.has_head(sectors[1:]):
            # An older segment had these blocks, and the file system did not clear them.
            return False
        if head is not None and any(self._bytes(begin + head[1], form.RECORD_HEAD)):
            # An interrupted write leaves zeros behind its record. Those within it may be a value's own.
            return True
        return _HOLE not in sectors and self._was_written(offset, first)

    def _was_written(self, offset: int, at: int) -> bool:
        """Whether the record at `offset` has anything but zeros in the sector that contains `at`."""
        sector = at - at % _SECTOR_BYTES
        begin = max(offset, sector)
        return any(self._bytes(begin, sector + _SECTOR_BYTES - begin))

    def _has_item(self, offset: int) -> bool:
        """Whether a valid item begins at `offset`."""
        size = form.item_size(self._bytes(offset, form.ITEM_HEAD), 0)
        return form.parse_item(self.number, offset, self._bytes(offset, size), 0) is not None

    def is_one_record(self, offset: int, end: int) -> bool:
        """Whether the bytes up to `end` certainly belong to the invalid record at `offset`. Its head shows
        that, or else its items."""
        head = form.parse_head(self.number, offset, self._bytes(offset, form.RECORD_HEAD))
        begin = offset + form.RECORD_HEAD
        if head is not None:
            return end <= begin + head[1]
        while begin < end:
            size = form.item_size(self._bytes(begin, form.ITEM_HEAD), 0)
            if form.parse_item(self.number, begin, self._bytes(begin, size), 0) is None:
                return False
            begin += size
        return True

    def written_end(self, offset: int) -> int:
        """The end of the last byte after `offset` that is not zero, or `offset` if all are zeros."""
        end = offset
        while offset < self.size:
            chunk = self._read(offset, _STEP_BYTES)
            if not chunk:
                break
            if chunk != _STEP_ZEROS and (kept := len(chunk.rstrip(b"\0"))):
                end = offset + kept
            offset += len(chunk)
        return end


def _lacks_memory(error: DiskFault) -> bool:
    """Whether a read has failed for lack of memory, which says nothing about the block."""
    return isinstance(error.__cause__, OSError) and error.__cause__.errno == errno.ENOMEM
