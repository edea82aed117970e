"""A time limit may come at any point. It may raise one of sqlite3's own errors, which must not count as that
of the statement."""

import itertools
import signal
import sqlite3
import sys
from collections.abc import Callable, Iterator
from typing import Any

import pytest
import redis

import quoit.sql
from quoit.client.sql.session import Session
from tests.sql.conftest import Connect, column

Expire = Callable[[quoit.sql.Connection, str], None]


@pytest.fixture
def expire(monkeypatch: pytest.MonkeyPatch) -> Iterator[Expire]:
    """Runs a statement whose time is over just when SQLite has completed it."""
    run = Session._run

    def handler(*_: object) -> None:
        raise sqlite3.OperationalError("time limit")

    def late(*arguments: Any) -> None:
        run(*arguments)
        signal.raise_signal(signal.SIGUSR1)

    def execute(con: quoit.sql.Connection, sql: str) -> None:
        with monkeypatch.context() as patch:
            patch.setattr(Session, "_run", late)
            with pytest.raises(sqlite3.OperationalError, match="time limit"):
                con.execute(sql)

    before = signal.signal(signal.SIGUSR1, handler)
    yield execute
    signal.signal(signal.SIGUSR1, before)


@pytest.mark.parametrize(
    "sql",
    ["commit", "release a", "rollback to a", "delete from t", "with c as (select 1) delete from t"],
)
def test_a_time_limit_does_not_separate_a_row_from_its_task(
    con: quoit.sql.Connection, db: redis.Redis, process: Connect, expire: Expire, sql: str
) -> None:
    con.execute("savepoint a")
    con.execute("insert into t values (1)")
    con.redis.rpush("{shop}mails", 1)
    expire(con, sql)
    with pytest.raises(sqlite3.OperationalError, match="nothing of it was applied"):
        con.commit()
    con.rollback()
    assert (column(process()), db.llen("{shop}mails")) == ([], 0)


@pytest.mark.parametrize(
    "sql", ["select x from t", "with c as (select x from t) select * from c", "values (1)"]
)
def test_a_transaction_outlasts_such_an_error_in_a_select(
    con: quoit.sql.Connection, process: Connect, expire: Expire, sql: str
) -> None:
    with con:
        con.execute("insert into t values (1)")
        expire(con, sql)
    assert column(process()) == [1]


def test_a_time_limit_in_a_write_does_not_hold_up_other_writers(
    con: quoit.sql.Connection, process: Connect, expire: Expire
) -> None:
    con.isolation_level = None
    expire(con, "insert into t values (1)")
    process(timeout=0).execute("insert into t values (2)")
    assert column(con) == [2]


@pytest.mark.slow
def test_an_interrupted_task_outside_a_transaction_leaves_none_open(
    con: quoit.sql.Connection,
) -> None:
    """The program has begun none, so it would never commit the statements that follow."""
    con.isolation_level = None
    left = 0

    def interrupt(frame: Any, event: str, argument: object) -> None:
        nonlocal left
        is_driver = frame.f_code.co_filename.endswith(("sql/connection.py", "sql/session.py"))
        if is_driver and event in ("call", "c_return", "return"):
            left -= 1
            if left == 0:
                raise KeyboardInterrupt

    for number in itertools.count(1):
        left = number
        try:
            sys.setprofile(interrupt)
            con.redis.rpush("{shop}mails", number)
            break
        except KeyboardInterrupt:
            assert not con.in_transaction, number
        finally:
            sys.setprofile(None)
    assert left > 0 and number > 100
