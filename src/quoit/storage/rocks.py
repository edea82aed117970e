"""An open RocksDB: its options, its scans and its errors."""

import contextlib
from collections.abc import Iterator
from typing import Any

from rocksdict import (
    AccessType,
    BlockBasedOptions,
    Cache,
    Options,
    Rdict,
    ReadOptions,
    WriteOptions,
)

from quoit.base.errors import DiskFault, DiskFull, EngineDamaged, WorldFault

__all__ = ["MEMTABLE_BYTES", "STEP_TABLES", "THREADS", "Rocks", "translated"]

MEMTABLE_BYTES = 32 * 1024 * 1024
THREADS = 3
"""RocksDB starts so many threads when it opens a database, and aborts the process if it gets fewer. They
flush, compact, and write statistics. All databases of a process share them."""
_MEMTABLES = 3
"""A write waits for the disk, with the GIL, while so many full memtables do."""
_PACED_MEMTABLES = 64
"""The same for a caller that limits its writes by itself. It should never get there."""
_CACHE_BYTES = 32 * 1024 * 1024
_SYNC_BYTES = 512 * 1024
_MANIFEST_BYTES = 1024 * 1024
"""RocksDB begins a new manifest at this size, because runtime/spares.py copies it again and again."""
_NEVER = 1 << 30
_TABLE_BYTES = 64 * 1024 * 1024
"""The size of a table unless the disk is small."""
_SMALL_TABLE_BYTES = 2 * 1024 * 1024
_TABLES = 128
"""A disk has room for so many small tables at least, so that a full one has room to compact a few."""
_LARGER_TABLES = 512
"""It has room for so many tables of a larger size."""
_BASE_TABLES = 4
"""The level into which new tables are merged holds so many tables, as with RocksDB's defaults."""
STEP_TABLES = 5
"""How many tables RocksDB compacts at a time on a small disk, besides those of which it needs only a part."""
_LARGE_STEP_TABLES = 25
"""The same on a large disk. This is RocksDB's default."""
_EIO_TEXTS = ("Input/output error", "I/O error")
"""RocksDB reports errors in the words of the C library. These are those of glibc and of musl."""
_ENOMEM_TEXTS = ("Cannot allocate memory", "Out of memory")


