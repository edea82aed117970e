"""A new cluster takes other writes a moment before it has reached the level for SQL."""

import sqlite3

import pytest

from quoit.client import store
from quoit.client.sql import patience
from quoit.client.sql.transfer import upload
from quoit.data.commands.sql import SQL_LEVEL
from tests.sql.conftest import column


@pytest.fixture
def context(url):
    (replica,) = store.store_named(url.removeprefix("memory:")).node.replicas.values()
    return replica.runner.context


@pytest.fixture
def rising(context, monkeypatch):
    """The level rises while a client pauses."""
    monkeypatch.setattr(patience, "_PATIENCE_S", 120)
    monkeypatch.setattr(patience, "sleep", lambda _: setattr(context, "level", SQL_LEVEL))


@pytest.mark.slow
@pytest.mark.usefixtures("rising")
def test_each_write_waits_for_the_level(context, db, con):
    context.level = SQL_LEVEL - 1
    con.execute("insert into t values (1)")
    con.redis.rpush("{shop}tasks", 1)
    context.level = SQL_LEVEL - 1
    con.commit()
    context.level = SQL_LEVEL - 1
    assert upload(db, "other", 0, [b"x"])
    assert upload(db, "third", 0, [b"x"], lambda _: setattr(context, "level", SQL_LEVEL - 1))
    assert (column(con), db.llen("{shop}tasks")) == ([1], 1)


def test_no_write_waits_for_an_upgrade(context, con, monkeypatch):
    monkeypatch.setattr(patience, "_PATIENCE_S", 0.05)
    context.level = SQL_LEVEL - 1
    with pytest.raises(sqlite3.OperationalError, match="finish the upgrade"):
        con.execute("insert into t values (1)")
