"""One thread closes a connection that others use."""

import sqlite3

import pytest

import quoit.sql
from tests.known_limits import beyond
from tests.sql.conftest import column


def close_before_the_next_turn(con, monkeypatch):
    """Act like another thread whose `close` gets its turn first."""
    session = con._open()

    def turn():
        monkeypatch.undo()
        con.close()
        return session.turn()

    monkeypatch.setattr(session, "turn", turn)


@pytest.mark.parametrize(
    "use",
    [
        lambda con: con.execute("select 1"),
        lambda con: con.commit(),
        lambda con: con.total_changes,
        lambda con: con.redis.incr("{shop}n"),
    ],
    ids=["execute", "commit", "total_changes", "redis"],
)
def test_a_call_that_has_waited_for_close_raises_the_error_of_sqlite3(
    con, process, monkeypatch, use
):
    con.execute("insert into t values (1)")
    close_before_the_next_turn(con, monkeypatch)
    with pytest.raises(sqlite3.ProgrammingError, match="closed database"):
        use(con)
    assert column(process()) == []


def test_two_threads_may_close_a_connection_at_once(con, monkeypatch):
    close_before_the_next_turn(con, monkeypatch)
    con.close()


def test_an_interruption_may_come_just_after_sqlite_was_closed(con):
    con._open().close()
    con.interrupt()


@pytest.mark.parametrize(
    "given", ["client", beyond("the driver keeps the client that it has made", "address")]
)
def test_a_program_that_has_closed_everything_is_no_client_of_the_store(url, db, given) -> None:
    """Otherwise the server of a directory stays, and later connections skip the look at its path."""
    with quoit.connect(url) as client:
        con = quoit.sql.connect(client if given == "client" else url, "shop")
        con.execute("create table t(x)")
        con.close()
    assert len(db.client_list()) == 1
