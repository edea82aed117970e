"""A new database is deleted and created again while a request is on its way. Both databases follow version 0,
and SQLite's counters are the same in them."""

from typing import Any

import pytest
import redis

import quoit.sql
from tests.sql.conftest import Connect, column, remote_of


def create(connection: quoit.sql.Connection, row: str) -> None:
    connection.executescript(f"begin; create table t(x); insert into t values ('{row}'); commit")


def test_a_late_reply_to_the_first_commit_revives_no_rows(
    db: redis.Redis, process: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    writer, reader = (quoit.sql.connect(db, "shop", isolation_level=None) for _ in range(2))
    remote = remote_of(writer)

    def commit(*args: Any) -> Any:
        monkeypatch.undo()
        version = remote.commit(*args)
        db.delete("shop")
        create(process(), "kept")
        assert column(reader) == ["kept"]
        return version

    monkeypatch.setattr(remote, "commit", commit)
    create(writer, "deleted")
    writer.execute("insert into t values ('later')")
    assert column(process()) == ["kept", "later"]


def test_a_late_first_pull_revives_no_rows(
    db: redis.Redis, process: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    writer, reader = (quoit.sql.connect(db, "shop", isolation_level=None) for _ in range(2))
    remote = remote_of(reader)
    create(process(), "deleted")

    def pull(since: int) -> Any:
        monkeypatch.undo()
        assert column(writer) == ["deleted"]
        db.delete("shop")
        create(process(), "kept")
        return remote.pull(since)

    monkeypatch.setattr(remote, "pull", pull)
    assert column(reader) == ["kept"]
    writer.execute("insert into t values ('later')")
    assert column(process()) == ["kept", "later"]


@pytest.mark.parametrize("sql", ["select x from t", "update t set x = 1 where 0"])
def test_a_late_reply_to_another_thread_revives_no_table_of_a_deleted_database(
    db: redis.Redis, process: Connect, monkeypatch: pytest.MonkeyPatch, sql: str
) -> None:
    """A reply that says "no database" does not move a cache at version 0, so it overtakes nothing."""
    con = quoit.sql.connect(db, "shop", isolation_level=None)
    remote, cache = remote_of(con), con._open().shared.cache
    create(process(), "deleted")
    late = remote.pull(0)
    db.delete("shop")

    def refresh(*args: Any) -> Any:
        monkeypatch.undo()
        found = cache.refresh(*args)
        with monkeypatch.context() as other_thread:
            other_thread.setattr(remote, "pull", lambda since: late)
            cache.refresh()
        return found

    monkeypatch.setattr(cache, "refresh", refresh)
    with pytest.raises(quoit.sql.OperationalError, match="no such table"):
        con.execute(sql)
