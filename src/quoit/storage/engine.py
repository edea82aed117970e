"""The engine on RocksDB, through rocksdict in raw mode. No other module imports rocksdict.

RocksDB's own log is off, because the node's log contains the effects. After a crash the node replays them
from the applied index that was flushed. With only one column family, the flushed data are always a prefix
of the atomic batches that were written.

RocksDB merges a new table before older ones that it does not overlap. An applied index must not get ahead of
its data like that, because a salvage may leave out new tables and replay the log from that index. So each
batch with a record of the node also deletes an unused key just behind all keys that were written since the
previous such batch. Its table then overlaps the tables with these keys, and all others with records of the
node. A key behind all data would do as well, but then each merge would write unchanged data again, too.

This adapter relies on the following facts. Tests check each of them:
  - A cursor from `iter()` sees the data as they were when it was created, even after later seeks.
    Its tables stay on the disk for as long as it exists.
  - A cursor ends at a damaged block without an error. Only `status()` reports the damage.
  - Every read of a damaged block raises, and reads that need no damaged block succeed. If compaction
    finds the damage, the next write or flush raises, and so does every later one.
  - Damage to the index or the end of a table makes the whole table unreadable.
  - After damage to the manifest, RocksDB may open an older or even an empty state, and delete the newer
    tables. So runtime/manifest.py checks the manifest first.

Writes hold the GIL, so they should be small. `flush` releases it.

After a flush without room on the disk, RocksDB refuses all writes until it is opened again. So this adapter
begins none that might not fit, and keeps RocksDB from beginning one by itself.
"""

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from rocksdict import (
    AccessType,
    BlockBasedOptions,
    BottommostLevelCompaction,
    Cache,
    CompactOptions,
    Options,
    Rdict,
    ReadOptions,
    WriteBatch,
    WriteOptions,
)
from rocksdict import Checkpoint as RocksCheckpoint

from quoit.base.errors import DiskFault, DiskFull, EngineDamaged, WorldFault
from quoit.storage.api import Group, dropped_range
from quoit.storage.layout import largest_gap, small_neighbours

__all__ = ["RocksEngine"]

_MEMTABLE_BYTES = 32 * 1024 * 1024
_MEMTABLES = 3
"""A write waits for the disk, with the GIL, while so many full memtables do."""
_PACED_MEMTABLES = 64
"""The same for a caller that limits its writes by itself. It should never get there."""
_MEMTABLES_BEHIND = 6
_CACHE_BYTES = 32 * 1024 * 1024
_SYNC_BYTES = 512 * 1024
_MANIFEST_BYTES = 1024 * 1024
"""RocksDB begins a new manifest at this size, because runtime/spares.py copies it again and again."""
_DELETIONS_MIN = 20_000
"""After this many deletions, a scan may take 10 ms to pass over their marks. A compaction removes them. It is
worth its effort if there are also more marks than records."""
_COMPACTED_BYTES_MAX = 256 * 1024 * 1024
"""Larger tables are left to RocksDB, which compacts them in parts."""
_SCARCE_BYTES = 256 * 1024 * 1024
"""The node may soon need, or need already, the room of each deleted record if the disk has less than this
besides the room for compactions."""
_STEP_BYTES = 2 * 1024 * 1024 * 1024
"""RocksDB compacts in steps, and none of them needs more room than this."""
_NEVER = 1 << 30
_HELD_BYTES = 1024 * 1024 * 1024
_TABLE_BYTES = 64 * 1024 * 1024
"""The size of a table unless the disk is small."""
_SMALL_TABLE_BYTES = 2 * 1024 * 1024
_TABLES = 128
"""A disk has room for so many small tables at least, so that a full one has room to compact a few."""
_LARGER_TABLES = 512
"""It has room for so many tables of a larger size."""
_RESERVE_SHARE = 8
"""The room for compactions is this part of the disk at most, unless they have fallen behind."""
_CROWDED = 4
"""New tables are merged early if the disk has less free space than this many times the room for it."""
_STEP_TABLES = 5
"""How many tables RocksDB compacts at a time on a small disk, besides those of which it needs only a part."""
_TIGHT_STEP_TABLES = 0
"""The same if such a step might not fit. RocksDB adds tables to a step until it has exceeded the limit, so
each step then merges one table into the next level. A second one could be far away, and the step would
include all tables of the next level between the two. Such steps leave more small tables and messages."""
_LARGE_STEP_TABLES = 25
"""The same on a large disk. This is RocksDB's default."""
_PAUSES = 9
"""After a compaction on a full disk, the next one waits for so many times as long as it took."""
_DELETION_BYTES = 16
"""What a record needs besides its key and value."""
_FILES_BYTES = 64 * 1024
"""Room for what a flush writes besides the data."""
_OWN_END = b'"'
"""The keys of the node's own records are less than this."""
_BEHIND_ALL = b"y"
"""No record has this key or a greater one."""
_SLOT_BYTES = 4
"""The key of a page begins with so many bytes for its kind, database and slot."""


