"""Runs the statements of one connection, and begins and ends their transactions in the store.

Before a statement, the session takes a snapshot, and for a write also the writer's lock. SQLite then commits
only to the connection's own file (file.py). After the statement, the session sends these pages to the store.

If a transaction fails in a way that the program might overlook, it stays open as a failed one, and every
statement but ROLLBACK raises an error. Otherwise a second COMMIT would report success for lost changes.
"""

import os
import sqlite3
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import partial
from typing import Any, NamedTuple, TypeVar, cast

import apsw
import redis

from quoit.client.clock import real_s
from quoit.client.errors import OutcomeUnknown
from quoit.client.interrupts import hide_login, is_own
from quoit.client.locks import reentrant_lock
from quoit.client.sql import text
from quoit.client.sql.cache import Conflict, Snapshot
from quoit.client.sql.counters import Counters
from quoit.client.sql.file import File, open_sqlite, seed_randomness
from quoit.client.sql.remote import Task
from quoit.client.sql.shared import Shared, Writer, unknown
from quoit.client.sql.tasks import Tasks
from quoit.client.sql.values import AdapterError, CollationError, Columns, error_for

__all__ = ["CHANGES", "SEVERAL", "Result", "Session"]

CHANGES = frozenset({"INSERT", "UPDATE", "DELETE", "REPLACE"})
"""The statements that change rows."""
SEVERAL = "You can only execute one statement at a time."
_WRITES = CHANGES | {"CREATE", "DROP", "ALTER", "REINDEX", "VACUUM", "ANALYZE"}
_CONTROL = frozenset({"BEGIN", "COMMIT", "END", "ROLLBACK", "SAVEPOINT", "RELEASE"})
_CHECKED = frozenset({"PRAGMA", "ATTACH", "EXPLAIN"})
_LOCAL_PRAGMAS = frozenset({b"foreign_keys", b"read_uncommitted"})
"""These need no snapshot. Django sets the first one after a migration, and SQLAlchemy the second one when it
resets an isolation level. An error then would say that nothing was applied, although the commit was."""
_FIXED = {
    "journal_mode": ("memory",),
    "page_size": ("4096",),
    "locking_mode": ("normal",),
    "cache_spill": ("off", "0", "no", "false"),
    "temp_store": ("memory", "2"),
}
"""PRAGMA -> the spellings of the only value that it may have."""
_STEPS = 100_000
"""After so many steps of a statement, SQLite lets signal handlers run, and the writer prolongs its lock."""
_TIMEOUT_MS_MAX = (1 << 31) - 1
_OF_STATEMENTS = (apsw.Error, sqlite3.Error, UnicodeError, OverflowError)
"""After these exceptions, SQLite is in a known state."""
_FAILED = "the transaction has failed, and nothing of it was applied; roll it back and begin again"

_T = TypeVar("_T")
_outermost = threading.local()
"""Its `mutex` is that of the session in which this thread has last begun a call outside any other."""


class Result(NamedTuple):
    """What a statement has returned, how many rows it has changed, and the id of the last inserted row."""

    columns: Columns
    rows: list[Any]
    changes: int
    rowid: int


class _Locked(Exception):
    """The writer's lock is not to be had. The transaction may go on reading."""


