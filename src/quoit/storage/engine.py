"""The engine on RocksDB, through rocksdict in raw mode.

rocks.py opens it, room.py keeps it from filling the disk, and compactor.py frees the room of deleted data.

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
"""

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

from rocksdict import Checkpoint as RocksCheckpoint
from rocksdict import WriteBatch

from quoit.base.errors import DiskFull
from quoit.storage.api import Group, dropped_range
from quoit.storage.compactor import Compactor
from quoit.storage.rocks import Rocks, translated
from quoit.storage.room import DELETION_BYTES, Room

__all__ = ["RocksEngine"]

_MEMTABLES_BEHIND = 6
_NESTED_MAX = 50_000
"""A memtable has about this many pairs of a deleted collection and a repeated deletion of a range, at most.
If the range contains the collection, the flush needs about 300 bytes for the pair, and reads get slower."""
_DROPS_MAX = 20_000
"""A memtable has about this many deleted collections at most. The first read after each further deletion
sorts all of them again, which takes about 1 us for each."""
_MARK_BYTES = 4
"""A deletion takes about so much more room in a table than in a write, even after compression."""
_DROP_BYTES = 52
"""A deleted collection needs this in addition. A table has it as an uncompressed range of 39 bytes, and has
one more if it cuts the deleted range of a database in two."""
_OWN_END = b'"'
"""The keys of the node's own records are less than this."""
_BEHIND_ALL = b"y"
"""No record has this key or a greater one."""
_SLOT_BYTES = 4
"""The key of a page begins with so many bytes for its kind, database and slot."""
_UNCACHE_ALL = 10_000
"""RocksDB looks up each block of a replaced table, which takes about 12 ms per GB before compression."""
_UNCACHE_DENSE = 300
"""RocksDB gives up on a table once fewer than one in twenty blocks were cached, so the size of the cache
limits the work."""
_SMALL_STORE_BYTES = 64 * 1024 * 1024
"""Larger tables can fill RocksDB's cache anyway."""


