"""Connections and cursors, shaped like those of the module sqlite3."""

import itertools
import sqlite3
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any, Literal, Self, TypeVar

import redis

from quoit.client.interrupts import is_own
from quoit.client.sql import text, values
from quoit.client.sql.remote import PAGE, Task
from quoit.client.sql.session import CHANGES, SEVERAL, Result, Session
from quoit.client.sql.shared import shared_for
from quoit.client.sql.tasks import Queued

__all__ = ["Connection", "Cursor", "connect"]

_LEVELS = ("", "DEFERRED", "IMMEDIATE", "EXCLUSIVE")
_LEGACY_TRANSACTION_CONTROL = -1
_Store = str | redis.Redis
_T = TypeVar("_T")


class Cursor:
    """Like sqlite3.Cursor, but `execute` reads all rows at once, so an unread cursor holds no snapshot."""

    def __init__(self, connection: "Connection") -> None:
        self.connection = connection
        self.arraysize = 1
        self.row_factory: Any = None
        self.description: tuple[tuple[Any, ...], ...] | None = None
        self.lastrowid: int | None = None
        self.rowcount = -1
        self._names: tuple[str, ...] = ()
        self._rows: Iterator[Any] = iter(())
        self._closed = False

    def execute(self, sql: str, parameters: Any = (), /) -> Self:
        """Run one statement."""
        changes_rows = self._keyword(sql) in CHANGES
        self._forget_result()
        connection = self.connection
        result = connection._run(sql, values.bindings(parameters), begins=changes_rows)
        if text.stripped(sql):
            self.lastrowid = result.rowid
        if changes_rows:
            self.rowcount = result.changes
        if result.columns:
            self._names = values.names_of(result.columns, connection._detect_types)
            self.description = tuple((name, *[None] * 6) for name in self._names)
            self._rows = values.converted(
                result.rows, result.columns, connection._detect_types, connection.text_factory
            )
        return self

    def executemany(self, sql: str, parameters: Iterable[Any], /) -> Self:
        """Run one statement for each item. Outside a transaction, each one commits by itself."""
        word = self._keyword(sql)
        changes_rows = word in CHANGES
        try:
            if word in ("SELECT", "VALUES"):
                raise sqlite3.ProgrammingError("executemany() can only execute DML statements.")
            changes = sum(
                self.connection._run(sql, values.bindings(one), begins=changes_rows).changes
                for one in parameters
            )
        finally:
            # Until now, `parameters` may have read the rows of this cursor.
            self._forget_result()
        if changes_rows:
            self.rowcount = changes
        return self

    def executescript(self, script: str, /) -> Self:
        """Commit the open transaction, and run the statements of `script`."""
        self._check()
        statements = [one for one in text.split(script) if text.stripped(one)]
        # Text that SQLite cannot take must fail before anything commits. `encode` refuses surrogates.
        if any(b"\0" in text.stripped(one).encode() for one in statements):
            raise ValueError("embedded null character")
        self.connection.commit()
        for statement in statements:
            self.connection._run(statement)
        return self

    def fetchone(self) -> Any:
        """The next row, or None."""
        return next(self._remaining(), None)

    def fetchmany(self, size: int | None = None) -> list[Any]:
        """The next `size` rows, by default `arraysize`."""
        return list(itertools.islice(self._remaining(), self.arraysize if size is None else size))

    def fetchall(self) -> list[Any]:
        """The remaining rows."""
        return list(self._remaining())

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Any:
        return next(self._remaining())

    def close(self) -> None:
        """Drop the remaining rows. The cursor cannot be used any more."""
        self._rows = iter(())
        self._closed = True

    def setinputsizes(self, sizes: object, /) -> None:
        """Do nothing, as in sqlite3."""

    def setoutputsize(self, size: object, column: object = None, /) -> None:
        """Do nothing, as in sqlite3."""

    def _check(self) -> None:
        if self._closed:
            raise sqlite3.ProgrammingError("Cannot operate on a closed cursor.")
        self.connection._open()

    def _keyword(self, sql: str) -> str:
        """The first word of a statement. Raises ProgrammingError if the cursor cannot run it."""
        self._check()
        if "\0" in sql:
            raise sqlite3.ProgrammingError("the query contains a null character")
        return text.keyword(sql)

    def _forget_result(self) -> None:
        self.description, self.rowcount, self._rows = None, -1, iter(())

    def _remaining(self) -> Iterator[Any]:
        self._check()
        if self.row_factory is None or not self.description:
            return self._rows
        return map(values.row_maker(self.row_factory, self, self._names), self._rows)


