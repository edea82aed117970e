"""Limits of commits that docs/how-to/sql.md states."""

import sqlite3

import pytest
import redis

import quoit.sql
from tests.sql.conftest import Connect, column, lose_lock


@pytest.mark.slow
def test_all_commands_of_a_transaction_have_the_limit_of_one(
    con: quoit.sql.Connection, db: redis.Redis
) -> None:
    con.execute("insert into t values (1)")
    for number in range(3):
        con.redis.set(f"{{shop}}{number}", bytes(11 << 20))
    with pytest.raises(sqlite3.OperationalError, match=r"nothing of the .* too big request"):
        con.commit()
    con.rollback()
    assert (column(con), db.keys()) == ([], [b"shop"])


@pytest.mark.parametrize("has_had_temporary", [False, True])
def test_no_statement_runs_again_once_its_connection_has_had_a_temporary_table(
    con: quoit.sql.Connection, process: Connect, has_had_temporary: bool
) -> None:
    writer, others = process(), [process()]
    if has_had_temporary:
        writer.executescript("create temp table z(x); drop table z")

    def overtaken() -> int:
        if others:
            lose_lock(writer)
            others.pop().execute("insert into t values (1)")
        return 2

    writer.create_function("overtaken", 0, overtaken)
    if has_had_temporary:
        with pytest.raises(sqlite3.OperationalError, match="database is locked"):
            writer.execute("insert into t values (overtaken())")
        assert column(con) == [1]
    else:
        writer.execute("insert into t values (overtaken())")
        assert column(con) == [1, 2]