class RocksEngine:
    """storage.api.Engine over a RocksDB directory.

    _written  how many bytes were written in total; _flushed of them were so before the last flush began
    _deleted  the same for the marks of deleted records; _deleted_before: before the last flush began
    _deletions  how many records were deleted since the last compaction of all tables began
    _dropped  the deleted ranges whose data may still be on the disk. `compact` clears it in another thread
    _greatest  the greatest key that was written since the last batch with a record of the node. For an
              earlier process, the greatest key with which one of its new tables begins
    _step_bytes  how much room RocksDB needs to compact small tables, a few at a time
    _step_tables  how many tables it compacts at a time by itself
    _step_limit  the limit that it has now. Only during `compact` and `erase` can it be less than _step_tables
    _pause_s  when the next compaction may begin on a full disk
    _postponed  whether one waits for that
    _reserve_max  the most of the disk that is kept free for compactions that keep up with the writes
    _reserve  how much the next compaction needs, as far as that is allowed
    _step  how much room the next compaction needs for certain
    _backlog  the size of the new tables, and of those with which they have to be merged
    _crowded  whether to merge the new tables soon, because the disk may not have room for that later
    _lacked   how much space the disk had when the last compaction had too little, or 0
    _holds    whether RocksDB may neither flush nor compact by itself, because the disk is nearly full. None
              until RocksDB has been told
    _pins     cursors that only keep their tables on the disk, while it has _pins_room free bytes
    """

    def __init__(
        self,
        path: str,
        free_bytes: Callable[[], int] = lambda: 1 << 62,
        now_s: Callable[[], float] = lambda: 0.0,
        *,
        read_only: bool = False,
        is_paced: bool = False,
    ) -> None:
        """`free_bytes` tells how much space the disk has, and `now_s` the time on a monotonic clock. With
        `read_only`, no file of the directory is changed, damaged tables do not prevent opening, and writes
        raise DiskFault. With `is_paced`, writes do not wait for a slow disk, so the caller has to limit how
        much it writes between two flushes."""
        options = Options(raw_mode=True)
        options.create_if_missing(not read_only)
        options.set_paranoid_checks(not read_only)
        options.set_max_manifest_file_size(_MANIFEST_BYTES)
        options.set_write_buffer_size(_MEMTABLE_BYTES)
        options.set_max_write_buffer_number(_PACED_MEMTABLES if is_paced else _MEMTABLES)
        options.set_max_background_jobs(2)
        # RocksDB would begin to merge at once, before `_hold_back` knows whether the disk has room for that.
        options.set_disable_auto_compactions(True)
        # Otherwise a whole table goes to the disk at once, and the log's next sync waits behind it.
        options.set_bytes_per_sync(_SYNC_BYTES)
        # With `set_max_log_file_size`, the process would crash if RocksDB could not create the next `LOG`.
        options.set_keep_log_file_num(2)
        options.set_max_open_files(256)
        # Otherwise the end of a long scan, such as that of a snapshot, deletes the files that only the scan
        # still needed. That would block the event loop for seconds, and the node would lose its leaderships.
        options.set_avoid_unnecessary_blocking_io(True)
        # Otherwise writes wait for a compaction if there are 36 new tables. After a minute of deletions on a
        # full disk there are more, and the event loop would wait for seconds once the disk has room again.
        options.set_level_zero_slowdown_writes_trigger(_NEVER)
        options.set_level_zero_stop_writes_trigger(_NEVER)
        room = free_bytes() + sum(one.stat().st_size for one in Path(path).glob("*.sst"))
        small = min(_SMALL_TABLE_BYTES, max(room // _TABLES, _SMALL_TABLE_BYTES // 4))
        table_bytes = min(_TABLE_BYTES, max(room // _LARGER_TABLES, small))
        self._step_tables = _LARGE_STEP_TABLES
        if table_bytes < _TABLE_BYTES:
            options.set_max_open_files(_LARGER_TABLES)
            options.set_max_bytes_for_level_base(4 * table_bytes)
            self._step_tables = _STEP_TABLES
        self._step_limit = self._step_tables
        options.set_target_file_size_base(table_bytes)
        options.set_max_compaction_bytes(self._step_tables * table_bytes)
        table = BlockBasedOptions()
        table.set_block_cache(Cache(_CACHE_BYTES))
        table.set_bloom_filter(10, False)
        options.set_block_based_table_factory(table)
        write_options: Any = WriteOptions()
        write_options.disable_wal = True
        self._write_options = write_options
        access = AccessType.read_only(False) if read_only else AccessType.read_write()
        try:
            self._db: Any = Rdict(path, options, access_type=access)
        except Exception as error:
            raise _translated(error, f"the data in {path} cannot be opened") from error
        self._db.set_write_options(self._write_options)
        self._closed = False
        self._free_bytes = free_bytes
        self._now_s = now_s
        self._written = self._flushed = self._deleted = self._deleted_before = 0
        self._deletions = 0
        self._dropped: dict[tuple[bytes, bytes], None] = {}
        self._greatest = max(self._new_starts(), default=b"!")
        self._lacked = 0
        self._step_bytes = (_STEP_TABLES + 1) * table_bytes
        self._pause_s = 0.0
        self._postponed = False
        self._holds: bool | None = None
        self._interrupted = False
        self._table_size = table_bytes
        self._reserve_max = room // _RESERVE_SHARE
        self._reserve = self._step = self._backlog = 0
        self._crowded = False
        self._pins: list[Any] = []
        self._pins_room = 0
        if not read_only:
            self._look_ahead()
            # Otherwise the blocks of tables that compaction has replaced stay in the cache, and even a small
            # store needs more and more memory for hours.
            self._set_options(uncache_aggressiveness="300")
            self._hold_back(0)

    def _set_options(self, **options: str) -> None:
        with contextlib.suppress(Exception):  # It cannot save the options on a full disk.
            self._db.set_options(options)

    def get(self, key: bytes) -> bytes | None:
        """See Engine."""
        try:
            value: bytes | None = self._db.get(key)
        except Exception as error:
            raise _translated(error, "a read failed") from error
        return value

    read = get

    def get_many(self, keys: list[bytes]) -> list[bytes | None]:
        """See Engine."""
        try:
            values: list[bytes | None] = self._db.get(keys)
        except Exception as error:
            raise _translated(error, "a read failed") from error
        return values

    def write(self, groups: list[Group]) -> None:
        """See Engine."""
        batch: Any = WriteBatch(raw_mode=True)
        put, delete = batch.put, batch.delete
        for ranges, items in groups:
            for low, high in ranges:
                batch.delete_range(low, high)
                self._dropped[low, high] = None
                self._greatest = max(self._greatest, low)
                self._lacked = 0
            for key, value in items.items():
                if value is None:
                    self._deletions += 1
                    self._deleted += len(key) + _DELETION_BYTES
                    dropped = dropped_range(key)
                    if dropped is None:
                        delete(key)
                    else:
                        batch.delete_range(*dropped)
                else:
                    put(key, value)
            if items:
                self._greatest = max(self._greatest, *items)
                if min(items) < _OWN_END:
                    delete(_unused_behind(self._greatest))
                    self._greatest = b"!"
        size = batch.size_in_bytes()
        self._written += size
        self._hold_back(size)
        try:
            self._db.write(batch, self._write_options)
        except Exception as error:
            raise _translated(error, "a write failed") from error

    def fill(self, items: dict[bytes, bytes | None]) -> None:
        """See Engine."""
        self.write([([], items)])

    def scan(
        self, low: bytes, high: bytes, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """See Engine."""
        options: Any = ReadOptions()
        options.set_iterate_lower_bound(low)
        options.set_iterate_upper_bound(high)
        try:
            # `items()` would end at a damaged block as if that were the end of the data.
            cursor = self._db.iter(options)
            if reverse:
                cursor.seek_for_prev(high)
            else:
                cursor.seek(low)
        except Exception as error:
            raise _translated(error, "a scan failed") from error
        return _pairs(cursor, cursor.prev if reverse else cursor.next, low, high)

    def walk(self, low: bytes, high: bytes) -> Iterator[tuple[bytes, bytes]]:
        """See Engine."""
        return self.scan(low, high)

    @property
    def full(self) -> bool:
        """Nothing is buffered."""
        return False

    @property
    def buffered_records(self) -> int:
        """Nothing is buffered."""
        return 0

    @property
    def is_behind(self) -> bool:
        """See Engine. Never after RocksDB has failed, because only a write would report that."""
        count = self._db.property_int_value
        is_many = (count("rocksdb.num-immutable-mem-table") or 0) >= _MEMTABLES_BEHIND
        return is_many and not count("rocksdb.background-errors")

    def settle(self, records: int) -> bool:
        """Nothing is buffered."""
        return True

    def flush(self) -> None:
        """See Engine."""
        self._flush_memtables()

    def _flush_memtables(self) -> None:
        """The part of a flush that a compaction's thread may run, too. What runtime/spares.py adds to `flush`
        must stay in one thread."""
        written, deleted = self._written, self._deleted
        free, unflushed = self._free_bytes(), self._unflushed()
        if free < unflushed + unflushed // 8 + _FILES_BYTES and not self._has_room_for_all(free):
            raise DiskFull("a flush has to wait: the disk is full; make room")
        try:
            self._db.flush(True)
        except Exception as error:
            raise _translated(error, "a flush failed") from error
        # A compaction's thread may have finished a later flush meanwhile.
        self._flushed = max(self._flushed, written)
        self._deleted_before = max(self._deleted_before, deleted)
        self._look_ahead()

    def _look_ahead(self) -> None:
        """Find out how much room the next compaction needs."""
        self._backlog, step = self._next_steps()
        self._step = step = max(self._backlog, step)
        self._reserve = min(_with_margin(step), self._reserve_max)
        new = sum(table["size"] for table in self._db.live_files() if table["level"] == 0)
        self._crowded = new > self._table_size and self._free_bytes() < _CROWDED * step

    @property
    def reserve_bytes(self) -> int:
        """See Engine. If the compactions have fallen behind, this is all that the next one needs, so that
        writes pause until they have caught up. Otherwise the new tables would outgrow the free space, and
        could never be merged. If that has happened already, a pause would not help."""
        if _with_margin(self._backlog) <= self._reserve_max:
            return self._reserve
        # RocksDB catches up by itself, and a node that refuses writes does not flush.
        self._look_ahead()
        if _fits(self._step, self._free_bytes()) or self._is_compacting():
            return max(self._reserve, _with_margin(self._backlog))
        return self._reserve

    def _is_compacting(self) -> bool:
        return bool(self._db.property_int_value("rocksdb.num-running-compactions"))

    @property
    def wants_compaction(self) -> bool:
        """See Engine. After a compaction that had no room, this is False until the disk has more of it, or
        another range was deleted. To find that out again would take as long as the first time."""
        self._hold_back(0)  # A full disk may have room again although nobody writes.
        if self._postponed:
            return self._now_s() >= self._pause_s
        if self._lacked:
            free = self._free_bytes()
            return free > 2 * self._lacked or _fits(self._step, free)
        return bool(self._dropped) or self._crowded or self._has_many_marks()

    def _has_many_marks(self) -> bool:
        return (
            self._deletions > _DELETIONS_MIN
            and self._deletions > (self._db.property_int_value("rocksdb.estimate-num-keys") or 0)
            and self._table_bytes() < _COMPACTED_BYTES_MAX
        )

    def _table_bytes(self) -> int:
        return self._db.property_int_value("rocksdb.live-sst-files-size") or 0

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
        self._pins_room = _SCARCE_BYTES + 2 * max(self._step, min(self._table_bytes(), _STEP_BYTES))
        try:
            return [self._db.iter()] if self._free_bytes() >= self._pins_room else []
        except DiskFault:
            return []  # The next write reports it.

    def compact(self) -> None:
        """See Engine. RocksDB first writes what is left of some tables and then removes the old ones. So on a
        disk with little space, this does nothing if the tables are too large, or if a flush has to wait."""
        try:
            if self._crowded:
                self._merge_new()
                was_deleted = self._deletions or self._dropped
                if not was_deleted and self._free_bytes() > 2 * self._largest_step():
                    return
            self._compact()
        finally:
            self._end_compaction()

    def erase(self) -> None:
        """See Engine, and `compact` for disks with little space."""
        try:
            self._compact(erases=True)
        finally:
            self._end_compaction()

    def _end_compaction(self) -> None:
        self._limit_steps(self._step_tables)
        self._look_ahead()

    @contextlib.contextmanager
    def _small_steps(self) -> Iterator[None]:
        """A large disk may be nearly full, too, and `_largest_step` counts on small steps."""
        self._limit_steps(self._prepare_steps())
        yield
        self._limit_steps(_STEP_TABLES)

    def _merge(self, low: bytes, high: bytes, options: Any) -> None:
        """Compact a range. Even for one key, RocksDB may rewrite as many tables as a step can take. A lower
        limit stays until `_end_compaction`, because thousands of ranges may follow."""
        if self._free_bytes() < 2 * min(self._table_bytes() + self._unflushed(), _STEP_BYTES):
            self._limit_steps(_STEP_TABLES)
        self._db.compact_range(low, high, options)

    def _prepare_steps(self) -> int:
        """Return how many tables a step may take. This may merge the new tables, because their first and last
        keys do not show where the changes are."""
        step, free = self._largest_step(), self._free_bytes()
        if not _fits(step, free) or _fits(2 * step + self._table_bytes(), free):
            return _STEP_TABLES
        if not _fits(2 * step, free):
            return _TIGHT_STEP_TABLES
        # RocksDB rewrites the last level up to the first table that the same compaction has written. If the
        # first changes had arrived there already, it would rewrite all unchanged tables behind them.
        self._merge_new("end_key")
        worst = 2 * step + largest_gap(self._db.live_files())
        return _STEP_TABLES if _fits(worst, self._free_bytes()) else _TIGHT_STEP_TABLES

    def _limit_steps(self, tables: int) -> None:
        """For each change, RocksDB syncs several files while it holds the GIL."""
        if tables == self._step_limit:
            return
        self._step_limit = tables
        # To RocksDB, 0 stands for its default.
        self._set_options(max_compaction_bytes=str(max(1, tables * self._table_size)))

    def _join_small_tables(self) -> None:
        """Steps of one table never join neighbours, so each compaction could leave one more small table."""
        options: Any = CompactOptions()
        options.set_exclusive_manual_compaction(False)
        options.set_bottommost_level_compaction(BottommostLevelCompaction.force())
        for low, high in small_neighbours(self._db.live_files(), self._table_size):
            if self._interrupted or not self._flush_if_tight():
                return
            if not _fits(2 * self._largest_step(), self._free_bytes()):
                return
            self._merge(low, high, options)

    def _new_starts(self) -> list[bytes]:
        """The first key of each new table."""
        return [table["start_key"] for table in self._db.live_files() if table["level"] == 0]

    def _flush_if_tight(self, margin: int = _STEP_BYTES) -> bool:
        """Return whether a compaction may follow. RocksDB would begin it with a flush, whether that fits or
        not. So flush here if that would leave less than `margin` bytes free. The caller can then count the
        new table, too."""
        unflushed = self._unflushed()
        if unflushed and self._free_bytes() < unflushed + margin:
            try:
                self._flush_memtables()
            except DiskFull:
                return False
            except DiskFault:
                if not self._interrupted:
                    raise
                return False
        return True

    def _merge_new(self, edge: str = "start_key") -> None:
        """Merge the new tables with the next level. They can only be merged all at once. The data at the
        `edge` of the newest one go on to the last level."""
        if not self._flush_if_tight():
            return
        free = self._free_bytes()
        new = [table[edge] for table in self._db.live_files() if table["level"] == 0]
        if new and _fits(self._largest_step(), free):
            options: Any = CompactOptions()
            options.set_exclusive_manual_compaction(False)
            self._merge(new[0], new[0], options)

    def _compact(self, *, erases: bool = False) -> None:
        if not self._flush_if_tight():
            return
        free = self._free_bytes()
        scarce = _SCARCE_BYTES + min(_with_margin(self._step), self._reserve_max)
        merges_all = erases or free < scarce or self._has_many_marks()
        self._lacked = 0
        self._postponed = False
        if not (merges_all or self._dropped):
            return
        needed = min(self._table_bytes() + _HELD_BYTES, _STEP_BYTES)
        if free < needed:
            if _fits(self._largest_step(), free):
                # All data are written again, and clients may go on to delete.
                self._postponed = not erases and self._now_s() < self._pause_s
                if self._postponed:
                    return
            elif not self._has_room_for_all(free - free // 8):
                self._lacked = max(free, 1)
                return
        start_s = self._now_s()
        options: Any = CompactOptions()
        options.set_exclusive_manual_compaction(False)  # Or writes might have to wait.
        if merges_all:
            self._deletions = 0
            self._dropped.clear()
            # Otherwise, marks would stay in tables that need not be merged with others.
            # The optimized way leaves out some tables that RocksDB has just written by itself.
            kinds = BottommostLevelCompaction
            options.set_bottommost_level_compaction(
                kinds.force() if erases else kinds.force_optimized()
            )
            with self._small_steps():
                self._db.compact_range(None, None, options)
            self._join_small_tables()
        # Ranges that are deleted from now on wait for the next call. Otherwise a client that repeats FLUSHDB
        # would keep this loop going, and each turn may write the data of all other databases again.
        for low, high in reversed(list(self._dropped)):
            # RocksDB flushes only if the range has new writes, so a large margin would add many flushes.
            if self._interrupted or not self._flush_if_tight(_SCARCE_BYTES):
                break
            del self._dropped[low, high]
            self._merge(low, high, options)
        end_s = self._now_s()
        self._pause_s = end_s + _PAUSES * (end_s - start_s)

    def _largest_step(self) -> int:
        """About how much room a compaction in steps needs."""
        return max(self._next_steps())

    def _next_steps(self) -> tuple[int, int]:
        """About how much room it takes to merge the new tables (level 0), which happens all at once, and how
        much any other step of a compaction takes."""
        new = largest = 0
        base = self._db.property_int_value("rocksdb.base-level") or 0
        for table in self._db.live_files():
            if table["level"] in (0, base):
                new += table["size"]
            if table["level"]:
                largest = max(largest, table["size"])
        return new, self._step_bytes + largest

    def interrupt(self) -> None:
        """See Engine."""
        self._interrupted = True
        self._db.cancel_all_background(False)

    def _has_room_for_all(self, free: int) -> bool:
        """Whether all data that are left would fit into `free` bytes, with the marks of deleted records."""
        free -= _FILES_BYTES + self._deleted - self._deleted_before
        if free < 0:
            return False
        for key, value in self.scan(b"", b"\xff"):
            free -= len(key) + len(value) + _DELETION_BYTES
            if free < 0 or self._interrupted:
                return False
        return True

    def _unflushed(self) -> int:
        """How many bytes are only in memory, at most."""
        in_memory = self._db.property_int_value("rocksdb.cur-size-all-mem-tables") or 0
        return min(self._written - self._flushed, in_memory + _MEMTABLE_BYTES)

    def _hold_back(self, size: int) -> None:
        """Let RocksDB flush and compact by itself only if the disk has room for what is in memory, and for
        the next compaction."""
        margin = size + max(min(_MEMTABLE_BYTES, 2 * self._step_bytes), self._step)
        free = self._free_bytes()
        if free < self._pins_room:
            self._pins = []
        holds = free < self._written - self._flushed + margin and free < self._unflushed() + margin
        if holds == self._holds:
            return
        self._holds = holds
        self._set_options(
            write_buffer_size=str(_HELD_BYTES if holds else _MEMTABLE_BYTES),
            disable_auto_compactions="true" if holds else "false",
        )

    def checkpoint(self, path: str) -> None:
        """See Engine."""
        try:
            RocksCheckpoint(self._db).create_checkpoint(path)
        except Exception as error:
            raise _translated(error, "a checkpoint failed") from error

    def counts(self) -> dict[str, int]:
        """See Engine."""
        return {}

    def bytes_used(self) -> int:
        """The size of all tables and memtables."""
        total = 0
        for name in ("rocksdb.total-sst-files-size", "rocksdb.cur-size-all-mem-tables"):
            total += self._db.property_int_value(name) or 0
        return total

    def tables(self) -> list[tuple[str, bytes, bytes]]:
        """(file name, first key, last key) of each table."""
        return [
            (table["name"].lstrip("/"), table["start_key"], table["end_key"])
            for table in self._db.live_files()
        ]

    def levels(self) -> dict[str, int]:
        """File name -> level of each table."""
        return {table["name"].lstrip("/"): table["level"] for table in self._db.live_files()}

    def new_tables(self) -> list[str]:
        """The names of the tables that are not merged with others yet. Each has newer data than the next one,
        and all of them have newer data than the other tables."""
        return [table["name"].lstrip("/") for table in self._db.live_files() if table["level"] == 0]

    def close(self) -> None:
        """See Engine. Raises EngineDamaged if compaction has found damage and nothing has noticed it yet."""
        if not self._closed:
            self._closed = True
            self._pins = []  # Otherwise the directory stays locked.
            try:
                self._db.close()
            except Exception as error:
                if not self._interrupted:
                    self._db = None  # Otherwise the directory stays locked.
                translated = _translated(error, "closing the data failed")
                # What could not be flushed is still in the node's log.
                if not (self._interrupted or isinstance(translated, DiskFull)):
                    raise translated from error


def _unused_behind(key: bytes) -> bytes:
    """A key behind `key` that is too short for any record (data/keys.py). It begins the next slot if `key` is
    that of a page, and otherwise the next kind of keys."""
    size = _SLOT_BYTES if key[:1] == b"s" and len(key) > _SLOT_BYTES else 1
    behind = int.from_bytes(min(key, _BEHIND_ALL)[:size], "big") + 1
    return min(behind.to_bytes(size, "big"), _BEHIND_ALL)


def _with_margin(step: int) -> int:
    return step + step // 4


def _fits(step: int, free: int) -> bool:
    """Whether a compaction may begin. Others may take some of the room meanwhile. If a compaction finds the
    disk full, RocksDB begins no other one before there are more than 32 MB."""
    return step <= free - free // 8


def _pairs(
    cursor: Any, step: Callable[[], None], low: bytes, high: bytes
) -> Iterator[tuple[bytes, bytes]]:
    key, value = cursor.key, cursor.value
    try:
        # RocksDB does not apply the lower bound to steps backwards, so compare the key too.
        while (found := key()) is not None and low <= found < high:
            yield found, value()
            step()
        # After an error the cursor ends as after the last key. Only the status shows the difference.
        cursor.status()
    except Exception as error:
        raise _translated(error, "a scan failed") from error


def _translated(error: Exception, what: str) -> WorldFault:
    text = str(error)
    # Most disks have checksums of their own, so decay usually shows as a failed read.
    unreadable = "Input/output error" in text and ("While pread" in text or "While read" in text)
    # Treat a missing file like a damaged one.
    if unreadable or "Corruption" in text or "No such file" in text:
        return EngineDamaged(f"{what}: {' '.join(text.split())}")
    if "No space left" in text:
        return DiskFull(f"{what}: the disk is full; make room, then start the node again")
    return DiskFault(f"{what}: {text}")