class Session:
    """One connection of SQLite. Its methods raise the exceptions of sqlite3, and OutcomeUnknown.

    has_run      the latest statement has got as far as running
    _is_query    that statement is a SELECT in any form, or a WITH that has not run yet
    _turn        see `turn`
    _child_turns  forked process -> its `_turn`, on which its threads have to agree without a lock
    _mutex       is held during a call
    _snapshot    what SQLite sees, or None between transactions
    _writer      the transaction's place among the writers, if it writes
    _epoch       the cache's epoch for which SQLite's own caches are valid, or -1
    _failure     makes the error for the statements of a failed transaction
    _unfinished  a call has begun, and has neither ended in order nor been cleaned up after
    _explicit    the program had a transaction open when that call began, or has opened one in it, and
                 has not rolled it back
    _committing  the store may have got the commit of that call
    _has_temporary  there may be temporary tables. Their changes stay if the store refuses a commit
    _interrupted  the program has called `interrupt` since the latest statement began
    """

    def __init__(self, shared: Shared, timeout_s: float, cached_statements: int) -> None:
        self.shared = shared
        self.timeout_s = timeout_s
        self.has_run = self._is_query = False
        self._file = File()
        self.sqlite = open_sqlite(self._file, cached_statements)
        self.counters = Counters(self.sqlite)
        self._turn = reentrant_lock()
        self._child_turns: dict[int, threading.RLock] = {}
        self._mutex: Any = reentrant_lock()
        self._tasks = Tasks()
        self._snapshot: Snapshot | None = None
        self._writer: Writer | None = None
        self._epoch = -1
        self._has_temporary = self._interrupted = False
        self._failure: Callable[[], Exception] | None = None
        self._unfinished = self._explicit = self._committing = False

    def __del__(self) -> None:
        if getattr(self, "_writer", None) is not None and self.shared.process == os.getpid():
            self._leave()

    @property
    def has_failed(self) -> bool:
        """Whether a transaction is open that accepts only ROLLBACK."""
        return self._failure is not None or (self._unfinished and self._explicit)

    @property
    def in_transaction(self) -> bool:
        """Whether the program has to commit or roll back."""
        return self.has_failed or self.sqlite.in_transaction

    def turn(self) -> AbstractContextManager[object]:
        """A lock that keeps other threads out between a look at `in_transaction` and the calls that depend
        on it."""
        if self.shared.process != (process := os.getpid()):
            # A second thread that began anew would discard the changes of the first one.
            with (turn := self._child_turns.setdefault(process, reentrant_lock())):
                if self.shared.process != process:
                    self._forked(turn)
        return self._turn

    def execute(self, sql: str, bindings: Any = ()) -> Result:
        """Run one statement."""
        sql = text.stripped(sql)
        self.has_run = False
        word = text.keyword(sql)
        is_timeout = word in _CHECKED and text.is_busy_timeout(sql)
        execute = self._execute_on_timeout if is_timeout else self._execute
        return self._call(partial(execute, sql, word, bindings))

    def queue(self, task: Task) -> None:
        """Add a Redis command to the open transaction, which becomes the writer."""
        self._call(partial(self._queue, task))

    def interrupt(self) -> None:
        """End the present statement. Any thread may call this."""
        # SQLite forgets an interruption from before it runs the statement, which may wait for the store.
        self._interrupted = True
        with suppress(apsw.ConnectionClosedError):
            self.sqlite.interrupt()

    def close(self) -> None:
        """Roll back, and close SQLite."""
        with self.turn():
            try:
                if self.in_transaction:
                    self.execute("ROLLBACK")
                self._call(self._give_back)
            except sqlite3.OperationalError as error:
                # While an R*Tree has a node open, `interrupt` ends every later statement, even ROLLBACK.
                if getattr(error, "sqlite_errorcode", None) != apsw.SQLITE_INTERRUPT:
                    raise
                self._stop_writing()
            self.sqlite.close()

    def _call(self, work: Callable[[], _T]) -> _T:
        try:
            return self._call_in_turn(work)
        except BaseException as error:
            # A time limit may raise any class, and may also interrupt the cleanup after another error.
            hide_login(error)
            raise

    def _call_in_turn(self, work: Callable[[], _T]) -> _T:
        turn = self.turn()
        if self._mutex._is_owned():
            raise sqlite3.ProgrammingError("the connection is in the middle of another statement")
        with turn, self._mutex:
            if not (hasattr(_outermost, "mutex") and _outermost.mutex._is_owned()):
                _outermost.mutex = self._mutex
            if self._unfinished:
                try:
                    self._abort()
                except apsw.InterruptError as error:
                    raise error_for(error) from None
            self._explicit, self._committing = self.sqlite.in_transaction, False
            self._unfinished = True
            try:
                result = work()
                self._unfinished = False
                return result
            except BaseException as error:
                if not self._unfinished:
                    raise
                translated = _translated(error, committing=self._committing)
                if translated is not error:
                    self._committing = isinstance(translated, OutcomeUnknown)
                # If `interrupt` ends the rollback, the next call tries it again.
                with suppress(apsw.InterruptError):
                    self._abort(give_back=_has_answered(error))
                if translated is error:
                    raise
                # Error pages show the variables of all frames, and redis-py's login has the password in one.
                error.__cause__ = error.__traceback__ = None
                raise translated from (None if isinstance(error, Conflict) else error)

    def _fail_statement(self, error: BaseException) -> BaseException:
        """Returns `error`, which leaves the transaction as it is."""
        self._unfinished = False
        return error

    def _execute_on_timeout(self, sql: str, word: str, bindings: Any) -> Result:
        """Let PRAGMA busy_timeout read or change `timeout_s`. SQLite must not keep the value: it would sleep
        for that long whenever the file denies a lock, before the session can ask for it."""
        before_ms = round(max(0, min(self.timeout_s * 1000, _TIMEOUT_MS_MAX)))
        try:
            self.sqlite.set_busy_timeout(before_ms)
            result = self._execute(sql, word, bindings)
            # Unlike iteration, `get` skips the row tracer that a hook may have set.
            after_ms = self.sqlite.execute("PRAGMA busy_timeout", can_cache=False).get
        finally:
            self.sqlite.set_busy_timeout(0)
        if after_ms != before_ms:
            self.timeout_s = after_ms / 1000
        return result

    def _execute(self, sql: str, word: str, bindings: Any) -> Result:
        self._interrupted = False
        self._is_query = word in ("SELECT", "VALUES", "WITH")
        is_rollback = word == "ROLLBACK" and "TO" not in map(str.upper, text.words(sql))
        if self._failure is not None:
            if not is_rollback:
                raise self._fail_statement(self._failure())
            self._failure = None
            self._give_back()
            return Result((), [], 0, self.sqlite.last_insert_rowid())
        until_s = real_s() + self.timeout_s
        if word == "CREATE" and text.creates_temporary(sql):
            self._has_temporary = True
        if not self._explicit:
            self._file.began_with_savepoint = word == "SAVEPOINT"
        alone = not (self._explicit or word in _CONTROL or self._has_temporary)
        # A shared commit has no time-out, and may need a lock of the call that a signal has interrupted.
        shares = alone and _outermost.mutex is self._mutex
        self.counters.save()
        while True:
            try:
                outcome = self._attempt(sql, word, bindings, until_s, alone=shares)
                succeeded = isinstance(outcome, Result)
                if self.sqlite.in_transaction:
                    self._explicit = True
                    if succeeded and word in _CONTROL:
                        self._follow_savepoints(sql, word)
                    if not (self._tasks.queued or self.sqlite.txn_state("main")):
                        self._end()
                else:
                    if succeeded and is_rollback:
                        # Nobody would roll back again if an exception ends the wait for the store.
                        self._explicit = False
                    self._commit(with_tasks=succeeded and not is_rollback)
                break
            except Conflict:
                # Nobody has seen anything of a statement that commits by itself, so it can run again.
                if not alone or real_s() >= until_s:
                    raise
                # Behind another commit of this process, it would lose again while other processes wait.
                shares = self._committing = False
                self._reset()
                self._leave()
                self.counters.restore()
        if isinstance(outcome, Result):
            return outcome
        try:
            raise self._fail_statement(outcome)
        finally:
            # The error refers to this frame. In a cycle, a dropped connection would stay the writer.
            del outcome

    def _attempt(
        self, sql: str, word: str, bindings: Any, until_s: float, *, alone: bool
    ) -> Result | Exception:
        """Run a statement with the locks that it needs. Returns its result, or its own error."""
        file = self._file
        file.denied = apsw.SQLITE_LOCK_NONE
        is_local = word in _CONTROL or (word == "PRAGMA" and text.pragma_in(sql) in _LOCAL_PRAGMAS)
        if self._snapshot is None and not is_local:
            # This is only a guess. If SQLite needs more, the file denies it, and the statement starts again.
            file.denied = apsw.SQLITE_LOCK_RESERVED if word in _WRITES else apsw.SQLITE_LOCK_SHARED
        elif word == "BEGIN" and not self._explicit:
            if {"IMMEDIATE", "EXCLUSIVE"} & {*map(str.upper, text.words(sql))}:
                file.denied = apsw.SQLITE_LOCK_RESERVED
        elif word not in _CONTROL or word == "SAVEPOINT":
            self._prolong()
        while True:
            try:
                if file.denied > apsw.SQLITE_LOCK_SHARED:
                    if self._writer is None:
                        self._begin_writing(until_s, alone=alone)
                elif file.denied:
                    self._show(cast(Snapshot, self.shared.cache.refresh()))
                file.denied = apsw.SQLITE_LOCK_NONE
                return self._run(sql, word, bindings)
            except _Locked:
                return _locked()
            except AdapterError as error:
                return cast(Exception, error.args[0])
            except _OF_STATEMENTS as error:
                if file.failure is not None:
                    raise file.failure from None
                if isinstance(error, CollationError) and word != "SELECT":
                    # The statement may have changed the wrong rows, or damaged an index.
                    raise
                if not (self._is_query or isinstance(error, apsw.Error)) and is_own(error):
                    # A time limit has raised it. SQLite may have completed the statement, even a COMMIT.
                    # If it has not run, the program may have given up on a store that does not answer.
                    self._abort(give_back=self.has_run)
                    raise
                if not (file.denied and isinstance(error, apsw.BusyError)):
                    return error_for(error) if isinstance(error, apsw.Error) else error
                self.counters.restore()

    def _run(self, sql: str, word: str, bindings: Any) -> Result:
        sqlite = self.sqlite
        columns: Columns = ()
        statement = sql

        def check(cursor: apsw.Cursor, first: str, values: Any) -> bool:
            nonlocal columns, statement
            if text.stripped(sql[len(first) :]):
                raise sqlite3.ProgrammingError(SEVERAL)
            if self._interrupted and word not in _CONTROL:
                raise _error("interrupted", apsw.SQLITE_INTERRUPT)
            # Not `get_description`, which would return the same again later.
            columns = [one[:2] for one in cursor.description]
            if word == "WITH":
                self._is_query = cursor.is_readonly
            statement, self.has_run = first, True
            return len(first) == len(sql)

        if word == "VACUUM" and "INTO" in map(str.upper, text.words(sql)):
            raise sqlite3.NotSupportedError("VACUUM INTO is not supported; use `quoit sql export`")
        cursor = sqlite.cursor()
        cursor.exec_trace = check
        try:
            sqlite.set_progress_handler(self._progress, _STEPS)
            # A statement that changes the count ends up as a writer. An empty file has to stay empty.
            if self._writer is not None and self._file.length:
                self.counters.restore_changes()
            if word in _CHECKED:
                sqlite.authorizer = _authorize
            cursor.execute(sql, bindings, can_cache=word not in _CHECKED)
            # Some forms of ALTER have a column, too. They cannot be prepared again once they have run.
            if columns and word not in _CHECKED and word != "ALTER":
                columns = _present_columns(cursor, sql, bindings)
            rows = cursor.fetchall()
        except apsw.ExecTraceAbort:
            # apsw would go on with the comment behind the statement, and could fail after a commit.
            return self._run(statement, word, bindings)
        finally:
            cursor.close(force=True)
            sqlite.set_progress_handler(None)
            if word in _CHECKED:
                sqlite.authorizer = None
        if self._file.failure is not None:
            # PRAGMA integrity_check, for example, takes an error of the file for a result.
            raise self._file.failure
        return Result(columns, rows, sqlite.changes(), sqlite.last_insert_rowid())

    def _progress(self) -> bool:
        self._prolong()
        return False

    def _prolong(self) -> None:
        if self._writer is not None:
            self.shared.prolong()

    def _follow_savepoints(self, sql: str, word: str) -> None:
        if word == "SAVEPOINT":
            self._tasks.savepoint(text.savepoint_in(sql))
        elif word == "RELEASE":
            self._tasks.release(text.savepoint_in(sql))
        elif word == "ROLLBACK":
            self._tasks.roll_back_to(text.savepoint_in(sql))

    def _queue(self, task: Task) -> None:
        if self._failure is not None:
            raise self._fail_statement(self._failure())
        if self._writer is None:
            try:
                self._begin_writing(real_s() + self.timeout_s, alone=False)
            except _Locked:
                raise self._fail_statement(_locked()) from None
        else:
            self._prolong()
        self._tasks.queued.append(task)

    def _begin_writing(self, until_s: float, *, alone: bool) -> None:
        """Become the writer. Raises _Locked."""
        shared = self.shared
        # A transaction that has read can only go on with the same version.
        read = self._snapshot if self.sqlite.txn_state("main") else None
        if read is not None and read.version != shared.cache.version:
            raise _Locked
        self._writer = writer = Writer()
        began = shared.begin(writer, until_s, alone=alone)
        if not began or (read is not None and read.version != writer.snapshot.version):
            shared.give_back(writer)
            self._leave()
            raise _Locked
        self._show(read or writer.snapshot, writer)

    def _show(self, snapshot: Snapshot, writer: Writer | None = None) -> None:
        if writer is None:
            self._file.show(
                partial(self.shared.cache.page, snapshot), snapshot.length, writable=False
            )
        else:
            self._file.show(
                partial(self.shared.page, writer, snapshot), writer.old_length, writable=True
            )
        self._snapshot = snapshot
        if self._epoch != snapshot.epoch:
            self._file.stale = True
            with _keeping_temporary_changes(self.sqlite):
                self.sqlite.execute("PRAGMA writable_schema=reset", can_cache=False)
            self._epoch = snapshot.epoch

    def _hide(self) -> None:
        """Give up the snapshot. SQLite checks its cached pages only when it takes a read lock, so it must not
        keep one. It does if it has rolled back by itself while an R*Tree had a node open."""
        if self.sqlite.txn_state("main"):
            self.sqlite.execute("BEGIN; ROLLBACK")
        self._snapshot = None
        self._file.hide()

    def _commit(self, *, with_tasks: bool) -> None:
        """SQLite has ended its transaction. Send what it has committed, if anything."""
        if self._writer is not None:
            pages, length = self._file.changes() if self._file.written else ({}, 0)
            tasks = self._tasks.queued if with_tasks else []
            self._committing = bool(pages or tasks)
            self.shared.commit(self._writer, pages, length, tasks)
        self._tasks = Tasks()
        self._end()

    def _end(self) -> None:
        """Give up the snapshot and the writer's lock."""
        self._hide()
        self._stop_writing()

    def _stop_writing(self) -> None:
        if self._writer is not None:
            self.shared.give_back(self._writer)
            self._leave()

    def _leave(self) -> None:
        if self._writer is not None:
            self.shared.leave(self._writer)
            self._writer = None

    def _reset(self) -> None:
        """Make SQLite forget the transaction, in whatever state that is."""
        self._epoch = -1
        self._file.failure = None
        self._tasks = Tasks()
        if self.sqlite.in_transaction:
            self.sqlite.set_progress_handler(None)
            self.sqlite.execute("ROLLBACK")
        self._hide()

    def _abort(self, *, give_back: bool = False) -> None:
        """Clean up after a call that has not ended in order. An exception may end this, too."""
        if self._explicit and self._failure is None:
            failed = partial(sqlite3.OperationalError, _FAILED)
            self._failure = partial(unknown, "it has not ended") if self._committing else failed
        self._reset()
        self._leave()
        if give_back:
            self._give_back()
        self._unfinished = False

    def _give_back(self) -> None:
        """Give back the writer's lock that an aborted transaction has left."""
        self._writer = Writer()
        self._end()

    def _forked(self, turn: threading.RLock) -> None:
        """Begin anew in a child process. An open transaction belongs to the parent."""
        self._turn, self._mutex = turn, reentrant_lock()
        self._writer = None
        seed_randomness()
        self._explicit, self._committing = self.in_transaction, False
        self._abort()
        # This comes last, because it lets other threads skip the wait in `turn`.
        self.shared = self.shared.in_child()


