"""Creates, writes, syncs and removes the segment files of the log.

Everything here runs on the log thread, or while it has nothing to do. The disk space of a segment is
allocated as a whole, and the next segment (the spare) is allocated in advance. So the node notices a full
disk while there is still room for urgent writes, and never in the middle of a record.

A segment takes an eighth of the free space at most, so that a small disk keeps room for the data. On a full
disk, even smaller ones must do. A node can then start, and delete. The history is deleted before
the log goes without room."""

from contextlib import closing, suppress

from quoit.base.errors import DiskFault, DiskFull
from quoit.base.seams import Disk, File
from quoit.storage import log_format as form
from quoit.storage.history_files import Chores, sweep

__all__ = ["Segments", "size_of"]

_SMALLEST = 1024
"""The smallest segment on a full disk is this part of an ordinary one."""
_SHARE = 8
"""A segment takes this part of the free space at most, or is this part of an ordinary one."""


class Segments:
    """See the module's docstring.

    room       whether the disk had room for a useful spare segment at the last attempt
    capacity   how many bytes the current segment may have
    keep_free  how much room others need on the disk, so that no spare may take it
    """

    def __init__(self, disk: Disk, segment_bytes: int) -> None:
        self._disk = disk
        self._segment_bytes = segment_bytes
        self._useful = segment_bytes // _SHARE
        self._file: File | None = None
        self._spare = size_of(disk, form.SPARE)
        self._ask_at = segment_bytes // 2
        self.room = True
        self.capacity = segment_bytes
        self.keep_free = segment_bytes // 64

    def end(self) -> None:
        """The current segment gets no more records. Until `begin`, only the room of the spare is certain."""
        self.capacity = self._spare

    def can_begin(self, size: int) -> bool:
        """Whether the disk has room for a new segment with at least `size` bytes."""
        lacking = max(size, self._segment_bytes // _SMALLEST) - self._spare
        return lacking <= 0 or lacking <= self._disk.free_bytes()

    def begin(self, number: int, size: int) -> None:
        """Switch to a new segment with room for at least `size` bytes."""
        name = form.segment_name(number)
        is_first = self._file is None
        self.close()
        wanted = max(self._spare, self._affordable())
        if is_first:
            self._clear_inherited_spare()
        if self._spare:
            with suppress(FileNotFoundError):
                self._disk.rename(form.SPARE, name)
        self._spare = 0
        file = self._disk.open(name, create=True)
        try:
            self.capacity = self._allocate(file, max(size, wanted), size)
        except DiskFull:
            file.close()
            self._disk.remove(name)
            raise
        self._disk.sync_directory()
        self._file = file
        self._ask_at = self.capacity // 2

    def _clear_inherited_spare(self) -> None:
        """Empty the spare of an earlier process, unless the disk might not give its room back. If a running
        node was copied while its spare became a segment, the copy's spare has valid records of that segment.
        The next start would take them for this log's own."""
        if 0 < self._spare <= self._disk.free_bytes():
            with suppress(FileNotFoundError), closing(self._disk.open(form.SPARE)) as file:
                file.truncate(0)

    def _allocate(self, file: File, wanted: int, size: int) -> int:
        """Reserve room for a segment of `wanted` bytes, or for fewer if the disk is full, but for at least
        `size`. Returns how much it is."""
        smallest = max(size, self._segment_bytes // _SMALLEST)
        wanted = max(wanted, smallest)
        while True:
            try:
                file.allocate(wanted)
                return wanted
            except DiskFull:
                if sweep(self._disk):
                    continue
                if wanted <= smallest:
                    raise
                wanted = max(smallest, wanted // 4)

    def write(self, offset: int, data: bytes) -> None:
        """Write and sync. After an error the file must not be trusted or synced again."""
        file = self._file
        if file is None:
            raise DiskFault("the log has no segment to write to")
        file.pwrite(offset, data)
        file.sync()

    def file_for(self, end: int) -> File | None:
        """The file of the current segment, if a write up to `end` need not be followed by `look_ahead`."""
        return self._file if self._has_spare(end) else None

    def _has_spare(self, end: int) -> bool:
        """Whether the next segment exists, or is not needed yet."""
        return self._spare >= self._useful or (self.room and end < self._ask_at)

    def left(self, offset: int) -> int:
        """How many bytes the next record can have for certain, if the current segment has `offset` bytes."""
        return max(self.capacity - offset, self._spare)

    @property
    def spare_bytes(self) -> int:
        """The size of the spare segment, or 0."""
        return self._spare

    @property
    def free_bytes(self) -> int:
        """The free space on the disk."""
        return self._disk.free_bytes()

    @property
    def can_grow(self) -> bool:
        """Whether the disk has room for a much larger spare now."""
        return self._affordable() >= min(max(2 * self._spare, 1), self._useful)

    def _affordable(self) -> int:
        """The size that a spare should have on this disk, or the largest one for which it has room."""
        free = max(0, self._disk.free_bytes() + self._spare - self.keep_free)
        size = min(self._segment_bytes, max(free // _SHARE, min(free, self._useful)))
        return size - size % (self._segment_bytes // _SMALLEST)

    def look_ahead(self, end: int) -> None:
        """Allocate the next segment once this one, whose records reach to `end`, is half full. Retries later
        if the disk is full."""
        if self._has_spare(end):
            return
        self._ask_at = end + self._segment_bytes // 16
        self.reserve()

    def reserve(self) -> bool:
        """Allocate the spare segment unless it exists. Returns False if the disk has no room for a useful
        one."""
        size = self._affordable()
        if size < self._useful and sweep(self._disk):
            size = self._affordable()
        if size > self._spare:
            disk = self._disk
            try:
                file = disk.open(form.SPARE, create=True)
                try:
                    file.allocate(size)
                finally:
                    file.close()
                self._spare = size
            except DiskFull:
                if not self._spare:
                    with suppress(FileNotFoundError):  # Perhaps it could not even be created.
                        disk.remove(form.SPARE)
        self.room = self._spare >= self._useful
        return self.room

    def remove(self, numbers: list[int], chores: Chores | None = None) -> None:
        """Remove segments durably, one by one from the oldest, so that a crash never leaves a gap. The
        history may take them."""
        for number in numbers:
            if chores is not None:
                chores.retire(self._disk, number)
            with suppress(FileNotFoundError):
                self._disk.remove(form.segment_name(number))
            self._disk.sync_directory()

    def cut(self, number: int, size: int) -> None:
        """Truncate a segment that is no longer written, to free the space after `size`."""
        file = self._disk.open(form.segment_name(number))
        if file.size() > size:
            file.truncate(size)
        file.close()
        if self.capacity < self._useful:
            # The disk is full. Take the room before anybody else does, so that the node can delete.
            self.reserve()

    def close(self) -> None:
        """Close the file. Idempotent."""
        if self._file is not None:
            self._file.close()
            self._file = None


def size_of(disk: Disk, name: str) -> int:
    """The size of a file, or 0 if there is none."""
    try:
        file = disk.open(name)
    except FileNotFoundError:
        return 0
    size = file.size()
    file.close()
    return size
