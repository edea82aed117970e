"""Django's backend for SQLite, with quoit's driver.

OPTIONS has the arguments of `quoit.sql.connect`, and Django's `init_command` and `transaction_mode`. That is
IMMEDIATE by default, so that an atomic block which reads and then writes waits for others instead of failing.
OPTIONS may also have the `password`, which Django hides there, but not in NAME.
"""

import itertools
import sqlite3
from collections.abc import Iterable, Mapping
from contextlib import closing
from typing import Any, Self

import django
from django import db
from django.core.exceptions import ImproperlyConfigured
from django.db.backends.base.schema import BaseDatabaseSchemaEditor
from django.db.backends.sqlite3 import base, client, features, operations, schema
from django.db.backends.sqlite3._functions import register
from django.utils.asyncio import async_unsafe

from quoit.client.sql import dbapi
from quoit.client.sql.django.address import split, with_password
from quoit.client.sql.django.creation import DatabaseCreation
from quoit.client.sql.django.validation import DatabaseValidation
from quoit.client.sql.tasks import Queued

__all__ = ["DatabaseWrapper"]


class _Cursor(dbapi.Cursor):
    """Accepts Django's placeholders, %s and %(name)s."""

    def execute(self, sql: str, parameters: Any = None, /) -> Self:
        if parameters is None:
            return super().execute(sql)
        return super().execute(_converted(sql, parameters), parameters)

    def executemany(self, sql: str, parameters: Iterable[Any], /) -> Self:
        rest = iter(parameters)
        first = list(itertools.islice(rest, 1))
        converted = _converted(sql, first[0] if first else ())
        return super().executemany(converted, itertools.chain(first, rest))


def _converted(sql: str, parameters: Any) -> str:
    names = list(parameters) if isinstance(parameters, Mapping) else None
    return str(base.SQLiteCursorWrapper.convert_query(None, sql, param_names=names))


class OperationalError(db.OperationalError, sqlite3.OperationalError):  # type: ignore[misc]
    """A command of `connection.redis` has failed. Programs may catch either base class."""


class ProgrammingError(db.ProgrammingError, sqlite3.ProgrammingError):  # type: ignore[misc]
    """The same for a command that cannot be a part of a transaction."""


class _Queued(Queued):
    """The driver's commands, with Django's errors."""

    def __init__(self, queued: Queued) -> None:
        vars(self).update(vars(queued))

    def execute_command(self, *args: Any, **options: Any) -> Any:
        try:
            return super().execute_command(*args, **options)
        except sqlite3.OperationalError as error:
            raise _copied(error, OperationalError) from error
        except sqlite3.ProgrammingError as error:
            raise _copied(error, ProgrammingError) from error


def _copied(error: Exception, kind: type[Exception]) -> Exception:
    copy = kind(*error.args)
    vars(copy).update(vars(error))
    return copy


class _Client(client.DatabaseClient):  # type: ignore[misc]
    """`manage.py dbshell`."""

    executable_name = "quoit"

    @classmethod
    def settings_to_cmd_args_env(
        cls, settings_dict: dict[str, Any], parameters: list[str]
    ) -> tuple[list[str], dict[str, str]]:
        url, name = split(settings_dict["NAME"])
        # Everybody on the machine could read a password among the arguments.
        environment = {"QUOIT_URL": with_password(url, settings_dict)}
        return [cls.executable_name, "sql", "shell", name, *parameters], environment


class _Features(features.DatabaseFeatures):  # type: ignore[misc]
    """`connection.features`."""

    # Django would try JSON in an atomic block, which waits for the writer's lock, and keep any error as a no.
    supports_json_field = True


class _Operations(operations.DatabaseOperations):  # type: ignore[misc]
    """`connection.ops`."""

    def _quote_params_for_last_executed_query(self, params: Iterable[Any]) -> tuple[str, ...]:
        # Django would run this on the real connection after each statement. An error of it would replace
        # the statement's outcome, and say that nothing was applied.
        with closing(sqlite3.connect(":memory:")) as local:
            return tuple(local.execute("SELECT QUOTE(?)", (one,)).fetchone()[0] for one in params)


