"""An R*Tree keeps a node open until its transaction ends, which SQLite counts as a running statement."""

import sqlite3
from contextlib import suppress
from typing import Any

import apsw
import pytest

import quoit.sql
from quoit.client.sql.cache import Conflict
from tests.sql.conftest import Connect, column, remote_of

SCHEMA = """
create table t(x unique);
insert into t values (0);
create virtual table words using fts5(x);
create virtual table boxes using rtree(id, low, high);
create table places(x);
create trigger indexing after insert on places begin
  insert into words values (new.x);
  insert into boxes values (null, 2, 3);
end;
"""


@pytest.fixture
def writer(process: Connect) -> quoit.sql.Connection:
    """A connection that has read `t` and changed both virtual tables in its open transaction."""
    process().executescript(SCHEMA)
    con = process()
    con.executescript("begin; select * from t not indexed; insert into places values ('a')")
    return con


def check_next_write(writer: quoit.sql.Connection, process: Connect) -> None:
    for x, con in enumerate((process(), writer), 1):
        con.executescript(
            f"begin; insert into t values ({x}); insert into places values (0); commit"
        )
    assert column(process(), "select x from t not indexed") == [0, 1, 2]
    assert column(process(), "select id from boxes") == [1, 2]
    assert column(process(), "pragma integrity_check") == ["ok"]


def test_a_write_after_a_failed_constraint_keeps_the_commits_of_others(
    writer: quoit.sql.Connection, process: Connect
) -> None:
    with pytest.raises(sqlite3.IntegrityError):
        writer.execute("insert or rollback into t values (0)")
    assert not writer.in_transaction
    check_next_write(writer, process)


def test_a_write_after_a_commit_that_lacked_a_page_keeps_the_commits_of_others(
    writer: quoit.sql.Connection, process: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    def gone(*_: Any) -> bytes:
        raise Conflict

    with monkeypatch.context() as patch, pytest.raises(sqlite3.OperationalError, match="locked"):
        # FTS5 reads further pages during the commit.
        patch.setattr(writer._open().shared.cache, "page", gone)
        writer.commit()
    writer.rollback()
    check_next_write(writer, process)


def test_closing_an_interrupted_transaction_lets_others_write(
    writer: quoit.sql.Connection, process: Connect
) -> None:
    neighbour = quoit.sql.connect(remote_of(writer).client, "shop", 0, isolation_level=None)
    writer.interrupt()
    with suppress(sqlite3.OperationalError):  # SQLite interrupts this, too.
        writer.rollback()
    writer.close()
    process(timeout=0).execute("insert into t values (1)")
    neighbour.execute("insert into t values (2)")
    assert column(neighbour, "select x from places") == []


def test_closing_after_an_interrupt_and_ctrl_c_lets_others_write(
    writer: quoit.sql.Connection, process: Connect
) -> None:
    def stop() -> None:
        writer.interrupt()
        raise KeyboardInterrupt

    neighbour = quoit.sql.connect(remote_of(writer).client, "shop", 0, isolation_level=None)
    writer.create_function("stop", 0, stop)
    with pytest.raises(KeyboardInterrupt):
        writer.execute("select stop()")
    with pytest.raises(sqlite3.OperationalError):
        writer.commit()
    writer.close()
    process(timeout=0).execute("insert into t values (1)")
    neighbour.execute("insert into t values (2)")
    assert column(neighbour, "select x from places") == []


def test_replacing_a_function_raises_the_error_of_apsw(writer: quoit.sql.Connection) -> None:
    """docs/how-to/sql.md names this difference from sqlite3."""
    writer.create_function("f", 0, int)
    with pytest.raises(apsw.BusyError):
        writer.create_function("f", 0, str)


def test_an_interrupted_task_raises_the_error_of_sqlite3(process: Connect, db: Any) -> None:
    con = process()
    con.execute("create virtual table temp.boxes using rtree(id, low, high)")
    con.executescript("create table t(x); begin; insert into boxes values (1, 2, 3)")
    db.set("shop", db["shop"])  # The driver has to read the schema again.
    con.interrupt()
    with pytest.raises(sqlite3.OperationalError, match="interrupted"):
        con.redis.incr("{shop}n")
    con.close()
    process(timeout=0).execute("insert into t values (1)")
