"""The dialect for SQLAlchemy and Alembic. They take the database for one of SQLite.

    quoit://[USER:PASSWORD@]HOST[,HOST...][:PORT]/NAME   a cluster whose nodes have the same port
    quoit://[USER:PASSWORD@]/NAME?store=ADDRESS          any address of `quoit.connect`, such as memory:

The options `timeout`, `cache_mb`, `cached_statements` and `detect_types` are those of `quoit.sql.connect`.
`transaction_mode=immediate` or `deferred` begins each transaction with its first statement, and not with its
first change as sqlite3 does. All other options belong to the address.
"""

import sys
from functools import cached_property
from typing import Any
from urllib.parse import quote, urlencode

from sqlalchemy import exc, inspect, pool
from sqlalchemy.dialects.sqlite.pysqlite import SQLiteDialect_pysqlite
from sqlalchemy.engine import URL, Connection
from sqlalchemy.schema import DropTable

from quoit.base.addresses import without_password
from quoit.base.words import url_host
from quoit.client.interrupts import hide_login, is_own
from quoit.client.place import absolute
from quoit.client.sql import dbapi
from quoit.client.sql.login import with_login
from quoit.client.sql.tasks import Queued

__all__ = ["Dialect", "Joining"]

_OPTIONS = {"timeout": float, "cache_mb": float, "cached_statements": int, "detect_types": int}
_FORMS = "write quoit://host1,host2,host3/NAME, quoit:///NAME?store=memory: or quoit:///NAME?store=file:./data"


class _Address(str):
    """An address whose `repr` has no password. Error pages show it among the variables of SQLAlchemy's
    frames, which still run when the dialect sees an error, and so cannot be cleared."""

    def __repr__(self) -> str:
        return repr(without_password(str(self)))


class Dialect(SQLiteDialect_pysqlite):
    """SQLAlchemy's dialect for sqlite3, with quoit's driver."""

    driver = "quoit"
    supports_statement_cache = True
    _transaction_mode = ""

    @classmethod
    def import_dbapi(cls) -> Any:
        return dbapi

    @classmethod
    def get_pool_class(cls, url: URL) -> type[pool.Pool]:
        return pool.QueuePool

    def create_connect_args(self, url: URL) -> tuple[list[Any], dict[str, Any]]:
        # `url.normalized_query` raises AttributeError in SQLAlchemy 2.0.0 to 2.0.10.
        query = {name: one if isinstance(one, str) else one[-1] for name, one in url.query.items()}
        options = {name: kind(query.pop(name)) for name, kind in _OPTIONS.items() if name in query}
        self._transaction_mode = query.pop("transaction_mode", "").upper()
        if self._transaction_mode not in ("", "DEFERRED", "IMMEDIATE"):
            raise exc.ArgumentError("transaction_mode must be immediate or deferred")
        store = query.pop("store", "")
        if not url.database or bool(store) == bool(url.host):
            raise exc.ArgumentError(f"the URL needs a name, and either hosts or a store; {_FORMS}")
        try:
            store = with_login(store, url.username, url.password) if store else _cluster(url)
        except ValueError as error:
            hide_login(error)
            raise
        if query:
            store += ("&" if "?" in store else "?") + urlencode(query)
        return [_Address(store), url.database], {**options, "check_same_thread": False}

    @cached_property
    def _stores(self) -> dict[str, str]:
        """Address -> what it meant at its first connection. The working directory may change later."""
        return {}

    def connect(self, *args: Any, **options: Any) -> Any:
        if args and isinstance(store := args[0], str) and store.startswith("file:"):
            if store not in self._stores:
                self._stores[store] = absolute(store)
            args = (self._stores[store], *args[1:])
        try:
            return super().connect(*args, **options)
        except BaseException as error:
            hide_login(error)
            raise

    def do_begin(self, dbapi_connection: Any) -> None:
        if self._transaction_mode:
            _begin(dbapi_connection, self._transaction_mode)

    def do_execute(self, cursor: Any, statement: str, parameters: Any, context: Any = None) -> None:
        _keep_alembics_copy(cursor, context)
        super().do_execute(cursor, statement, parameters, context)

    def do_execute_no_params(self, cursor: Any, statement: str, context: Any = None) -> None:
        _keep_alembics_copy(cursor, context)
        super().do_execute_no_params(cursor, statement, context)

    def do_savepoint(self, connection: Any, name: str) -> None:
        # Outside a transaction, releasing the savepoint would commit.
        _begin(connection.connection, "DEFERRED")
        super().do_savepoint(connection, name)

    def do_rollback_to_savepoint(self, connection: Any, name: str) -> None:
        # The refusal would replace the error that says why the transaction has failed.
        if not connection.connection.has_failed:
            super().do_rollback_to_savepoint(connection, name)

    def do_commit(self, dbapi_connection: Any) -> None:
        # After a commit that has failed, SQLAlchemy may give the connection to its pool as it is.
        try:
            dbapi_connection.commit()
        except BaseException:
            dbapi_connection.rollback()
            raise