class _SchemaEditor(schema.DatabaseSchemaEditor):  # type: ignore[misc]
    """`connection.schema_editor()`."""

    def __enter__(self) -> Any:
        try:
            return super().__enter__()
        except BaseException:
            self.connection._restore_foreign_keys()
            raise

    def __exit__(self, *error: object) -> None:
        connection = self.connection
        try:
            if connection._has_failed():
                # Django would check the foreign keys first. That refusal would hide the error, and prevent
                # the rollback.
                BaseDatabaseSchemaEditor.__exit__(self, *error)
                connection.enable_constraint_checking()
            else:
                super().__exit__(*error)
        except BaseException as failure:
            # Django leaves its block open if a last statement fails, and never reconnects inside a block.
            is_open = self.atomic_migration and self.atomic in connection.atomic_blocks
            try:
                if is_open and connection._has_failed():
                    self.atomic.__exit__(type(failure), failure, failure.__traceback__)
            finally:
                connection._restore_foreign_keys()
            raise


class DatabaseWrapper(base.DatabaseWrapper):  # type: ignore[misc]
    """`django.db.connection`."""

    display_name = "SQLite in quoit"
    Database = dbapi
    SchemaEditorClass = _SchemaEditor
    client_class = _Client
    creation_class = DatabaseCreation
    features_class = _Features
    ops_class = _Operations
    validation_class = DatabaseValidation
    transaction_mode: str | None
    _abandoned: str | None = None
    """The savepoint of a failed transaction that Django has rolled back to, and is about to release."""
    _owes_foreign_keys = False

    @property
    def redis(self) -> Queued:
        """Redis commands that commit together with the atomic block. See quoit.sql.Connection."""
        self.ensure_connection()
        self.validate_thread_sharing()
        self.validate_no_broken_transaction()
        return _Queued(self.connection.redis)

    def get_connection_params(self) -> dict[str, Any]:
        if django.VERSION < (5, 1):
            raise ImproperlyConfigured("SQL in quoit needs Django 5.1 or later")
        try:
            params = super().get_connection_params()
        except Exception as mistake:
            # The debug page would show the password among the variables of Django's own frame.
            raise mistake.with_traceback(None) from None
        if "transaction_mode" not in self.settings_dict["OPTIONS"]:
            self.transaction_mode = "IMMEDIATE"
        del params["uri"]
        params.pop("password", None)  # The debug page shows the variables that hold the result.
        url, name = split(params.pop("database"))
        return {"url": url, "name": name, **params}

    @async_unsafe  # type: ignore[untyped-decorator]
    def get_new_connection(self, conn_params: dict[str, Any]) -> dbapi.Connection:
        connection = None
        try:
            connection = dbapi.connect(
                **{**conn_params, "url": with_password(conn_params["url"], self.settings_dict)}
            )
            register(connection)
        except Exception as mistake:
            if connection is not None and isinstance(mistake, sqlite3.Error):
                raise  # The session has already removed the frames of the login, and the cause is useful.
            # The debug page shows the variables of all frames, and the inner ones have the password.
            raise mistake.with_traceback(None) from None
        self._owes_foreign_keys = False
        for command in ("PRAGMA foreign_keys = ON", *self.init_commands):
            if command.strip():
                connection.execute(command)
        return connection

    def create_cursor(self, name: str | None = None) -> Any:
        return self.connection.cursor(factory=_Cursor)

    def is_in_memory_db(self) -> bool:
        """Even a store in memory keeps its data when a connection closes."""
        return False

    def _savepoint_rollback(self, sid: str) -> None:
        # After a refusal, Django would roll back the outer block without any error. Its commit raises one.
        if self._has_failed():
            self._abandoned = sid
        else:
            super()._savepoint_rollback(sid)

    def _savepoint_commit(self, sid: str) -> None:
        # Django also releases a savepoint after a rollback to it. Other releases must report the failure.
        abandoned, self._abandoned = self._abandoned, None
        if sid != abandoned or not self._has_failed():
            super()._savepoint_commit(sid)

    def _has_failed(self) -> bool:
        with self.wrap_database_errors:
            return self.connection is not None and bool(self.connection.has_failed)

    def _restore_foreign_keys(self) -> None:
        """Turn foreign keys on after a failed migration. A failed transaction has to be rolled back first."""
        if self.connection is not None and not self.in_atomic_block:
            self._owes_foreign_keys = self._has_failed()
            if not self._owes_foreign_keys:
                self.connection.execute("PRAGMA foreign_keys = ON")

    def _rollback(self) -> None:
        try:
            super()._rollback()
        finally:
            # A time limit can end the wait for the store. Django would run the hooks after the next commit.
            self.run_on_commit: list[Any] = []
            if self._owes_foreign_keys:
                self._restore_foreign_keys()

    def _commit(self) -> None:
        try:
            super()._commit()
        except db.Error:
            raise
        except BaseException:
            # Django rolls back only after its own errors. After an unknown outcome or an interruption, the
            # connection would refuse everything, and the hooks would run after the next commit.
            self._rollback()
            raise