class Rocks:
    """db       rocksdict's handle. Keep no other reference: after a failed close, it would lock the directory
    table_size   how large RocksDB makes its tables
    step_tables  how many tables it compacts at a time by itself
    interrupted  whether its work in the background was cancelled
    """

    def __init__(
        self, path: str, room: int, *, read_only: bool, is_paced: bool, open_max: int
    ) -> None:
        """`room` is the size of the tables plus the free space. For the other arguments, see RocksEngine."""
        options = Options(raw_mode=True)
        options.create_if_missing(not read_only)
        options.set_paranoid_checks(not read_only)
        options.set_max_manifest_file_size(_MANIFEST_BYTES)
        options.set_write_buffer_size(MEMTABLE_BYTES)
        options.set_max_write_buffer_number(_PACED_MEMTABLES if is_paced else _MEMTABLES)
        options.set_max_background_jobs(2)
        # Otherwise RocksDB starts 15 more threads, although it opens at most 16 tables in advance.
        options.set_max_file_opening_threads(1)
        # RocksDB would begin to merge at once, before room.py knows whether the disk has room for that.
        options.set_disable_auto_compactions(True)
        # Otherwise a whole table goes to the disk at once, and the log's next sync waits behind it.
        options.set_bytes_per_sync(_SYNC_BYTES)
        # With `set_max_log_file_size`, the process would crash if RocksDB could not create the next `LOG`.
        options.set_keep_log_file_num(2)
        options.set_max_open_files(min(256, open_max))
        # Otherwise the end of a long scan, such as that of a snapshot, deletes the files that only the scan
        # still needed. That would block the event loop for seconds, and the node would lose its leaderships.
        options.set_avoid_unnecessary_blocking_io(True)
        # Otherwise writes wait for a compaction if there are 36 new tables. After a minute of deletions on a
        # full disk there are more, and the event loop would wait for seconds once the disk has room again.
        options.set_level_zero_slowdown_writes_trigger(_NEVER)
        options.set_level_zero_stop_writes_trigger(_NEVER)
        self.table_size, self.step_tables = _sizes_for(room)
        if self.table_size < _TABLE_BYTES:
            options.set_max_open_files(min(_LARGER_TABLES, open_max))
        options.set_target_file_size_base(self.table_size)
        options.set_max_bytes_for_level_base(_BASE_TABLES * self.table_size)
        options.set_max_compaction_bytes(self.step_tables * self.table_size)
        table = BlockBasedOptions()
        table.set_block_cache(Cache(_CACHE_BYTES))
        table.set_bloom_filter(10, False)
        options.set_block_based_table_factory(table)
        write_options: Any = WriteOptions()
        write_options.disable_wal = True
        self.write_options = write_options
        access = AccessType.read_only(False) if read_only else AccessType.read_write()
        try:
            self.db: Any = Rdict(path, options, access_type=access)
        except Exception as error:
            raise translated(error, f"the data in {path} cannot be opened") from error
        self.db.set_write_options(self.write_options)
        self.interrupted = False

    def resize(self, room: int) -> None:
        """Write future tables as after a start with this `room`. The limit of open tables stays, because
        rocksdict cannot change it."""
        sizes = _sizes_for(room)
        if sizes != (self.table_size, self.step_tables):
            self.table_size, self.step_tables = sizes
            self.set_options(
                target_file_size_base=str(self.table_size),
                max_bytes_for_level_base=str(_BASE_TABLES * self.table_size),
                max_compaction_bytes=str(self.step_tables * self.table_size),
            )

    def set_options(self, **options: str) -> None:
        """Change options of the open database."""
        with contextlib.suppress(Exception):  # It cannot save the options on a full disk.
            self.db.set_options(options)

    def scan(
        self, low: bytes, high: bytes, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """See Engine."""
        options: Any = ReadOptions()
        options.set_iterate_lower_bound(low)
        options.set_iterate_upper_bound(high)
        try:
            # `items()` would end at a damaged block as if that were the end of the data.
            cursor = self.db.iter(options)
        except Exception as error:
            raise translated(error, "a scan failed") from error
        return _pairs(cursor, low, high, reverse)

    def number(self, name: str) -> int:
        """The value of one of RocksDB's properties."""
        return self.db.property_int_value(name) or 0

    def table_bytes(self) -> int:
        """The size of all tables that are in use."""
        return self.number("rocksdb.live-sst-files-size")

    def failures(self) -> int:
        """How many flushes and compactions have failed since the start. `compact_range` reports no error."""
        return self.number("rocksdb.background-errors")

    def interrupt(self) -> None:
        """See Engine."""
        self.interrupted = True
        self.db.cancel_all_background(False)


def _sizes_for(room: int) -> tuple[int, int]:
    """The size of a table on a disk with this much room, and the number of tables in a compaction's step."""
    small = min(_SMALL_TABLE_BYTES, max(room // _TABLES, _SMALL_TABLE_BYTES // 4))
    size = min(_TABLE_BYTES, max(room // _LARGER_TABLES, small))
    return size, STEP_TABLES if size < _TABLE_BYTES else _LARGE_STEP_TABLES


def _pairs(cursor: Any, low: bytes, high: bytes, reverse: bool) -> Iterator[tuple[bytes, bytes]]:
    key, value = cursor.key, cursor.value
    step = cursor.prev if reverse else cursor.next
    try:
        # The seek waits for the first read. From then on, the cursor holds a block of each table that it
        # merges, and a block is as large as its values.
        if reverse:
            cursor.seek_for_prev(high)
        else:
            cursor.seek(low)
        # RocksDB does not apply the lower bound to steps backwards, so compare the key too.
        while (found := key()) is not None and low <= found < high:
            yield found, value()
            step()
        # After an error the cursor ends as after the last key. Only the status shows the difference.
        cursor.status()
    except Exception as error:
        raise translated(error, "a scan failed") from error


def translated(error: Exception, what: str) -> WorldFault:
    """Our error for one of RocksDB."""
    text = str(error)
    # Most disks have checksums of their own, so decay usually shows as a failed read.
    is_read = "While pread" in text or "While read" in text
    unreadable = is_read and any(words in text for words in _EIO_TEXTS)
    # RocksDB also speaks of corruption if it cannot find out the size of a table.
    is_corrupt = "Corruption" in text and not any(words in text for words in _ENOMEM_TEXTS)
    # Treat a missing file like a damaged one.
    if unreadable or is_corrupt or "No such file" in text:
        return EngineDamaged(f"{what}: {' '.join(text.split())}")
    if "No space left" in text:
        return DiskFull(f"{what}: the disk is full; make room, then start the node again")
    return DiskFault(f"{what}: {text}")
