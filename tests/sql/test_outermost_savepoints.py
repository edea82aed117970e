"""Transactions that SAVEPOINT begins, in a database that is empty or was so when SQLite last saw it."""

import sqlite3

import pytest
import redis

from tests.sql.conftest import Connect, column

FILL = "create table t(x); insert into t values (1)"


@pytest.mark.parametrize(
    "sql", ["create table u(x)", "create table if not exists t(x)", "pragma user_version = 3"]
)
@pytest.mark.parametrize("earlier", ["select * from sqlite_master", "begin immediate; rollback"])
def test_a_rollback_keeps_the_first_tables_of_another_connection(
    process: Connect, earlier: str, sql: str
) -> None:
    con = process()
    con.executescript(earlier)
    process().executescript(FILL)
    con.executescript(f"savepoint a; {sql}; rollback to a; release a")
    assert column(process()) == [1]


def test_a_new_connection_that_begins_with_a_task_keeps_the_tables(process: Connect) -> None:
    process().executescript(FILL)
    con = process()
    con.execute("savepoint a")
    con.redis.rpush("{shop}mails", "Ada")
    con.execute("pragma user_version = 3")
    con.execute("rollback to a")
    con.commit()
    assert column(process()) == [1]


def test_a_database_can_be_created_after_a_deletion(process: Connect, db: redis.Redis) -> None:
    con = process()
    con.executescript(FILL)
    db.delete("shop")
    con.execute("savepoint a")
    con.redis.rpush("{shop}mails", "Ada")
    for sql in ("pragma user_version = 3", "rollback to a", *FILL.split(";"), "release a"):
        con.execute(sql)
    assert column(process()) == [1]
    assert db.lrange("{shop}mails", 0, -1) == []


def test_the_first_write_takes_effect_once(process: Connect) -> None:
    process().executescript(FILL)
    con = process()
    con.execute("savepoint a")
    assert con.execute("insert into t values (2)").rowcount == con.total_changes == 1
    with pytest.raises(sqlite3.OperationalError, match="locked"):
        process(timeout=0).execute("delete from t")
    con.execute("release a")
    assert column(process()) == [1, 2]


def test_a_temporary_table_does_not_keep_other_writers_waiting(process: Connect) -> None:
    process().executescript(FILL)
    con = process()
    con.executescript("savepoint a; create temp table own(x)")
    process(timeout=0).execute("insert into t values (2)")
    assert column(con) == [1, 2]


def test_a_comment_does_not_give_sqlite_a_busy_timeout(process: Connect) -> None:
    # SQLite would ask for the lock again by itself, without starting the statement again.
    process().executescript(FILL)
    con = process()
    con.execute("savepoint a")
    con.redis.rpush("{shop}mails", "Ada")
    con.execute("pragma user_version = 3 -- waits for up to busy_timeout")
    con.execute("rollback to a")
    con.commit()
    assert column(process()) == [1]


def test_the_value_of_a_pragma_does_not_give_sqlite_a_busy_timeout(process: Connect) -> None:
    process().executescript(FILL)
    con = process()
    con.execute("savepoint a")
    con.redis.rpush("{shop}mails", "Ada")
    con.execute("pragma user_version = 'busy_timeout'")
    con.execute("rollback to a")
    con.commit()
    assert column(process()) == [1]


@pytest.mark.parametrize(
    "start", ["pragma main.", 'PRAGMA "temp" . ', "explain query plan pragma "]
)
def test_no_spelling_of_the_pragma_gives_sqlite_a_busy_timeout(
    process: Connect, start: str
) -> None:
    con = process()
    con.execute(f"{start}[Busy_Timeout](70)")
    assert column(con, "select * from pragma_busy_timeout") == [0]
    assert column(con, "pragma busy_timeout") == [70]