@contextmanager
def _keeping_temporary_changes(sqlite: apsw.Connection) -> Iterator[None]:
    """Lets SQLite forget its schemas in a transaction that has already changed temporary objects."""
    if sqlite.txn_state("temp") != apsw.SQLITE_TXN_WRITE:
        yield
        return
    run = partial(sqlite.execute, can_cache=False)
    query_only, version = run("PRAGMA query_only; PRAGMA temp.schema_version").get
    rowid = sqlite.last_insert_rowid()
    defensive = sqlite.config(apsw.SQLITE_DBCONFIG_DEFENSIVE, -1)
    try:
        # A savepoint makes full-text indexes write what they have only in memory.
        run("PRAGMA query_only=0; SAVEPOINT quoit_flush; RELEASE quoit_flush")
        yield
        # SQLite has also forgotten that a rollback must reload the schemas. This write tells it again.
        # In defensive mode, which a hook may have set, SQLite would silently skip the write.
        sqlite.config(apsw.SQLITE_DBCONFIG_DEFENSIVE, 0)
        run(f"PRAGMA temp.schema_version={version}")
    finally:
        sqlite.config(apsw.SQLITE_DBCONFIG_DEFENSIVE, defensive)
        sqlite.set_last_insert_rowid(rowid)
        run(f"PRAGMA query_only={query_only}")


