"""When and in which steps RocksDB's tables are compacted, so that deleted data give their room back."""

import contextlib
from collections.abc import Callable, Iterator
from typing import Any

from rocksdict import BottommostLevelCompaction, CompactOptions

from quoit.base.errors import DiskFault, DiskFull
from quoit.storage.layout import largest_gap, small_neighbours
from quoit.storage.rocks import STEP_TABLES, Rocks
from quoit.storage.room import HELD_BYTES, SCARCE_BYTES, STEP_BYTES, Room, fits, with_margin

__all__ = ["Compactor"]

_DELETIONS_MIN = 20_000
"""After this many deletions, a scan may take 10 ms to pass over their marks. A compaction removes them. It is
worth its effort if there are also more marks than records."""
_COMPACTED_BYTES_MAX = 256 * 1024 * 1024
"""Larger tables are left to RocksDB, which compacts them in parts."""
_TIGHT_STEP_TABLES = 0
"""The same if such a step might not fit. RocksDB adds tables to a step until it has exceeded the limit, so
each step then merges one table into the next level. A second one could be far away, and the step would
include all tables of the next level between the two. Such steps leave more small tables and messages."""
_PAUSES = 9
"""After a compaction on a full disk, the next one waits for so many times as long as it took."""
_RETRIES = 3
"""How often a failed compaction is repeated without a new reason. Each attempt may fill the disk."""


