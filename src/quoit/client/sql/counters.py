"""What SQLite remembers of earlier statements: `last_insert_rowid()`, `changes()` and the total of changes.

No rollback takes these back. So a statement that runs again would see those of its own first attempt.

SQLite has no call that sets `changes()`, and a replacement for that function could not tell the count from
before the statement from that of a step in a trigger. So this module sets the count the only way there is: it
inserts so many rows, into a virtual table that discards them."""

import weakref
from typing import Any

import apsw

__all__ = ["Counters"]

_SINK = "sqlite_quoit_sink"
"""No table of the program can hide this one, because SQLite reserves the prefix."""
_INSERT_ROWS = f"""WITH RECURSIVE endless(x) AS (VALUES(0) UNION ALL SELECT x FROM endless)
    INSERT INTO {_SINK} SELECT x FROM endless LIMIT ?"""


class _Sink:
    """A virtual table that discards its rows, and its module. It is in no schema, and has no pages."""

    def Connect(self, *_: object) -> tuple[str, "_Sink"]:
        return "CREATE TABLE sink(x)", self

    def UpdateInsertRow(self, *_: object) -> int:
        return 0


class Counters:
    """The counters of one connection.

    _rowid, _changes, _total  SQLite's counters before the present statement
    _undone  how many of the changes in SQLite's total belong to attempts that were given up, or to the sink
    """

    def __init__(self, sqlite: apsw.Connection) -> None:
        # SQLite refers to this object. In a cycle, a dropped connection would keep its snapshot.
        self._sqlite: apsw.Connection = weakref.proxy(sqlite)
        self._rowid = self._changes = self._total = self._undone = 0
        sink: Any = _Sink()
        sqlite.create_module(_SINK, sink, eponymous_only=True)
        sqlite.create_scalar_function(
            "total_changes", lambda *_: self.total(), 0, flags=apsw.SQLITE_INNOCUOUS
        )

    def total(self) -> int:
        """How many rows the connection has inserted, changed or deleted."""
        return self._sqlite.total_changes() - self._undone

    def save(self) -> None:
        """A statement begins."""
        self._rowid, self._changes = self._sqlite.last_insert_rowid(), self._sqlite.changes()
        self._total = self.total()

    def restore(self) -> None:
        """An attempt was given up. Take back what it has counted, except for `changes()`."""
        self._sqlite.set_last_insert_rowid(self._rowid)
        self._undone = self._sqlite.total_changes() - self._total

    def restore_changes(self) -> None:
        """Take back `changes()`, too, if an attempt has changed it. SQLite must be allowed to write the file,
        although it writes nothing unless the file is empty. Raises the errors of a statement."""
        if self._sqlite.changes() != self._changes:
            if self._sqlite.execute("PRAGMA query_only", can_cache=False).get:
                # SQLite would refuse the insert, and the statement cannot store the count anyway.
                return
            try:
                self._sqlite.execute(_INSERT_ROWS, (self._changes,)).fetchall()
            finally:
                self.restore()
