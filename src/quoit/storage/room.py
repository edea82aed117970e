"""How much room RocksDB's flushes and compactions need, and whether the disk has it.

After a flush without room on the disk, RocksDB refuses all writes until it is opened again. So this module
begins none that might not fit, and keeps RocksDB from beginning one by itself.
"""

import contextlib
from collections.abc import Callable, Iterator
from typing import Any

from quoit.base.errors import DiskFault, DiskFull
from quoit.storage.rocks import MEMTABLE_BYTES, STEP_TABLES, Rocks, translated

__all__ = [
    "DELETION_BYTES",
    "HELD_BYTES",
    "SCARCE_BYTES",
    "STEP_BYTES",
    "Room",
    "fits",
    "with_margin",
]

SCARCE_BYTES = 256 * 1024 * 1024
"""The node may soon need, or need already, the room of each deleted record if the disk has less than this
besides the room for compactions."""
STEP_BYTES = 2 * 1024 * 1024 * 1024
"""RocksDB compacts in steps, and none of them needs more room than this."""
HELD_BYTES = 1024 * 1024 * 1024
DELETION_BYTES = 16
"""What a record needs besides its key and value."""
_RESERVE_SHARE = 8
"""The room for compactions is this part of the disk at most, unless they have fallen behind."""
_GROWTH_MAX = 3
"""Room that appears after the start counts only up to so many times the size of the tables. It may disappear
again, and large tables could then not be rewritten."""
_CROWDED = 4
"""New tables are merged early if the disk has less free space than this many times the room for it."""
_WAITING_MAX = 32
"""No flush begins early while so many memtables wait for the disk. With twice as many, writes would block."""
_FILES_BYTES = 64 * 1024
"""Room for what a flush writes besides the data."""


