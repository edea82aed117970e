"""What SQLite sees as its file: a snapshot of the database, and the connection's own changes on top.

With its journal in memory and without spilling its cache, SQLite writes to the file only when it commits.
Nothing leaves the process at that point. The session sends the pages after the statement (session.py).
"""

import itertools
import os
from collections.abc import Callable
from functools import lru_cache
from typing import Any

import apsw

from quoit.client.sql.remote import PAGE, pages_in

__all__ = ["File", "open_sqlite", "seed_randomness"]

_COUNTERS = (16, 24)
"""The size and the offset of the counters that SQLite reads to learn whether its cache is still valid."""
_JOURNAL_FORMAT = slice(18, 20)
_WRITE_AHEAD = b"\2\2"
_EMPTY = bytes(PAGE)
_SETUP = (
    # A hook may have changed the locking mode. SQLite would stop asking for locks, and lose commits.
    "PRAGMA locking_mode=normal; "
    "PRAGMA journal_mode=memory; PRAGMA temp_store=memory; PRAGMA cache_spill=off; "
    "PRAGMA secure_delete=fast"  # It overwrites deleted rows in the pages that are written anyway.
)


class File:
    """The file of one connection. The methods that begin with x are those of SQLite's file systems.

    written  the pages that SQLite has committed
    length   the file's length with them
    allowed  the highest lock that SQLite may take
    denied   the lock that it was last denied, or 0
    stale    SQLite must not trust the pages that it has cached
    failure  the exception that reading a page has raised
    began_with_savepoint  SAVEPOINT has begun the transaction, instead of BEGIN
    _source  returns the snapshot's pages, of which there are `_count`
    _was_empty  the file was empty when SQLite last read or wrote it
    _may_seem_empty  SQLite has found the file empty, and has not begun to write a longer one since
    _has_restarted   `_must_restart` has ended a statement on this snapshot
    """

    # These two cannot fail, so apsw would drop the exception of a signal handler. No handler runs in C.
    xSectorSize = PAGE.__int__
    xDeviceCharacteristics = apsw.SQLITE_IOCAP_POWERSAFE_OVERWRITE.__int__

    # At exit, Python may clear this module's globals before it drops the last connection. If that frees
    # apsw, closing the connection crashes the process.
    _apsw = apsw

    def __init__(self) -> None:
        self.stale = self.began_with_savepoint = self._was_empty = False
        self._may_seem_empty = True
        self.denied = 0
        self.failure: BaseException | None = None
        self.hide()

    def show(self, source: Callable[[int], bytes], length: int, *, writable: bool) -> None:
        """Let SQLite use a snapshot."""
        self._source = source
        self._count = pages_in(length)
        self.written: dict[int, bytes] = {}
        self.length = length
        self._has_restarted = False
        self.allowed = apsw.SQLITE_LOCK_EXCLUSIVE if writable else apsw.SQLITE_LOCK_SHARED

    def hide(self) -> None:
        """Forget the snapshot and the changes."""
        self.show(lambda number: _EMPTY, 0, writable=False)
        self.allowed = apsw.SQLITE_LOCK_NONE

    def changes(self) -> tuple[dict[int, bytes], int]:
        """The changed pages, and the length in whole pages. SQLite does not write new pages that are free."""
        count = pages_in(self.length)
        pages = dict.fromkeys(range(self._count, count), _EMPTY) | self.written
        return {number: page for number, page in pages.items() if number < count}, count * PAGE

    def _page(self, number: int) -> bytes:
        page = self.written.get(number)
        if page is not None:
            return page
        if number >= self._count:
            return _EMPTY
        try:
            page = self._source(number).ljust(PAGE, b"\0")
        except BaseException as error:
            self.failure = error
            raise apsw.IOError("the page is not available") from None
        if number == 0 and page[_JOURNAL_FORMAT] == _WRITE_AHEAD:
            # Somebody has imported such a file with SET. SQLite would look for its log.
            return page[: _JOURNAL_FORMAT.start] + b"\1\1" + page[_JOURNAL_FORMAT.stop :]
        return page

    def xRead(self, amount: int, offset: int) -> bytes:
        if self._was_empty and self.length:
            # SQLite has cached a page of zeros under the counters of a deleted database, which may return.
            self.stale = True
        self._was_empty = not self.length
        if self.stale and (amount, offset) == _COUNTERS:
            self.stale = False
            return os.urandom(amount)
        first, start = divmod(offset, PAGE)
        pages = map(self._page, range(first, pages_in(offset + amount)))
        return b"".join(pages)[start : start + amount]

    def xWrite(self, data: bytes, offset: int) -> None:
        # An imported database may have pages of another size, which is a power of two.
        first, start = divmod(offset, PAGE)
        data, end = bytes(data), offset + len(data)
        if len(data) < PAGE:
            old = self._page(first)
            data = old[:start] + data + old[start + len(data) :]
        for at in range(0, len(data), PAGE):
            self.written[first + at // PAGE] = data[at : at + PAGE]
        self.length = max(self.length, end)
        self._was_empty = False

    def xTruncate(self, size: int) -> None:
        self.length = size

    def xFileSize(self) -> int:
        self._may_seem_empty |= not self.length
        return self.length

    def xLock(self, level: int) -> None:
        if level > self.allowed or (level == apsw.SQLITE_LOCK_RESERVED and self._must_restart()):
            self.denied = level
            raise apsw.BusyError("database is locked")

    def _must_restart(self) -> bool:
        """SQLite begins to write. Returns whether its statement has to start again, to avoid a bug.

        SQLite has noted whether the file is empty before it has read the present size. If the note says so,
        a rollback to the savepoint that began the transaction deletes all tables. The next start knows the
        size."""
        is_doubtful, self._may_seem_empty = self._may_seem_empty, not self.length
        if self._has_restarted or not (is_doubtful and self.began_with_savepoint):
            return False
        self._has_restarted = True
        return True

    def xUnlock(self, level: int) -> None:
        """Do nothing: the session asks SQLite whether the transaction has ended."""

    def xSync(self, flags: int) -> None:
        """Do nothing, so `PRAGMA synchronous` does not matter."""

    def xClose(self) -> None:
        """Do nothing: the session closes the connection."""

    def xCheckReservedLock(self) -> bool:
        return False

    def xFileControl(self, operation: int, pointer: int) -> bool:
        return False


class _FileSystem(apsw.VFS):
    """Has only the files that are being opened."""

    def __init__(self) -> None:
        self.name = f"quoit-{id(self)}"
        super().__init__(self.name, "")
        self.opening: dict[str, File] = {}
        self.numbers = itertools.count()

    def xOpen(self, name: Any, flags: Any) -> Any:
        file = self.opening.pop(
            name.filename() if isinstance(name, apsw.URIFilename) else name, None
        )
        if file is None:
            raise apsw.CantOpenError("a database in quoit cannot use other files")
        return file

    def xFullPathname(self, name: str) -> str:
        return name

    def xAccess(self, pathname: str, flags: int) -> bool:
        return False

    def xDelete(self, filename: str, syncdir: bool) -> None:
        """Do nothing: there are no journals."""


_files = _FileSystem()


def seed_randomness() -> None:
    """Make sure that `random()` and `randomblob()` do not repeat the values of the parent or its other
    children. SQLite's own file system does this when a forked process opens a file."""
    _seed_once(os.getpid())


@lru_cache(1)
def _seed_once(process: int) -> None:
    # A request for no bytes makes SQLite take a new seed from the operating system.
    apsw.randomness(0)


def open_sqlite(file: File, cached_statements: int) -> apsw.Connection:
    """A connection of SQLite to `file`. It has seen an empty database."""
    seed_randomness()
    name = f"quoit-{next(_files.numbers)}"
    _files.opening[name] = file
    try:
        sqlite = apsw.Connection(name, vfs=_files.name, statementcachesize=cached_statements)
    except apsw.BusyError as error:
        # Programs catch this class. SQLAlchemy and Django would wrap an error of sqlite3 in their own.
        error.args = (
            "a function in apsw.connection_hooks, such as that of apsw.bestpractice, uses the database "
            "before quoit has opened it; remove it from that list, and call it for your own connections",
        )
        raise
    # A hook may have set one. SQLite would wait for each denied lock, and `_must_restart` would not work.
    sqlite.set_busy_timeout(0)
    file.show(lambda number: _EMPTY, 0, writable=False)
    sqlite.execute(_SETUP).fetchall()
    file.hide()
    return sqlite
