"""The files of the history (history.py). They lie beside the log's segments, and recovery ignores them:

    0000000000000001.old    a segment that the log no longer needs, with unchanged bytes
    0000000000000001.index  where its committed entries are
    history.wanted          when somebody last asked for the history: Unix time in milliseconds, as text

An index has this layout, in big endian:

    magic "QIX" | version u8 | head length u32 | head crc u32 | head | locations

    head       msgpack: [segment, since_ms, size, [[shard, first, count, crc], ...], [[shard, index], ...]].
               The first list has the runs of consecutive entries, the second one the entries GIVE and TAKE
    locations  for each run, `count` times: segment u32, offset u32. The run's crc covers them

A segment without a valid index is deleted. A failure of these files costs entries, and never stops the log.
"""

import struct
import sys
from array import array
from bisect import bisect_right
from collections.abc import Container
from contextlib import closing, suppress

import msgspec

from quoit.base.checksum import crc32c
from quoit.base.errors import Corruption, DiskFault
from quoit.base.ids import Index, ShardId
from quoit.base.seams import Disk, File
from quoit.quorum.agreement import Entry
from quoit.storage import log_format as form
from quoit.storage.entry_reader import EntryFiles, ShardReader
from quoit.storage.small_file import read_file, replace_file

__all__ = ["Chores", "OldReader", "OldSegment", "Run", "load", "read_wanted", "sweep"]

_OLD, _INDEX = ".old", ".index"
_WANTED = "history.wanted"
_MAGIC = b"QIX\x01"
_start = struct.Struct(">4sII")
_LOCATION_BYTES = 8

_Head = tuple[int, int, int, list[tuple[int, int, int, int]], list[tuple[int, int]]]


class Run(msgspec.Struct, eq=False):
    """Consecutive committed entries of one shard in one segment.

    locations  segment << 32 | offset of each entry. The log thread sets it to None once the index has them
    stored     then: their offset in the index, and their checksum
    """

    shard: ShardId
    segment: int
    first: Index
    count: int
    locations: "array[int] | None"
    stored: tuple[int, int] = (0, 0)

    @property
    def last(self) -> Index:
        """The index of the last entry."""
        return self.first + self.count - 1


class OldSegment(msgspec.Struct):
    """size      the bytes that the segment's records take
    since_ms  it has nothing that was deleted before this time
    merges    (shard, index) of its entries GIVE and TAKE
    """

    number: int
    size: int
    since_ms: int
    runs: list[Run]
    merges: list[tuple[ShardId, Index]]

    @property
    def bytes_used(self) -> int:
        """About the size of both files."""
        return self.size + _LOCATION_BYTES * sum(run.count for run in self.runs)


class Chores(msgspec.Struct):
    """Work for the log thread.

    retired    number -> segment that becomes an old one instead of being removed
    kept       the numbers of all old segments that stay
    wanted_ms  the new content of `history.wanted`, or 0
    """

    retired: dict[int, OldSegment]
    kept: frozenset[int]
    wanted_ms: int

    def tidy(self, disk: Disk) -> None:
        """Remove the other old segments, and note that the history is wanted."""
        sweep(disk, self.kept)
        if self.wanted_ms:
            with suppress(DiskFault, FileNotFoundError):
                replace_file(disk, _WANTED, b"%d\n" % self.wanted_ms)

    def retire(self, disk: Disk, number: int) -> None:
        """Rename a segment, if it is to be kept and that is possible. The caller syncs the directory."""
        if number in self.retired:
            with suppress(DiskFault, FileNotFoundError):
                _write_index(disk, self.retired[number])
                # Otherwise a power cut could keep the new name, and lose the index.
                disk.sync_directory()
                with closing(disk.open(form.segment_name(number))) as file:
                    file.truncate(min(file.size(), self.retired[number].size))
                disk.rename(form.segment_name(number), _name(number, _OLD))


def _name(number: int, ending: str) -> str:
    return form.segment_name(number).removesuffix(".log") + ending


def _number(name: str) -> int | None:
    """The segment of a file of the history, or None for other files."""
    stem, dot, ending = name.partition(".")
    return form.segment_number(stem + ".log") if dot + ending in (_OLD, _INDEX) else None


def _swapped(locations: "array[int]") -> "array[int]":
    """A copy in the byte order of the index, or back in that of the machine."""
    copy = locations[:]
    if sys.byteorder == "little":
        copy.byteswap()
    return copy