class Connection:
    """Like sqlite3.Connection. See `connect` for the arguments."""

    Warning, Error, InterfaceError = sqlite3.Warning, sqlite3.Error, sqlite3.InterfaceError
    DatabaseError, DataError = sqlite3.DatabaseError, sqlite3.DataError
    OperationalError, IntegrityError = sqlite3.OperationalError, sqlite3.IntegrityError
    InternalError, ProgrammingError = sqlite3.InternalError, sqlite3.ProgrammingError
    NotSupportedError = sqlite3.NotSupportedError

    def __init__(
        self,
        url: _Store,
        name: str | bytes,
        timeout: float = 5.0,
        *,
        detect_types: int = 0,
        isolation_level: str | None = "",
        check_same_thread: bool = True,
        cached_statements: int = 128,
        cache_mb: float | None = None,
    ) -> None:
        if not name or not isinstance(name, str | bytes):
            raise ValueError("a database needs a name, which is its key in the store")
        if cache_mb is not None and cache_mb <= 0:
            raise ValueError("cache_mb must be greater than 0")
        self.row_factory: Any = None
        self.text_factory: Callable[[bytes], Any] = str
        self._isolation_level = _checked_level(isolation_level)
        self._autocommit = _LEGACY_TRANSACTION_CONTROL
        self._detect_types = detect_types
        self._thread = threading.get_ident() if check_same_thread else None
        self._trace: Callable[[str], object] | None = None
        shared = shared_for(url, name.encode() if isinstance(name, str) else name)
        session = Session(shared, timeout, cached_statements)
        if cache_mb is not None:
            session.shared.cache.pages_max = max(1, int(cache_mb * (1 << 20)) // PAGE)
        self._session: Session | None = session

    @property
    def redis(self) -> Queued:
        """Redis commands that commit together with the transaction: `con.redis.lpush("{shop}mails", "Ada")`.
        Like INSERT, they begin one. Their keys must have the database's name as their hash tag."""
        return Queued(self._open().shared.remote, self._queue)

    @property
    def isolation_level(self) -> str | None:
        """The kind of the transaction that a change of rows begins. With None it begins none."""
        return self._isolation_level

    @isolation_level.setter
    def isolation_level(self, level: str | None) -> None:
        if level is None:
            self.commit()
        self._isolation_level = _checked_level(level)

    @property
    def autocommit(self) -> int:
        """With True, only BEGIN begins a transaction. With any other value, `isolation_level` decides."""
        return self._autocommit

    @autocommit.setter
    def autocommit(self, value: int) -> None:
        if value == 1:
            self.commit()
            value = True
        self._autocommit = value

    @property
    def _begins_by_itself(self) -> bool:
        return self._isolation_level is not None and self._autocommit is not True

    @property
    def in_transaction(self) -> bool:
        """Whether a transaction is open. One that has failed is open until it is rolled back."""
        return self._in_turn(lambda session: session.in_transaction)

    @property
    def has_failed(self) -> bool:
        """Whether the open transaction has failed. It has no savepoints then, and cannot commit."""
        return self._in_turn(lambda session: session.has_failed)

    @property
    def total_changes(self) -> int:
        """How many rows the connection has inserted, changed or deleted."""
        return self._in_turn(lambda session: session.counters.total())

    def cursor(self, factory: Callable[["Connection"], Cursor] = Cursor) -> Cursor:
        """A new cursor."""
        self._open()
        cursor = factory(self)
        if self.row_factory is not None:
            cursor.row_factory = self.row_factory
        return cursor

    def execute(self, sql: str, parameters: Any = (), /) -> Cursor:
        """See Cursor."""
        return self.cursor().execute(sql, parameters)

    def executemany(self, sql: str, parameters: Iterable[Any], /) -> Cursor:
        """See Cursor."""
        return self.cursor().executemany(sql, parameters)

    def executescript(self, script: str, /) -> Cursor:
        """See Cursor."""
        return self.cursor().executescript(script)

    def commit(self) -> None:
        """Commit the open transaction. After OperationalError nothing of it was applied, and after
        OutcomeUnknown all of it or nothing. In both cases, call `rollback` next."""
        self._end("COMMIT")

    def rollback(self) -> None:
        """Roll back the open transaction."""
        self._end("ROLLBACK")

    def close(self) -> None:
        """Roll back the open transaction, and close the connection."""
        if (session := self._session) is not None:
            self._check_thread()
            with session.turn():
                if self._session is not None:
                    session.close()
                    self._session = None

    def __enter__(self) -> Self:
        self._open()
        return self

    def __exit__(self, kind: object, *_: object) -> Literal[False]:
        # Otherwise the rollback could end a transaction that another thread has begun after the commit.
        with self._open().turn():
            try:
                if kind is None:
                    self.commit()
            finally:
                self.rollback()
        return False

    def create_function(
        self, name: str, narg: int, func: Callable[..., Any] | None, *, deterministic: bool = False
    ) -> None:
        """Let SQL call `func`, or remove the function if that is None."""
        guarded = None if func is None else values.guarded(func, "function raised exception")
        self._in_turn(
            lambda session: session.sqlite.create_scalar_function(
                name, guarded, narg, deterministic=deterministic
            )
        )

    def create_aggregate(self, name: str, n_arg: int, aggregate_class: Any) -> None:
        """Let SQL use a class with the methods `step` and `finalize`."""
        # If `finalize` of a plain aggregate fails, apsw lets the statement go on with NULL, and commit.
        Connection.create_window_function(self, name, n_arg, aggregate_class)

    def create_window_function(self, name: str, num_params: int, aggregate_class: Any, /) -> None:
        """Like `create_aggregate`, for a class that has `value` and `inverse` as well."""
        factory: Any = aggregate_class and partial(_Aggregate, aggregate_class)
        self._in_turn(
            lambda session: session.sqlite.create_window_function(name, factory, num_params)
        )

    def create_collation(self, name: str, callback: Callable[[str, str], int] | None, /) -> None:
        """Let SQL sort with `callback`, or remove the collation if that is None."""
        compare = None if callback is None else values.collation(callback)
        self._in_turn(lambda session: session.sqlite.create_collation(name, compare))

    def set_trace_callback(self, trace_callback: Callable[[str], object] | None) -> None:
        """Call this function with the text of each statement, before its parameters are filled in."""
        self._trace = trace_callback

    def getlimit(self, category: int, /) -> int:
        """One of SQLite's limits, such as sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER."""
        return self.setlimit(category, -1)

    def setlimit(self, category: int, limit: int, /) -> int:
        """Change one of SQLite's limits, and return the old value."""
        return self._in_turn(lambda session: session.sqlite.limit(category, limit))

    def interrupt(self) -> None:
        """End the statement that another thread runs."""
        if (session := self._session) is not None:
            session.interrupt()

    def _check_thread(self) -> None:
        if self._thread not in (None, threading.get_ident()):
            raise sqlite3.ProgrammingError(
                "SQLite objects created in a thread can only be used in that same thread."
            )

    def _open(self) -> Session:
        """The session. Call this again after waiting for its turn: another thread may have closed it."""
        self._check_thread()
        if self._session is None:
            raise sqlite3.ProgrammingError("Cannot operate on a closed database.")
        return self._session

    def _in_turn(self, use: Callable[[Session], _T]) -> _T:
        """Call `use` once no other thread uses the session. apsw would raise an error instead of waiting."""
        with self._open().turn():
            return use(self._open())

    def _run(self, sql: str, bindings: Any = (), *, begins: bool = False) -> Result:
        with self._open().turn():
            session = self._open()
            begins = begins and self._begins_by_itself and not session.in_transaction
            if begins:
                self._run(f"BEGIN {self._isolation_level}")
            if self._trace is not None:
                try:
                    self._trace(sql)
                except Exception as error:
                    # sqlite3 ignores it, too. It must not prevent a rollback.
                    if is_own(error):
                        raise
            try:
                return session.execute(sql, bindings)
            except (sqlite3.OperationalError, sqlite3.ProgrammingError) as error:
                # sqlite3 prepares the statement first, and begins no transaction if that fails.
                is_invalid = getattr(error, "sqlite_errorname", "").startswith("SQLITE_ERROR")
                if begins and (is_invalid or error.args == (SEVERAL,)) and not session.has_run:
                    self.rollback()
                raise

    def _end(self, sql: str) -> None:
        with self._open().turn():
            session = self._open()
            if session.in_transaction:
                self._run(sql)

    def _queue(self, task: Task) -> None:
        with self._open().turn():
            session = self._open()
            if session.in_transaction:
                session.queue(task)
                return
            if self._begins_by_itself:
                self._run("BEGIN IMMEDIATE")
                session.queue(task)
                return
            # The program does not know of this transaction, so no exception may leave it open. A signal
            # handler could raise one just before or after the body of `with self`.
            try:
                self._run("BEGIN IMMEDIATE")
                session.queue(task)
                self.commit()
            finally:
                self.rollback()


class _Aggregate:
    """An aggregate of sqlite3, for apsw. Without any row, its result is NULL."""

    def __init__(self, kind: Any) -> None:
        self._kind = kind
        self._state: Any = None
        self._has_given_value = False

    def _call(self, method: str, *arguments: Any) -> Any:
        def call() -> Any:
            if self._state is None:
                self._state = self._kind()
            result = getattr(self._state, method)(*arguments)
            return None if method in ("step", "inverse") else result

        return values.guarded(call, f"aggregate's '{method}' method raised error")()

    def step(self, *arguments: Any) -> None:
        self._call("step", *arguments)

    def inverse(self, *arguments: Any) -> None:
        self._call("inverse", *arguments)

    def value(self) -> Any:
        self._has_given_value = True
        return self._call("value")

    def final(self) -> Any:
        if self._has_given_value and self._state is not None:
            # SQLite only cleans up. It ignores an error, which apsw would raise after the statement's commit.
            with suppress(sqlite3.OperationalError):
                self._call("finalize")
            return None
        return None if self._state is None else self._call("finalize")


def _checked_level(level: str | None) -> str | None:
    if level is not None and level.upper() not in _LEVELS:
        raise ValueError(
            "isolation_level string must be '', 'DEFERRED', 'IMMEDIATE', or 'EXCLUSIVE'"
        )
    return level and level.upper()


def connect(
    url: _Store,
    name: str | bytes,
    timeout: float = 5.0,
    *,
    factory: Callable[..., Connection] = Connection,
    **options: Any,
) -> Connection:
    """Connect to the database `name` in the store at `url`, which is an address for `quoit.connect` or one of
    its clients. The first commit creates the database.

    A writer waits for others for `timeout` seconds. `detect_types`, `isolation_level`, `check_same_thread`,
    `cached_statements` and `factory` are those of `sqlite3.connect`. `cache_mb` is the size of the cache
    that the connections of a process to this database share."""
    return factory(url, name, timeout, **options)
