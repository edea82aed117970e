"""apsw runs the functions in `apsw.connection_hooks` for each new connection, including the driver's."""

import sqlite3
from collections.abc import Iterator
from typing import Any

import apsw
import pytest
import redis
from apsw import bestpractice

from tests.sql.conftest import Connect, column


@pytest.fixture
def hooks() -> Iterator[list[Any]]:
    yield apsw.connection_hooks
    apsw.connection_hooks.clear()


@pytest.mark.parametrize(
    "hook",
    [bestpractice.connection_busy_timeout, lambda one: one.set_busy_handler(lambda n: n < 3)],
)
def test_a_busy_handler_does_not_let_a_rollback_delete_all_tables(
    process: Connect, hooks: list[Any], hook: Any
) -> None:
    hooks.append(hook)
    con = process()
    con.execute("select * from sqlite_master")
    process().executescript("create table t(x); insert into t values (1)")
    con.executescript("savepoint a; create table if not exists t(x); rollback to a; release a")
    assert column(process()) == [1]


def test_a_write_that_starts_again_does_not_wait_in_a_busy_handler(
    process: Connect, hooks: list[Any]
) -> None:
    waits: list[int] = []
    hooks.append(lambda one: one.set_busy_handler(lambda n: bool(waits.append(n))))
    process().executescript("create table t(x); with a as (select 1) insert into t select * from a")
    assert not waits


@pytest.mark.parametrize("hook", [bestpractice.connection_wal, bestpractice.connection_optimize])
def test_a_hook_that_uses_the_file_gets_an_explanation(
    process: Connect, hooks: list[Any], hook: Any
) -> None:
    hooks.append(hook)
    with pytest.raises(apsw.BusyError, match="connection_hooks"):
        process()
    hooks.clear()
    assert column(process(), "select 1") == [1]


def test_other_hooks_take_effect(process: Connect, hooks: list[Any]) -> None:
    hooks.append(bestpractice.connection_enable_foreign_keys)
    assert column(process(), "pragma foreign_keys") == [1]


def test_exclusive_locking_from_a_hook_loses_no_rows(process: Connect, hooks: list[Any]) -> None:
    hooks.append(lambda one: one.pragma("locking_mode", "exclusive"))
    first, second = process(), process()
    first.executescript("create table t(x); insert into t values (1)")
    second.executescript("insert into t values (2)")
    first.executescript("insert into t values (3)")
    first.executescript("with a as (select 4) insert into t select * from a")
    assert column(process()) == [1, 2, 3, 4]


def test_the_busy_timeout_can_be_set_beside_a_row_tracer(
    process: Connect, hooks: list[Any]
) -> None:
    hooks.append(lambda one: one.set_row_trace(lambda cursor, row: {"row": row}))
    con = process()
    con.execute("pragma busy_timeout = 70")
    assert con.execute("pragma busy_timeout").fetchall() == [{"row": (70,)}]


def test_the_authorizer_of_a_hook_ends_with_the_first_pragma(
    process: Connect, hooks: list[Any]
) -> None:
    """A documented limit."""

    def authorize(action: int, *_: object) -> int:
        return apsw.SQLITE_DENY if action == apsw.SQLITE_DELETE else apsw.SQLITE_OK

    hooks.append(lambda one: one.set_authorizer(authorize))
    con = process()
    con.executescript("create table t(x); insert into t values (1)")
    with pytest.raises(sqlite3.OperationalError, match="not authorized"):
        con.executescript("delete from t")
    con.executescript("pragma foreign_keys = on; delete from t")
    assert column(con) == []


def test_the_driver_replaces_the_progress_handler_and_tracer_of_a_hook(
    process: Connect, hooks: list[Any]
) -> None:
    """A documented limit."""
    calls: list[object] = []
    hooks.append(lambda one: one.set_progress_handler(lambda: bool(calls.append("progress")), 1))
    hooks.append(lambda one: one.set_exec_trace(lambda cursor, sql, _: not calls.append(sql)))
    con = process()
    con.execute("select 1")
    calls.clear()
    con.execute("select 2")
    assert not calls


def test_a_refused_hook_can_still_be_caught_as_a_busy_error(
    process: Connect, hooks: list[Any]
) -> None:
    hooks.append(bestpractice.connection_wal)
    with pytest.raises(apsw.BusyError) as caught:
        process()
    assert vars(caught.value)["result"] == apsw.SQLITE_BUSY


@pytest.mark.parametrize("defensive", [0, 1])
@pytest.mark.parametrize("rollback", ["rollback", "rollback to s; commit"])
def test_defensive_mode_does_not_keep_a_trigger_that_was_rolled_back(
    process: Connect, db: redis.Redis, hooks: list[Any], rollback: str, defensive: int
) -> None:
    opened: list[apsw.Connection] = []
    hooks += [opened.append, lambda one: one.config(apsw.SQLITE_DBCONFIG_DEFENSIVE, defensive)]
    con = process()
    con.executescript("create table t(x); insert into t values (1); savepoint s")
    con.execute("create temp trigger purge before insert on t begin delete from t; end")
    db.set("shop", db["shop"])  # Like an import, this makes the driver read the schema again.
    assert column(con) == [1]
    for sql in rollback.split(";"):
        con.execute(sql)
    con.execute("insert into t values (2)")
    assert column(con) == [1, 2]
    assert opened[0].config(apsw.SQLITE_DBCONFIG_DEFENSIVE, -1) == defensive


def _answering(action: int, answer: int) -> Any:
    return lambda one: one.set_authorizer(lambda asked, *_: answer if asked == action else 0)


def test_an_authorizer_can_refuse_the_statements_of_the_driver(
    process: Connect, hooks: list[Any]
) -> None:
    """A documented limit."""
    hooks.append(_answering(apsw.SQLITE_RECURSIVE, apsw.SQLITE_DENY))
    con = process()
    con.executescript("create table t(x); insert into t values (1)")
    with pytest.raises(sqlite3.OperationalError, match="not authorized"):
        con.execute("with a as (select 2) insert into t select * from a")
    hooks.append(_answering(apsw.SQLITE_PRAGMA, apsw.SQLITE_DENY))
    with pytest.raises(apsw.AuthError):
        process()


def test_an_authorizer_that_ignores_pragmas_keeps_the_schema_of_a_replaced_database(
    process: Connect, db: redis.Redis, hooks: list[Any]
) -> None:
    """A documented limit."""
    writer = process()
    writer.executescript("create table t(x, y); insert into t values ('x', 'y')")
    hooks.append(_answering(apsw.SQLITE_PRAGMA, apsw.SQLITE_IGNORE))
    con = process()
    assert column(con) == ["x"]
    db.delete("shop")
    writer.executescript("create table t(y, x); insert into t values ('y', 'x')")
    assert column(con) == ["y"]
    with pytest.raises(sqlite3.OperationalError, match="other files"):
        con.execute("delete from t")
