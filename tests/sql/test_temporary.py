"""A transaction that has changed only temporary objects has no snapshot yet. So the driver may have to make
SQLite read the schema again in the middle of it."""

import sqlite3
from collections.abc import Callable

import pytest
import redis

import quoit.sql
from tests.sql.conftest import column

Replace = Callable[[], object]


@pytest.fixture
def replace(db: redis.Redis) -> Replace:
    """Has the same effect on a connection as an import, a large commit, or a conflict in another thread."""
    return lambda: db.set("shop", db["shop"])


@pytest.mark.parametrize("rollback", ["rollback", "rollback to s"])
def test_a_trigger_that_was_rolled_back_does_not_run(
    con: quoit.sql.Connection, replace: Replace, rollback: str
) -> None:
    con.execute("savepoint s")
    con.execute("create temp trigger purge before insert on t begin delete from t; end")
    replace()
    assert column(con) == []
    con.execute(rollback)
    with con:
        con.execute("insert into t values (1), (2)")
    assert column(con) == [1, 2]


def test_a_trigger_whose_removal_was_rolled_back_runs(
    con: quoit.sql.Connection, replace: Replace
) -> None:
    con.execute("create table copies(x)")
    con.execute(
        "create temp trigger copy after insert on t begin insert into copies values (new.x); end"
    )
    con.executescript("begin; drop trigger copy")
    replace()
    assert column(con) == []
    con.rollback()
    with con:
        con.execute("insert into t values (1)")
    assert column(con, "select x from copies") == [1]


@pytest.mark.parametrize("module", ["fts4", "fts5"])
@pytest.mark.parametrize("commits", [True, False])
def test_a_full_text_index_keeps_its_rows(
    con: quoit.sql.Connection, replace: Replace, module: str, commits: bool
) -> None:
    search = "select rowid from words where words match 'tea'"
    con.execute(f"create virtual table temp.words using {module}(x)")
    con.execute("insert into words values ('tea')")
    replace()
    if commits:
        con.execute("insert into words values ('tea')")
        con.commit()
    else:
        assert column(con, search) == [1]
        con.rollback()
    assert column(con, search) == ([1, 2] if commits else [])
    con.execute("insert into words(words) values ('integrity-check')")


@pytest.mark.parametrize("query_only", [0, 1])
def test_the_rows_of_a_table_and_the_counters_stay(
    con: quoit.sql.Connection, replace: Replace, query_only: int
) -> None:
    con.execute("create temp table few(x)")
    con.execute("insert into few values (1), (2)")
    con.execute(f"pragma query_only={query_only}")
    replace()
    assert con.execute("select changes(), last_insert_rowid()").fetchall() == [(2, 2)]
    assert column(con, "pragma query_only") == [query_only]
    con.commit()
    assert column(con, "select x from few") == [1, 2]


@pytest.mark.parametrize("module", ["fts4", "fts5"])
def test_a_full_text_index_keeps_the_last_rowid_but_not_the_count(
    con: quoit.sql.Connection, replace: Replace, module: str
) -> None:
    """docs/how-to/sql.md names this difference from sqlite3."""
    con.execute(f"create virtual table temp.words using {module}(x)")
    assert con.execute("insert into words values ('a'), ('b'), ('c')").rowcount == 3
    replace()
    assert column(con, "select last_insert_rowid()") == [3]
    assert column(con, "select changes()") != [3]


@pytest.mark.parametrize("module", ["fts4", "fts5"])
def test_changes_of_a_full_text_index_can_keep_other_writers_waiting(
    con: quoit.sql.Connection, url: str, replace: Replace, module: str
) -> None:
    """docs/how-to/sql.md states this limit. Setting `changes()` back after the flush counts as a write."""
    other = quoit.sql.connect(url, "shop", 0, isolation_level=None)
    con.execute(f"create virtual table temp.words using {module}(x)")
    con.execute("insert into words values ('a'), ('b')")
    other.execute("insert into t values (1)")
    replace()
    con.execute("insert into words values ('c')")
    with pytest.raises(sqlite3.OperationalError, match="locked"):
        other.execute("insert into t values (2)")
    con.commit()
    other.execute("insert into t values (3)")
    assert column(con) == [1, 3]


@pytest.mark.parametrize("module", ["fts4", "fts5"])
def test_a_write_that_flushes_a_full_text_index_stores_the_right_count(
    con: quoit.sql.Connection, replace: Replace, module: str
) -> None:
    con.execute(f"create virtual table temp.words using {module}(x)")
    con.execute("insert into words values ('a'), ('b')")
    replace()
    con.execute("insert into t values (changes())")
    assert column(con) == [2]


@pytest.mark.parametrize("module", ["fts4", "fts5"])
def test_query_only_accepts_a_statement_without_effect_that_flushes_a_full_text_index(
    con: quoit.sql.Connection, replace: Replace, module: str
) -> None:
    con.execute(f"create virtual table temp.words using {module}(x)")
    con.execute("insert into words values ('a'), ('b')")
    con.execute("pragma query_only = 1")
    replace()
    con.execute("create table if not exists t(x)")
    with pytest.raises(sqlite3.OperationalError, match="readonly"):
        con.execute("insert into t values (1)")
