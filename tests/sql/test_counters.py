"""A statement that starts again sees the counters that it would see in plain SQLite."""

import sqlite3
from contextlib import closing
from typing import Any

import pytest
import redis

from quoit.sql import Connection
from tests.sql.conftest import Connect, column, lose_lock

_SCHEMA = """
    pragma trusted_schema = off;
    create table other(x);
    create table t(x, y, by_default default (changes()));
    create table seen(place, n);
    create view counters as select changes() as n, total_changes() as total;
    create trigger noting after insert on t begin
        insert into seen values('trigger', changes());
        update other set x = 0 where x = 'missing';
        insert into seen select 'upsert', last_insert_rowid() where changes() = 0;
    end
"""
_RIVAL = "pragma user_version = 1"


def overtake_once(con: Connection, rival: Connection, sql: str) -> list[Connection]:
    """Let the function `overtake()` make the rival commit first. Returns the rivals that have yet to."""
    rivals = [rival]

    def overtake() -> None:
        if rivals:
            lose_lock(con)
            rivals.pop().execute(sql)

    con.create_function("overtake", 0, overtake)
    return rivals


@pytest.mark.parametrize("rows", [0, 1, 5])
@pytest.mark.parametrize(
    "insert",
    [
        "insert into t(x, y) values(0, overtake())",
        "insert into t(x, y) values(changes(), overtake()), (total_changes(), changes())",
        "insert into t(x, y) select total, overtake() from counters where n != 1",
    ],
)
@pytest.mark.parametrize(
    "script", ["{}", "with unused as (select 1) {}", "begin; select * from t; {}; commit"]
)
def test_views_defaults_and_triggers_see_the_counters_of_plain_sqlite(
    process: Connect, script: str, insert: str, rows: int
) -> None:
    def outcome(con: Any) -> list[Any]:
        con.executescript(_SCHEMA)
        con.execute("insert into other values(1), (2), (3), (4), (5)")
        con.execute("update other set x = x where x <= ?", (rows,))
        con.executescript(script.format(insert))
        queries = ["select * from t", "select * from seen", "select * from counters"]
        return [con.total_changes, *(con.execute(query).fetchall() for query in queries)]

    con = process()
    rivals = overtake_once(con, process(), _RIVAL)
    if script.startswith("begin"):
        # A transaction is never repeated. Its first write starts again because it has to get the lock.
        rivals.clear()
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as plain:
        plain.create_function("overtake", 0, lambda: None)
        assert outcome(con) == outcome(plain)


def test_a_statement_that_runs_again_leaves_a_function_named_changes_alone(
    process: Connect,
) -> None:
    con = process()
    con.create_function("changes", 0, lambda: "mine")
    con.executescript("create table t(x); insert into t values(1)")
    con.execute("with new(x) as (values(changes())) insert into t select x from new")
    assert column(con) == [1, "mine"]


def test_setting_the_counter_does_not_revive_a_deleted_database(
    process: Connect, db: redis.Redis
) -> None:
    con = process()
    con.executescript("create table t(x); insert into t values(1), (2)")
    con.create_function("delete_all", 0, lambda: db.delete("shop"))
    with pytest.raises(sqlite3.OperationalError, match="no such table"):
        con.execute("insert into t values(delete_all())")
    assert not db.exists("shop")