class Room:
    """The engine's account of the disk.

    written  how many bytes were written in total; _flushed of them were so before the last flush began
    deleted  the same for the marks of deleted records; _deleted_before: before the last flush began
    _stored  (written, deleted) without the write that is under way, which a flush may miss
    _size    the room for which the tables' size and the next two fields were chosen; _size_min: at the start
    _step_bytes  how much room RocksDB needs to compact small tables, a few at a time
    reserve_max  the most of the disk that is kept free for compactions that keep up with the writes
    _reserve  how much the next compaction needs, as far as that is allowed
    step  how much room the next compaction needs for certain
    _backlog  the size of the new tables, and of those with which they have to be merged
    crowded  whether to merge the new tables soon, because the disk may not have room for that later
    _holds    whether RocksDB may neither flush nor compact by itself, because the disk is nearly full. None
              until RocksDB has been told
    _pins     cursors that only keep their tables on the disk, while it has _pins_room free bytes
    """

    def __init__(self, rocks: Rocks, free_bytes: Callable[[], int], room: int) -> None:
        """`room` is the size of the tables plus the free space."""
        self._rocks = rocks
        self.free_bytes = free_bytes
        self.written = self._flushed = self.deleted = self._deleted_before = 0
        self._stored = (0, 0)
        self._size_min = room
        self._plan_for(room)
        self._holds: bool | None = None
        self._closed = False
        self._reserve = self.step = self._backlog = 0
        self.crowded = False
        self._pins: list[Any] = []
        self._pins_room = 0

    def _plan_for(self, room: int) -> None:
        self._size = room
        self._step_bytes = (STEP_TABLES + 1) * self._rocks.table_size
        self.reserve_max = room // _RESERVE_SHARE

    def changed_size(self) -> int | None:
        """The room for `resize`, if it has grown by over a quarter, or has lost over half since then.

        Smaller changes are common, and RocksDB syncs several files for each change of its options. Tables
        that a compaction or a scan has on the disk twice can take half of the room for a while."""
        tables = self._rocks.table_bytes()
        room = tables + min(self.free_bytes(), _GROWTH_MAX * tables)
        if room > with_margin(self._size):
            return room
        if room < self._size // 2 and self._size > self._size_min:
            return max(room, self._size_min)
        return None

    def resize(self, room: int) -> None:
        """Choose the size of tables and the reserve as a start with this `room` would."""
        self._rocks.resize(room)
        self._plan_for(room)
        self.look_ahead()

    def note_stored(self) -> None:
        """Note that RocksDB has all writes that were counted so far."""
        self._stored = (self.written, self.deleted)

    def check_flush(self) -> None:
        """Raise DiskFull if the memtables might not fit on the disk."""
        free, unflushed = self.free_bytes(), self.unflushed()
        if free < unflushed + unflushed // 8 + _FILES_BYTES and not self.has_room_for_all(free):
            raise DiskFull("a flush has to wait: the disk is full; make room")

    def flush(self) -> None:
        """Write the memtables to the disk, or raise DiskFull if they might not fit."""
        written, deleted = self._stored
        self.check_flush()
        try:
            self._rocks.db.flush(True)
        except Exception as error:
            raise translated(error, "a flush failed") from error
        # A compaction's thread may have finished a later flush meanwhile.
        self._flushed = max(self._flushed, written)
        self._deleted_before = max(self._deleted_before, deleted)
        self.look_ahead()

    def begin_flush(self) -> bool:
        """Let RocksDB flush in the background, as if its memtable were full. Returns False, and does nothing,
        if the disk is nearly full or far behind."""
        if self._holds or self._rocks.number("rocksdb.num-immutable-mem-table") >= _WAITING_MAX:
            return False
        with contextlib.suppress(Exception):  # The next write or flush reports it.
            self._rocks.db.flush(False)
        return True

    def look_ahead(self) -> None:
        """Find out how much room the next compaction needs."""
        self._backlog, step = self._next_steps()
        self.step = step = max(self._backlog, step)
        self._reserve = min(with_margin(step), self.reserve_max)
        new = sum(table["size"] for table in self._rocks.db.live_files() if table["level"] == 0)
        self.crowded = new > self._rocks.table_size and self.free_bytes() < _CROWDED * step

    @property
    def reserve_bytes(self) -> int:
        """See Engine. If the compactions have fallen behind, this is all that the next one needs, so that
        writes pause until they have caught up. Otherwise the new tables would outgrow the free space, and
        could never be merged. If that has happened already, a pause would not help."""
        if with_margin(self._backlog) <= self.reserve_max:
            return self._reserve
        # RocksDB catches up by itself, and a node that refuses writes does not flush.
        self.look_ahead()
        if fits(self.step, self.free_bytes()) or self._is_compacting():
            return max(self._reserve, with_margin(self._backlog))
        return self._reserve

    def _is_compacting(self) -> bool:
        return bool(self._rocks.number("rocksdb.num-running-compactions"))

    def largest_step(self) -> int:
        """About how much room a compaction in steps needs."""
        return max(self._next_steps())

    def _next_steps(self) -> tuple[int, int]:
        """About how much room it takes to merge the new tables (level 0), which happens all at once, and how
        much any other step of a compaction takes."""
        new = largest = 0
        base = self._rocks.number("rocksdb.base-level")
        for table in self._rocks.db.live_files():
            if table["level"] in (0, base):
                new += table["size"]
            if table["level"]:
                largest = max(largest, table["size"])
        return new, self._step_bytes + largest

    def has_room_for_all(self, free: int) -> bool:
        """Whether all data that are left would fit into `free` bytes, with the marks of deleted records."""
        free -= _FILES_BYTES + self.deleted - self._deleted_before
        if free < 0:
            return False
        for key, value in self._rocks.scan(b"", b"\xff"):
            free -= len(key) + len(value) + DELETION_BYTES
            if free < 0 or self._rocks.interrupted:
                return False
        return True

    def unflushed(self) -> int:
        """How many bytes are only in memory, at most."""
        in_memory = self._rocks.number("rocksdb.cur-size-all-mem-tables")
        return min(self.written - self._flushed, in_memory + MEMTABLE_BYTES)

    def hold_back(self, size: int) -> None:
        """Let RocksDB flush and compact by itself only if the disk has room for what is in memory, and for
        the next compaction."""
        margin = size + max(min(MEMTABLE_BYTES, 2 * self._step_bytes), self.step)
        free = self.free_bytes()
        if free < self._pins_room:
            self._pins = []
        holds = free < self.written - self._flushed + margin and free < self.unflushed() + margin
        if holds == self._holds:
            return
        self._holds = holds
        self._rocks.set_options(
            write_buffer_size=str(HELD_BYTES if holds else MEMTABLE_BYTES),
            disable_auto_compactions="true" if holds else "false",
        )

    @contextlib.contextmanager
    def pinning_tables(self) -> Iterator[None]:
        """Keep the tables that the engine has at the beginning and at the end of this block on the disk
        until the next such block has ended, even if they are merged. On a nearly full disk this does nothing,
        because each step of a compaction needs the room that the previous one has made."""
        before = self._pin()
        yield
        self._pins = before + self._pin()

    def _pin(self) -> list[Any]:
        if self._closed:
            return []
        self._pins_room = SCARCE_BYTES + 2 * max(
            self.step, min(self._rocks.table_bytes(), STEP_BYTES)
        )
        try:
            return [self._rocks.db.iter()] if self.free_bytes() >= self._pins_room else []
        except DiskFault:
            return []  # The next write reports it.

    def close(self) -> None:
        """Pin no more tables. Otherwise the directory would stay locked."""
        self._closed = True
        self._pins = []


def with_margin(step: int) -> int:
    """How much room to keep free for a step of this size."""
    return step + step // 4


def fits(step: int, free: int) -> bool:
    """Whether a compaction may begin. Others may take some of the room meanwhile. If a compaction finds the
    disk full, RocksDB begins no other one before there are more than 32 MB."""
    return step <= free - free // 8
