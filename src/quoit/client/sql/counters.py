"""What SQLite remembers of earlier statements: `last_insert_rowid()`, `changes()` and the total of changes.

No rollback takes these back. So a statement that runs again would see those of its own first attempt."""

import re
import weakref

import apsw

from quoit.client.sql import text

__all__ = ["Counters"]

_CALLS_CHANGES = re.compile(r"\bchanges\W*\(\s*\)", re.IGNORECASE)


class Counters:
    """The counters of one connection.

    _rowid, _changes, _total  SQLite's counters before the present statement
    _undone  how many of the changes in SQLite's total belong to attempts that were given up
    _held    what `changes()` returns in the present statement, or None for SQLite's own count
    """

    def __init__(self, sqlite: apsw.Connection) -> None:
        # SQLite may refer to this object. In a cycle, a dropped connection would keep its snapshot.
        self._sqlite: apsw.Connection = weakref.proxy(sqlite)
        self._rowid = self._changes = self._total = self._undone = 0
        self._held: int | None = None
        self._replaces_changes = False

    def total(self) -> int:
        """How many rows the connection has inserted, changed or deleted."""
        return self._sqlite.total_changes() - self._undone

    def save(self) -> None:
        """A statement begins."""
        self._rowid, self._changes = self._sqlite.last_insert_rowid(), self._sqlite.changes()
        self._total, self._held = self.total(), None

    def restore(self, sql: str) -> None:
        """The statement begins again."""
        self._sqlite.set_last_insert_rowid(self._rowid)
        self._undone = self._sqlite.total_changes() - self._total
        if "changes" in sql.lower() and _CALLS_CHANGES.search(text.without_texts(sql)):
            # SQLite has no way to set this counter, or to bring back a function that was replaced.
            self._held = self._changes
            if not self._replaces_changes:
                self._sqlite.create_scalar_function(
                    "changes", self._present_changes, 0, flags=apsw.SQLITE_INNOCUOUS
                )
                self._replaces_changes = True

    def _present_changes(self, *_: object) -> int:
        return self._sqlite.changes() if self._held is None else self._held