class RocksEngine:
    """storage.api.Engine over a RocksDB directory.

    _greatest  the greatest key that was written since the last batch with a record of the node. For an
              earlier process, the greatest key with which one of its new tables begins
    _ranges    range -> how often it was deleted since `_limit_nesting` last began a memtable
    _repeats   the greatest of these numbers, minus one
    _drops     how many collections were deleted in that time
    _survived  how many of RocksDB's failures were followed by a flush that succeeded
    _uncaching  the `uncache_aggressiveness` that RocksDB has
    """

    def __init__(
        self,
        path: str,
        free_bytes: Callable[[], int] = lambda: 1 << 62,
        now_s: Callable[[], float] = lambda: 0.0,
        *,
        read_only: bool = False,
        is_paced: bool = False,
        open_max: int = 1 << 30,
    ) -> None:
        """`free_bytes` tells how much space the disk has, and `now_s` the time on a monotonic clock. With
        `read_only`, damaged tables do not prevent opening, and writes raise DiskFault. No file of RocksDB
        changes then, but rocksdict still writes its settings into the directory. With `is_paced`, writes do
        not wait for a slow disk, so the caller has to limit how much it writes between two flushes. About
        `open_max` tables stay open at most, besides those that cursors use."""
        room = free_bytes() + self._size_of_tables(Path(path))
        self._rocks = Rocks(path, room, read_only=read_only, is_paced=is_paced, open_max=open_max)
        self._room = Room(self._rocks, free_bytes, room)
        self._compactor = Compactor(self._rocks, self._room, now_s)
        self._closed = False
        self._greatest = max(self._new_starts(), default=b"!")
        self._ranges: Counter[tuple[bytes, bytes]] = Counter()
        self._repeats = self._drops = self._survived = self._uncaching = 0
        if not read_only:
            self._room.look_ahead()
            self._choose_uncaching()
            self._room.hold_back(0)

    def _size_of_tables(self, data: Path) -> int:
        """Raises OSError."""
        return sum(one.stat().st_size for one in data.glob("*.sst"))

    def _choose_uncaching(self) -> None:
        """Tell RocksDB how hard to look for the cached blocks of a table that compaction has replaced. If
        they stay, even a small store needs more and more memory for hours.

        The cursor that is the last to use such tables does that work when it ends, and holds the GIL. So a
        store that has once been large never gets the full search again: a cursor may have its tables."""
        if self._uncaching != _UNCACHE_DENSE:
            is_small = self._rocks.table_bytes() <= _SMALL_STORE_BYTES
            wanted = _UNCACHE_ALL if is_small else _UNCACHE_DENSE
            if wanted != self._uncaching:
                self._uncaching = wanted
                self._rocks.set_options(uncache_aggressiveness=str(wanted))

    def _new_starts(self) -> list[bytes]:
        """The first key of each new table."""
        return [table["start_key"] for table in self._rocks.db.live_files() if table["level"] == 0]

    def get(self, key: bytes) -> bytes | None:
        """See Engine."""
        try:
            value: bytes | None = self._rocks.db.get(key)
        except Exception as error:
            raise translated(error, "a read failed") from error
        return value

    read = get

    def get_many(self, keys: list[bytes]) -> list[bytes | None]:
        """See Engine."""
        try:
            values: list[bytes | None] = self._rocks.db.get(keys)
        except Exception as error:
            raise translated(error, "a read failed") from error
        return values

    def write(self, groups: list[Group]) -> None:
        """See Engine."""
        batch: Any = WriteBatch(raw_mode=True)
        put, delete = batch.put, batch.delete
        # The batch is atomic, so only the last deletion of each range matters.
        last = {pair: place for place, (ranges, _) in enumerate(groups) for pair in ranges}
        drops = deletions = 0
        for place, (ranges, items) in enumerate(groups):
            for low, high in ranges:
                if last[low, high] == place:
                    batch.delete_range(low, high)
                self._greatest = max(self._greatest, low)
            for key, value in items.items():
                if value is None:
                    deletions += 1
                    self._room.deleted += len(key) + DELETION_BYTES
                    dropped = dropped_range(key)
                    if dropped is None:
                        delete(key)
                    else:
                        batch.delete_range(*dropped)
                        drops += 1
                else:
                    put(key, value)
            if items:
                self._greatest = max(self._greatest, *items)
                if min(items) < _OWN_END:
                    delete(_unused_behind(self._greatest))
                    self._greatest = b"!"
        size = batch.size_in_bytes() + deletions * _MARK_BYTES + drops * _DROP_BYTES
        self._room.deleted += drops * _DROP_BYTES
        self._room.written += size
        self._room.hold_back(size)
        if last or drops:
            self._limit_nesting(list(last), drops)
        try:
            self._rocks.db.write(batch, self._rocks.write_options)
        except Exception as error:
            raise translated(error, "a write failed") from error
        # If these came before the write, a flush or compaction in another thread could count it as done.
        self._room.note_stored()
        self._compactor.deletions += deletions
        for low, high in last:
            self._compactor.note_dropped(low, high)

    def _limit_nesting(self, ranges: list[tuple[bytes, bytes]], drops: int) -> None:
        """Begin a new memtable if the present one should not get the deletions of these ranges and of `drops`
        collections. A replica that catches up applies thousands of them before the node can flush."""
        self._repeats = max([self._repeats, *(self._ranges[pair] for pair in ranges)])
        self._drops += drops
        are_many = self._drops > _DROPS_MAX or self._repeats * self._drops > _NESTED_MAX
        if are_many and self._room.begin_flush():
            self._ranges.clear()
            self._repeats, self._drops = 0, drops
        self._ranges.update(ranges)

    def fill(self, items: dict[bytes, bytes | None]) -> None:
        """See Engine."""
        self.write([([], items)])

    def scan(
        self, low: bytes, high: bytes, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """See Engine."""
        return self._rocks.scan(low, high, reverse=reverse)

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
        """See Engine. Never just after RocksDB has failed, because only a write would report that."""
        is_many = self._rocks.number("rocksdb.num-immutable-mem-table") >= _MEMTABLES_BEHIND
        return is_many and self._rocks.failures() == self._survived

    def settle(self, records: int) -> bool:
        """Nothing is buffered."""
        return True

    def flush(self) -> None:
        """See Engine."""
        failures = self._rocks.failures()
        self._room.flush()
        self._survived = failures
        self._choose_uncaching()

    @property
    def reserve_bytes(self) -> int:
        """See Engine."""
        return self._room.reserve_bytes

    def pinning_tables(self) -> AbstractContextManager[None]:
        """See Room."""
        return self._room.pinning_tables()

    @property
    def wants_compaction(self) -> bool:
        """See Engine."""
        return self._compactor.wants_compaction

    def compact(self) -> None:
        """See Engine."""
        self._compactor.compact()

    def erase(self) -> None:
        """See Engine."""
        self._compactor.erase()

    def interrupt(self) -> None:
        """See Engine."""
        self._rocks.interrupt()

    def checkpoint(self, path: str) -> None:
        """See Engine."""
        try:
            RocksCheckpoint(self._rocks.db).create_checkpoint(path)
        except Exception as error:
            raise translated(error, "a checkpoint failed") from error

    def counts(self) -> dict[str, int]:
        """See Engine."""
        return {}

    def bytes_used(self) -> int:
        """The size of all tables and memtables."""
        total = 0
        for name in ("rocksdb.total-sst-files-size", "rocksdb.cur-size-all-mem-tables"):
            total += self._rocks.number(name)
        return total

    def tables(self) -> list[tuple[str, bytes, bytes]]:
        """(file name, first key, last key) of each table."""
        return [
            (table["name"].lstrip("/"), table["start_key"], table["end_key"])
            for table in self._rocks.db.live_files()
        ]

    def levels(self) -> dict[str, int]:
        """File name -> level of each table."""
        return {table["name"].lstrip("/"): table["level"] for table in self._rocks.db.live_files()}

    def sizes(self) -> dict[str, int]:
        """File name -> size of each table according to the manifest."""
        return {table["name"].lstrip("/"): table["size"] for table in self._rocks.db.live_files()}

    def new_tables(self) -> list[str]:
        """The names of the tables that are not merged with others yet. Each has newer data than the next one,
        and all of them have newer data than the other tables."""
        return [
            table["name"].lstrip("/")
            for table in self._rocks.db.live_files()
            if table["level"] == 0
        ]

    def close(self) -> None:
        """See Engine. Raises EngineDamaged if compaction has found damage and nothing has noticed it yet."""
        if not self._closed:
            self._closed = True
            self._room.close()
            try:
                self._rocks.db.close()
            except Exception as error:
                if not self._rocks.interrupted:
                    self._rocks.db = None  # Otherwise the directory stays locked.
                fault = translated(error, "closing the data failed")
                # What could not be flushed is still in the node's log.
                if not (self._rocks.interrupted or isinstance(fault, DiskFull)):
                    raise fault from error


def _unused_behind(key: bytes) -> bytes:
    """A key behind `key` that is too short for any record (data/keys.py). It begins the next slot if `key` is
    that of a page, and otherwise the next kind of keys."""
    size = _SLOT_BYTES if key[:1] == b"s" and len(key) > _SLOT_BYTES else 1
    behind = int.from_bytes(min(key, _BEHIND_ALL)[:size], "big") + 1
    return min(behind.to_bytes(size, "big"), _BEHIND_ALL)
