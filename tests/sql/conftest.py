"""Connections to the database `shop` in a store of the test's own."""

import itertools
from collections.abc import Callable, Iterator
from typing import Any

import pytest
import redis

import quoit
import quoit.sql
from quoit.client import store
from tests.real.nodes import patience, unused_ports

__all__ = ["patience", "unused_ports"]

Connect = Callable[..., quoit.sql.Connection]
_numbers = itertools.count()


@pytest.fixture
def url() -> Iterator[str]:
    name = f"sql{next(_numbers)}"
    yield f"memory:{name}"
    store.forget(name)


@pytest.fixture
def db(url: str) -> redis.Redis:
    return quoit.connect(url)


@pytest.fixture
def process(url: str) -> Connect:
    """Each connection from this has a cache of its own, as that of another process has."""

    def connect(**options: Any) -> quoit.sql.Connection:
        return quoit.sql.connect(quoit.connect(url), "shop", **{"isolation_level": None, **options})

    return connect


@pytest.fixture
def con(url: str) -> quoit.sql.Connection:
    """A connection with the defaults of sqlite3, and an empty table `t`."""
    connection = quoit.sql.connect(url, "shop", check_same_thread=False)
    connection.execute("create table t(x integer unique)")
    return connection


def column(connection: Any, sql: str = "select x from t order by x") -> list[Any]:
    return [row[0] for row in connection.execute(sql)]


def remote_of(connection: quoit.sql.Connection) -> Any:
    return connection._open().shared.remote


def lose_lock(connection: quoit.sql.Connection) -> None:
    """What a new leader, or a pause of five seconds, does to a writer."""
    remote_of(connection).end()