def _present_columns(cursor: apsw.Cursor, sql: str, bindings: Any) -> Columns:
    """The columns of a statement that has begun to run. They may differ from those before, because SQLite
    notices only then that a table has changed."""
    with suppress(apsw.ExecutionCompleteError):
        return cursor.get_description()
    # There is no row, so apsw has already let go of the statement. Prepare it again without running it.
    found: list[Columns] = []

    def describe(cursor: apsw.Cursor, *_: object) -> bool:
        found.append(cursor.get_description())
        return False

    cursor.exec_trace = describe
    with suppress(apsw.ExecTraceAbort):
        cursor.execute(sql, bindings)
    return found[0]


def _authorize(action: int, name: str | None, value: str | None, *_: object) -> int:
    if action == apsw.SQLITE_ATTACH:
        raise sqlite3.NotSupportedError(
            "ATTACH is not supported, because a transaction commits to one database"
        )
    allowed = _FIXED.get(str(name).lower()) if action == apsw.SQLITE_PRAGMA else None
    if allowed and value is not None and value.lower() not in allowed:
        raise sqlite3.NotSupportedError(
            f"PRAGMA {name} is always {allowed[0]} in quoit, and was not changed; leave this PRAGMA out"
        )
    return apsw.SQLITE_OK


def _locked() -> sqlite3.OperationalError:
    return _error("database is locked", apsw.SQLITE_BUSY)


def _error(message: str, code: int) -> sqlite3.OperationalError:
    error = sqlite3.OperationalError(message)
    error.sqlite_errorcode, error.sqlite_errorname = code, str(apsw.mapping_result_codes[code])
    return error


def _has_answered(error: BaseException) -> bool:
    """Whether the store is there. Otherwise the program should not have to wait for it again."""
    return isinstance(error, Conflict | CollationError | redis.ResponseError)


def _translated(error: BaseException, *, committing: bool) -> BaseException:
    """What the program gets for an error that has ended its transaction."""
    if isinstance(error, Conflict):
        return _locked()
    if isinstance(error, apsw.InterruptError) and not committing:
        return error_for(error)
    if not isinstance(error, redis.RedisError):
        return error
    if isinstance(error, OutcomeUnknown) or str(error).startswith("maybe applied"):
        if committing:
            return OutcomeUnknown(*error.args)
        return sqlite3.OperationalError("nothing of the transaction was applied: no node answers")
    return sqlite3.OperationalError(f"nothing of the transaction was applied: {error}")
