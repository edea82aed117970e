"""`con.redis`: a row and its task are never apart."""

import sqlite3
from concurrent.futures import ThreadPoolExecutor, wait
from typing import Any

import pytest
import redis

from quoit.sql import Connection
from tests.sql.conftest import Connect, column, lose_lock, remote_of

MAILS = "{shop}mails"


def order(con: Connection, number: int) -> None:
    con.execute("insert into t values(?)", (number,))
    con.redis.rpush(MAILS, number)


def mails(db: redis.Redis) -> list[int]:
    return [*map(int, db.lrange(MAILS, 0, -1))]


def test_both_take_effect_at_the_commit_and_neither_after_a_rollback(
    con: Connection, db: redis.Redis
) -> None:
    order(con, 1)
    con.rollback()
    order(con, 2)
    with pytest.raises(sqlite3.IntegrityError):
        con.execute("insert or rollback into t values(2)")
    with con:
        order(con, 3)
        con.redis.hset("{shop}all", mapping={b"\xff\0": 1.5})
        assert mails(db) == []
    assert column(con) == mails(db) == [3]
    assert db.hgetall("{shop}all") == {b"\xff\0": b"1.5"}


@pytest.mark.parametrize("changes_pages", [True, False])
def test_a_refused_commit_runs_no_task(
    con: Connection, db: redis.Redis, process: Connect, changes_pages: bool
) -> None:
    con.redis.rpush(MAILS, 1)
    con.execute("insert into t select 1 where ?", (changes_pages,))
    lose_lock(con)
    process().execute("insert into t values(2)")
    with pytest.raises(sqlite3.OperationalError, match="locked"), con:
        pass
    assert (column(con), mails(db)) == ([2], [])


def test_tasks_commit_without_a_changed_page(
    con: Connection, db: redis.Redis, process: Connect
) -> None:
    with con:
        con.execute("delete from t where x = 7")
        con.redis.rpush(MAILS, 1)
    process(timeout=0).redis.rpush(MAILS, 2)
    assert mails(db) == [1, 2]


def test_a_commit_of_tasks_alone_does_not_refuse_an_overlapping_writer(
    con: Connection, db: redis.Redis, process: Connect
) -> None:
    con.redis.rpush(MAILS, 1)
    lose_lock(con)
    other = process(isolation_level="")
    other.execute("insert into t values(2)")
    other.redis.rpush(MAILS, 2)
    con.commit()
    other.commit()
    assert (column(con), mails(db)) == ([2], [1, 2])


@pytest.mark.parametrize("step", ["task", "row", "commit"])
def test_threads_share_a_connection_while_it_commits(
    con: Connection, db: redis.Redis, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    steps = {
        "task": lambda: con.redis.rpush(MAILS, 2),
        "row": lambda: con.execute("insert into t values(2)"),
        "commit": con.commit,
    }
    commit, futures = remote_of(con).commit, []

    def slow(*arguments: Any) -> Any:
        if not futures:
            futures.append(thread.submit(steps[step]))
            wait(futures, 0.05)
        return commit(*arguments)

    monkeypatch.setattr(remote_of(con), "commit", slow)
    order(con, 1)
    with ThreadPoolExecutor(1) as thread:
        con.commit()
    futures[0].result()
    assert con.in_transaction == (step != "commit")
    con.rollback()
    with con:
        order(con, 3)
    assert column(con) == mails(db) == [1, 3]


@pytest.mark.slow
def test_a_with_block_that_has_committed_does_not_roll_back_the_work_of_another_thread(
    con: Connection, db: redis.Redis, monkeypatch: pytest.MonkeyPatch
) -> None:
    commit, futures = con.commit, []

    def late() -> None:
        commit()
        futures.append(thread.submit(order, con, 2))
        wait(futures, 0.2)

    monkeypatch.setattr(con, "commit", late)
    with ThreadPoolExecutor(1) as thread, con:
        order(con, 1)
    futures[0].result()
    commit()
    assert column(con) == mails(db) == [1, 2]


def test_a_savepoint_takes_its_tasks_back(con: Connection, db: redis.Redis) -> None:
    steps: list[Any] = [
        "savepoint outer_", 1, 'savepoint "a b"', 2, "savepoint x", 3, "rollback transaction to [A B]; -- x",
        4, "rollback to savepoint 'a b'", 5, "savepoint `a b`", 6, "release 'a b'", 7, "savepoint x", 8,
        "savepoint x", 9, "rollback to x", "release outer_",
    ]  # fmt: skip
    for step in steps:
        con.execute(step) if isinstance(step, str) else order(con, step)
    assert column(con) == mails(db) == [1, 5, 6, 7, 8]


def test_tasks_wait_while_a_constraint_refuses_the_commit(con: Connection, db: redis.Redis) -> None:
    con.executescript(
        "pragma foreign_keys = on; create table c(x references t(x) deferrable initially deferred)"
    )
    con.execute("insert into c values(2)")
    order(con, 1)
    with pytest.raises(sqlite3.IntegrityError):
        con.commit()
    assert mails(db) == []
    with con:
        order(con, 2)
    assert column(con) == mails(db) == [1, 2]


def test_what_follows_a_commit_cannot_fail_it_halfway(con: Connection, db: redis.Redis) -> None:
    order(con, 1)
    with pytest.raises(sqlite3.ProgrammingError):
        con.execute("commit; -- with a parameter too many", (1,))
    assert con.in_transaction
    con.execute("commit; /*")
    assert column(con) == mails(db) == [1]


def test_a_command_that_fails_undoes_everything(
    con: Connection, db: redis.Redis, process: Connect
) -> None:
    db.set("{shop}text", "x")
    with pytest.raises(sqlite3.OperationalError, match="WRONGTYPE"), con:
        order(con, 1)
        con.redis.lpush("{shop}text", 1)
    other = process(timeout=0)
    assert column(con) == column(other) == mails(db) == []
    other.execute("insert into t values(2)")
    assert column(con) == [2]


@pytest.mark.parametrize(
    ("words", "problem"),
    [
        (("lpush", "mails", 1), "name it {shop}mails"), (("mset", MAILS, 1, "{other}b", 2), "hash tag"),
        (("del", "shop"), "database itself"), (("get", MAILS), "not a command that writes"),
        (("flushall",), "not a command that writes"), (("eval", "return 1", 0), "not a command that writes"),
        (("lpush", MAILS), "number of arguments"), (("lpush", MAILS, *range(8000)), "several commands"),
        (("",), "no name"),
    ],
)  # fmt: skip
def test_what_cannot_commit_together_is_refused_at_once(
    con: Connection, words: tuple[Any, ...], problem: str
) -> None:
    with pytest.raises(sqlite3.ProgrammingError, match=problem):
        con.redis.execute_command(*words)
    assert not con.in_transaction


@pytest.mark.parametrize("name", ["a}b", "a{}b"])
def test_a_name_that_cannot_be_a_hash_tag_is_not_advised_as_one(url: str, name: str) -> None:
    with pytest.raises(sqlite3.ProgrammingError, match="cannot be a hash tag"):
        Connection(url, name).redis.set("k", 1)


def test_query_only_refuses_only_a_command_that_begins_a_transaction(
    con: Connection, db: redis.Redis
) -> None:
    """A documented limit."""
    con.execute("pragma query_only = 1")
    with pytest.raises(sqlite3.OperationalError, match="readonly"):
        con.redis.rpush(MAILS, 1)
    with con:
        con.execute("begin")
        con.redis.rpush(MAILS, 2)
    assert db.lrange(MAILS, 0, -1) == [b"2"]
