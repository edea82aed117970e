"""`interrupt` also ends a statement that waits for the store, of which SQLite knows nothing yet."""

import sqlite3
from collections.abc import Callable
from typing import Any

import pytest

import quoit.sql
from tests.sql.conftest import Connect, column, lose_lock, remote_of


@pytest.fixture
def other(process: Connect) -> quoit.sql.Connection:
    con = process(timeout=0)
    con.executescript("create table t(x); insert into t values (1)")
    return con


def during(con: quoit.sql.Connection, request: str, action: Callable[[], object]) -> None:
    """Call `action` when the connection next sends this request to the store."""
    remote = remote_of(con)

    def send(*arguments: Any) -> Any:
        delattr(remote, request)
        action()
        return getattr(remote, request)(*arguments)

    setattr(remote, request, send)


@pytest.mark.parametrize("level", [None, ""])
@pytest.mark.parametrize(
    ("waits_for", "sql"),
    [
        ("begin", "delete from t"),
        ("begin", "with one as (select 1) delete from t where x in one"),
        ("pull", "select x from t"),
    ],
)
def test_a_statement_that_is_interrupted_while_it_waits_does_not_run(
    other: quoit.sql.Connection, process: Connect, level: str | None, waits_for: str, sql: str
) -> None:
    con = process(isolation_level=level)
    during(con, waits_for, con.interrupt)
    with pytest.raises(sqlite3.OperationalError, match="interrupted") as caught:
        con.execute(sql)
    assert caught.value.sqlite_errorname == "SQLITE_INTERRUPT"
    other.execute("insert into t values (2)")
    con.commit()
    assert column(con) == [1, 2]


def test_an_interrupted_statement_does_not_run_again(
    other: quoit.sql.Connection, process: Connect
) -> None:
    def come_first() -> None:
        con.interrupt()
        lose_lock(con)
        other.execute("insert into t values (2)")

    con = process(timeout=600)
    during(con, "commit", come_first)
    with pytest.raises(sqlite3.OperationalError, match="interrupted"):
        con.execute("delete from t")
    assert column(con) == [1, 2]


def test_an_interrupt_ends_neither_a_commit_nor_the_next_statement(
    other: quoit.sql.Connection,
) -> None:
    during(other, "commit", other.interrupt)
    other.execute("insert into t values (2)")
    other.interrupt()
    assert column(other) == [1, 2]


def test_begin_ignores_an_interrupt_as_in_sqlite3(other: quoit.sql.Connection) -> None:
    during(other, "begin", other.interrupt)
    other.executescript("begin immediate; delete from t; commit")
    assert column(other) == []
