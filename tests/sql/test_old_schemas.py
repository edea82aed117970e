"""Some answers of SQLite depend on when a connection has last read the schema. A comparison with a plain file
has to give both connections the same past. Even `PRAGMA journal_mode` reads the schema."""

import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import apsw
import pytest

from tests.sql.conftest import Connect, column

ROW = "insert into t values (null)"


@pytest.mark.parametrize("has_read", [False, True])
@pytest.mark.parametrize(
    ("first", "change", "question"),
    [
        ("", "pragma auto_vacuum = 2", "pragma auto_vacuum"),
        ("", "pragma encoding = 'utf-16le'; create table t(x)", "pragma encoding"),
        ("", "pragma encoding = 'utf-16le'; create table t(x)", "select hex('a')"),
        ("create table t(x); create table u(x)", "drop table u", "alter table t rename to u"),
        (f"create table t(x unique); {ROW}", f"analyze; {ROW}", "pragma optimize = 0x10003"),
    ],
)
def test_an_old_schema_gives_the_same_answer_as_with_a_plain_file(
    process: Connect, tmp_path: Path, has_read: bool, first: str, change: str, question: str
) -> None:
    def answer(connect: Callable[[], Any]) -> object:
        with closing(connect()) as reader, closing(connect()) as writer:
            for sql in first.split(";"):
                writer.execute(sql)
            if has_read:
                column(reader, "select * from sqlite_master")
            for sql in change.split(";"):
                writer.execute(sql)
            try:
                return column(reader, question)
            except (apsw.SQLError, sqlite3.OperationalError) as error:
                return str(error)

    assert answer(process) == answer(lambda: apsw.Connection(str(tmp_path / "plain.db")))


def test_a_failed_create_keeps_the_rowid_unless_it_comes_from_the_cache(process: Connect) -> None:
    # From SQLite's cache of statements, it would begin to run, and the full-text index would write a row.
    con = process(cached_statements=0)
    con.execute("create virtual table f using fts4(x)")
    con.execute("create table t(x)")
    con.executescript("begin; insert into f values ('word')")
    with pytest.raises(sqlite3.OperationalError, match="already exists"):
        con.execute("create table t(x)")
    assert column(con, "select last_insert_rowid()") == [1]


@pytest.mark.parametrize("is_plain", [False, True])
def test_query_only_refuses_to_create_a_table_that_the_old_schema_lacks(
    process: Connect, tmp_path: Path, is_plain: bool
) -> None:
    def connect() -> Any:
        return apsw.Connection(str(tmp_path / "plain.db")) if is_plain else process()

    with closing(connect()) as reader, closing(connect()) as writer:
        column(reader, "select * from sqlite_master")
        writer.execute("create table t(x)")
        reader.execute("pragma query_only = 1")
        with pytest.raises((apsw.ReadOnlyError, sqlite3.OperationalError), match="readonly"):
            reader.execute("create table if not exists t(x)")