class Compactor:
    """The compactions that RocksDB does not begin by itself.

    deletions  how many records were deleted since the last compaction of all tables began
    _dropped  the deleted ranges whose data may still be on the disk. `compact` clears it in another thread
    _step_limit  how many tables a step may take now. It is lowered only during `compact` and `erase`
    _pause_s  when the next compaction may begin on a full disk
    _postponed  whether one waits for that
    _lacked   how much space the disk had when the last compaction had too little, or 0
    _failed   how many compactions in a row have failed
    """

    def __init__(self, rocks: Rocks, room: Room, now_s: Callable[[], float]) -> None:
        self._rocks = rocks
        self._room = room
        self._now_s = now_s
        self.deletions = 0
        self._dropped: dict[tuple[bytes, bytes], None] = {}
        self._step_limit = rocks.step_tables
        self._pause_s = 0.0
        self._postponed = False
        self._lacked = self._failed = 0

    def note_dropped(self, low: bytes, high: bytes) -> None:
        """Note that a range was deleted. RocksDB must have the deletion already."""
        self._dropped[low, high] = None
        self._lacked = 0

    @property
    def wants_compaction(self) -> bool:
        """See Engine. After a compaction that had no room, this is False until the disk has more of it, or
        another range was deleted. To find that out again would take as long as the first time."""
        self._room.hold_back(0)  # A full disk may have room again although nobody writes.
        if self._room.changed_size() is not None:
            return True
        if self._postponed:
            return self._now_s() >= self._pause_s or self._is_ample(self._room.free_bytes())
        if self._lacked:
            free = self._room.free_bytes()
            return free > 2 * self._lacked or fits(self._room.step, free)
        return bool(self._dropped) or self._room.crowded or self._has_many_marks()

    def _is_ample(self, free: int) -> bool:
        """Whether `free` bytes are enough for any compaction, so that none has to wait."""
        return free >= min(self._rocks.table_bytes() + HELD_BYTES, STEP_BYTES)

    def _has_many_marks(self) -> bool:
        return (
            self.deletions > _DELETIONS_MIN
            and self.deletions > self._rocks.number("rocksdb.estimate-num-keys")
            and self._rocks.table_bytes() < _COMPACTED_BYTES_MAX
        )

    def compact(self) -> None:
        """See Engine. RocksDB first writes what is left of some tables and then removes the old ones. So on a
        disk with little space, this does nothing if the tables are too large, or if a flush has to wait."""
        try:
            self._follow_disk()
            if self._room.crowded:
                self._merge_new()
                was_deleted = self.deletions or self._dropped
                if not was_deleted and self._room.free_bytes() > 2 * self._room.largest_step():
                    return
            self._compact()
        finally:
            self._end_compaction()

    def erase(self) -> None:
        """See Engine, and `compact` for disks with little space."""
        try:
            self._follow_disk()
            self._compact(erases=True)
        finally:
            self._end_compaction()

    def _follow_disk(self) -> None:
        """Adapt to the room on the disk. This happens only between compactions, because each one counts on
        the size of its steps."""
        if (room := self._room.changed_size()) is not None:
            self._room.resize(room)
            self._step_limit = self._rocks.step_tables

    def _compact(self, *, erases: bool = False) -> None:
        if not self._flush_if_tight():
            return
        free = self._room.free_bytes()
        scarce = SCARCE_BYTES + min(with_margin(self._room.step), self._room.reserve_max)
        merges_all = erases or free < scarce or self._has_many_marks()
        self._lacked = 0
        self._postponed = False
        if not (merges_all or self._dropped):
            return
        if not self._is_ample(free):
            if fits(self._room.largest_step(), free):
                # All data are written again, and clients may go on to delete.
                self._postponed = not erases and self._now_s() < self._pause_s
                if self._postponed:
                    return
            elif not self._room.has_room_for_all(free - free // 8):
                self._lacked = max(free, 1)
                return
        start_s, failures = self._now_s(), self._rocks.failures()
        deletions, dropped = self.deletions, self._dropped.copy()
        options: Any = CompactOptions()
        options.set_exclusive_manual_compaction(False)  # Or writes might have to wait.
        if merges_all:
            self.deletions = 0
            self._dropped.clear()
            # Otherwise, marks would stay in tables that need not be merged with others.
            # The optimized way leaves out some tables that RocksDB has just written by itself.
            kinds = BottommostLevelCompaction
            options.set_bottommost_level_compaction(
                kinds.force() if erases else kinds.force_optimized()
            )
            with self._small_steps():
                self._rocks.db.compact_range(None, None, options)
            self._join_small_tables()
        # Ranges that are deleted from now on wait for the next call. Otherwise a client that repeats FLUSHDB
        # would keep this loop going, and each turn may write the data of all other databases again.
        for low, high in reversed(list(self._dropped)):
            # RocksDB flushes only if the range has new writes, so a large margin would add many flushes.
            if self._rocks.interrupted or not self._flush_if_tight(SCARCE_BYTES):
                break
            del self._dropped[low, high]
            self._merge(low, high, options)
        end_s = self._now_s()
        self._pause_s = end_s + _PAUSES * (end_s - start_s)
        # A scan keeps the old tables, so the disk may have filled up. A full node takes no writes that would
        # lead to another compaction when the scan has ended.
        self._failed = self._failed + 1 if self._rocks.failures() > failures else 0
        self._postponed = 0 < self._failed <= _RETRIES
        if self._postponed:
            # If the disk has much room by then, the next attempt has no other reason to compact.
            self.deletions = max(self.deletions, deletions)
            self._dropped.update(dropped)

    def _end_compaction(self) -> None:
        self._limit_steps(self._rocks.step_tables)
        self._room.look_ahead()

    @contextlib.contextmanager
    def _small_steps(self) -> Iterator[None]:
        """A large disk may be nearly full, too, and `Room.largest_step` counts on small steps."""
        self._limit_steps(self._prepare_steps())
        yield
        self._limit_steps(STEP_TABLES)

    def _merge(self, low: bytes, high: bytes, options: Any) -> None:
        """Compact a range. Even for one key, RocksDB may rewrite as many tables as a step can take. A lower
        limit stays until `_end_compaction`, because thousands of ranges may follow."""
        if self._room.free_bytes() < 2 * min(
            self._rocks.table_bytes() + self._room.unflushed(), STEP_BYTES
        ):
            self._limit_steps(STEP_TABLES)
        self._rocks.db.compact_range(low, high, options)

    def _prepare_steps(self) -> int:
        """Return how many tables a step may take. This may merge the new tables, because their first and last
        keys do not show where the changes are."""
        step, free = self._room.largest_step(), self._room.free_bytes()
        if not fits(step, free) or fits(2 * step + self._rocks.table_bytes(), free):
            return STEP_TABLES
        if not fits(2 * step, free):
            return _TIGHT_STEP_TABLES
        # RocksDB rewrites the last level up to the first table that the same compaction has written. If the
        # first changes had arrived there already, it would rewrite all unchanged tables behind them.
        self._merge_new("end_key")
        worst = 2 * step + largest_gap(self._rocks.db.live_files())
        return STEP_TABLES if fits(worst, self._room.free_bytes()) else _TIGHT_STEP_TABLES

    def _limit_steps(self, tables: int) -> None:
        """For each change, RocksDB syncs several files while it holds the GIL."""
        if tables == self._step_limit:
            return
        self._step_limit = tables
        # To RocksDB, 0 stands for its default.
        self._rocks.set_options(max_compaction_bytes=str(max(1, tables * self._rocks.table_size)))

    def _join_small_tables(self) -> None:
        """Steps of one table never join neighbours, so each compaction could leave one more small table."""
        options: Any = CompactOptions()
        options.set_exclusive_manual_compaction(False)
        options.set_bottommost_level_compaction(BottommostLevelCompaction.force())
        for low, high in small_neighbours(self._rocks.db.live_files(), self._rocks.table_size):
            if self._rocks.interrupted or not self._flush_if_tight():
                return
            if not fits(2 * self._room.largest_step(), self._room.free_bytes()):
                return
            self._merge(low, high, options)

    def _flush_if_tight(self, margin: int = STEP_BYTES) -> bool:
        """Return whether a compaction may follow. RocksDB would begin it with a flush, whether that fits or
        not. So flush here if that would leave less than `margin` bytes free. The caller can then count the
        new table, too."""
        unflushed = self._room.unflushed()
        if unflushed and self._room.free_bytes() < unflushed + margin:
            try:
                self._room.flush()
                self._room.check_flush()  # The node may have written much more meanwhile.
            except DiskFull:
                return False
            except DiskFault:
                if not self._rocks.interrupted:
                    raise
                return False
        return True

    def _merge_new(self, edge: str = "start_key") -> None:
        """Merge the new tables with the next level. They can only be merged all at once. The data at the
        `edge` of the newest one go on to the last level."""
        if not self._flush_if_tight():
            return
        free = self._room.free_bytes()
        new = [table[edge] for table in self._rocks.db.live_files() if table["level"] == 0]
        if new and fits(self._room.largest_step(), free):
            options: Any = CompactOptions()
            options.set_exclusive_manual_compaction(False)
            self._merge(new[0], new[0], options)