class Joining(Queued):
    """Commands that join the present transaction of a Session or a Connection. SQLAlchemy begins transactions
    and savepoints only when it sees a statement, and a Session has another connection after each commit."""

    def __init__(self, owner: Any, mapper: object) -> None:
        if not (isinstance(owner, Connection) or hasattr(owner, "get_bind")):
            raise TypeError(
                f"expected a Session or a Connection of SQLAlchemy, not {type(owner).__name__}"
            )
        self._owner = owner
        self._mapper = None if mapper is None else inspect(mapper)

    def get_encoder(self) -> Any:
        return self._present().get_encoder()

    def execute_command(self, *args: Any, **options: Any) -> Any:
        queued = self._present()
        try:
            return queued.execute_command(*args, **options)
        except dbapi.Error as error:
            raise exc.DBAPIError.instance(None, None, error, dbapi.Error) from error

    def _present(self) -> Any:
        connection = self._owner
        if not isinstance(connection, Connection):
            connection = connection.connection({"mapper": self._mapper})
        if not isinstance(connection.dialect, Dialect):
            raise exc.ArgumentError("only a database with a quoit:// URL can commit Redis commands")
        # SQLAlchemy refuses a statement here, too, but has no public name for the innermost `with` block.
        block = getattr(connection, "_trans_context_manager", None)
        if block is not None and not block.is_active:
            raise exc.InvalidRequestError(
                "the command was not added, because the transaction or savepoint of this `with` block "
                "has ended; leave the block first"
            )
        if not connection.in_transaction():
            connection.begin()
        return connection.connection.redis


def _keep_alembics_copy(cursor: Any, context: Any) -> None:
    """Alembic rebuilds a table as a copy, and drops that after any error. But with AUTOCOMMIT, an unknown
    outcome or a time limit can mean that the original is gone. So that error is raised again instead."""
    error = sys.exception()
    if error is None or not _was_caught_by_alembic(error):
        return
    drop = getattr(context and context.compiled, "statement", None)
    if not (isinstance(drop, DropTable) and drop.element.name.startswith("_alembic_tmp_")):
        return
    # The driver's error is the cause of SQLAlchemy's, and of one that a listener has put in its place.
    was_refused = isinstance(error.__cause__, dbapi.Error) and not is_own(error.__cause__)
    if not (was_refused or cursor.connection.in_transaction):
        error.add_note(
            f"{drop.element.name} was kept, because it may have the only copy of the rows"
        )
        raise error


def _was_caught_by_alembic(error: BaseException) -> bool:
    """Whether Alembic is handling `error`. The program's own handler may drop the copy."""
    trace = error.__traceback__
    module = trace and trace.tb_frame.f_globals.get("__name__")
    return str(module).startswith("alembic.")


def _begin(connection: Any, mode: str) -> None:
    commits_each = connection.isolation_level is None or connection.autocommit is True
    if not commits_each and not connection.in_transaction:
        connection.execute(f"BEGIN {mode}")


def _cluster(url: URL) -> str:
    port = f":{url.port}" if url.port else ""
    hosts = [url_host(host) for host in str(url.host).split(",")]
    login = ""
    if url.username or url.password:
        login = f"{quote(url.username or '', safe='')}:{quote(url.password or '', safe='')}@"
    return f"redis://{login}{','.join(host + port for host in hosts)}"