def _write_index(disk: Disk, segment: OldSegment) -> None:
    parts = [_swapped(run.locations or array("Q")).tobytes() for run in segment.runs]
    table = [
        (run.shard, run.first, run.count, crc32c(part))
        for run, part in zip(segment.runs, parts, strict=True)
    ]
    head = msgspec.msgpack.encode(
        (segment.number, segment.since_ms, segment.size, table, segment.merges)
    )
    with closing(disk.open(_name(segment.number, _INDEX), create=True)) as file:
        file.pwrite(0, b"".join((_start.pack(_MAGIC, len(head), crc32c(head)), head, *parts)))
        file.sync()
    for run, stored in zip(segment.runs, _runs(segment.number, table, len(head)), strict=True):
        run.stored = stored.stored
        run.locations = None


def _runs(number: int, table: list[tuple[int, int, int, int]], head_bytes: int) -> list[Run]:
    runs, offset = [], _start.size + head_bytes
    for shard, first, count, crc in table:
        runs.append(Run(shard, number, first, count, None, (offset, crc)))
        offset += _LOCATION_BYTES * count
    return runs


def _read_index(disk: Disk, number: int) -> OldSegment | None:
    with suppress(DiskFault, FileNotFoundError, struct.error, msgspec.MsgspecError):
        with closing(disk.open(_name(number, _INDEX))) as file:
            magic, length, crc = _start.unpack(file.pread(0, _start.size))
            head = file.pread(_start.size, min(length, file.size()))
        if magic == _MAGIC and crc32c(head) == crc:
            own, since_ms, size, table, merges = msgspec.msgpack.decode(head, type=_Head)
            if own == number:
                return OldSegment(number, size, since_ms, _runs(number, table, length), merges)
    return None


def load(disk: Disk, below: int) -> list[OldSegment]:
    """The usable old segments with numbers below this one, oldest first. Removes all others."""
    numbers = [_number(name) for name in disk.list() if name.endswith(_OLD)]
    found = [_read_index(disk, one) for one in numbers if one is not None and one < below]
    segments = [segment for segment in found if segment is not None]
    sweep(disk, {segment.number for segment in segments})
    return segments


def sweep(disk: Disk, kept: Container[int] = ()) -> bool:
    """Remove all old segments but these. Returns whether a file was removed. Any thread may call it."""
    removed = False
    with suppress(DiskFault):
        for name in disk.list():
            number = _number(name)
            if number is not None and number not in kept:
                with suppress(DiskFault, FileNotFoundError):
                    disk.remove(name)
                    removed = True
        if removed:
            disk.sync_directory()
    return removed


def read_wanted(disk: Disk) -> int:
    """When somebody last asked for the history, or 0."""
    try:
        return int(read_file(disk, _WANTED) or b"0")
    except (DiskFault, ValueError):
        return 0


class _OldFiles(EntryFiles):
    """Finds a segment before, while and after the log thread renames it."""

    __slots__ = ()

    def _open_file(self, number: int) -> File:
        try:
            return self._disk.open(form.segment_name(number))
        except FileNotFoundError:
            return self._disk.open(_name(number, _OLD))


class OldReader:
    """Reads some runs of one shard, in any thread, with files of its own. Close it afterwards.

    runs  in the order of their indexes
    """

    def __init__(self, disk: Disk, runs: list[Run]) -> None:
        self.runs = runs
        self._disk = disk
        self._files = _OldFiles(disk)
        self._located: tuple[Run | None, array[int]] = (None, array("Q"))

    def entry(self, index: Index) -> Entry:
        """Raises Corruption if the entry is missing or damaged."""
        return self.entries(index, 0)[0]

    def entries(self, low: Index, bytes_max: int) -> list[Entry]:
        """At least the entry at `low`, and those that follow in its run and fit into `bytes_max`. Raises
        Corruption if one is missing or damaged."""
        at = bisect_right(self.runs, low, key=lambda run: run.first) - 1
        if at < 0 or low > self.runs[at].last:
            raise Corruption(f"entry {low} is not in the history")
        run = self.runs[at]
        try:
            if self._located[0] is not run:
                self._files.close()
                self._located = (run, self._locations(run))
            located = (run.first - 1, self._located[1])
            reader = ShardReader(run.shard, self._files, lambda shard: located)
            return reader.entries(low, run.last + 1, bytes_max)
        except (DiskFault, FileNotFoundError) as error:
            raise Corruption(f"entry {low} cannot be read from the history: {error}") from error

    def _locations(self, run: Run) -> "array[int]":
        locations = run.locations
        if locations is not None:
            return locations
        (offset, crc), size = run.stored, _LOCATION_BYTES * run.count
        with closing(self._disk.open(_name(run.segment, _INDEX))) as file:
            data = file.pread(offset, size)
        if len(data) != size or crc32c(data) != crc:
            raise Corruption(f"{_name(run.segment, _INDEX)} is damaged")
        return _swapped(array("Q", data))

    def close(self) -> None:
        """Close the files."""
        self._files.close()
