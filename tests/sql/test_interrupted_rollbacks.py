"""A rollback waits for the store to take the writer's lock back, so a time limit can interrupt it."""

from unittest import mock

import pytest
import redis

from quoit.sql import Connection
from tests.sql.conftest import column, remote_of
from tests.sql.test_frameworks import _DJANGO_INTERRUPT, _DJANGO_IS_LIKE_NEW, _run


def test_a_rollback_ends_the_transaction_even_if_its_wait_is_interrupted(
    con: Connection, db: redis.Redis
) -> None:
    interrupted = mock.patch.object(remote_of(con), "end", side_effect=KeyboardInterrupt)
    with interrupted, pytest.raises(KeyboardInterrupt), con:
        con.execute("insert into t values (1)")
        con.redis.rpush("{shop}mails", 1)
        raise ValueError
    with con:
        con.execute("insert into t values (2)")
    assert column(con) == [2]
    assert not db.exists("{shop}mails")


_SETUP = """
import redis
from unittest import mock

interrupted = mock.patch("quoit.client.sql.remote.Remote.end", side_effect=KeyboardInterrupt)
"""

_HOOKS = """
for error in ValueError, redis.ConnectionError, quoit.OutcomeUnknown:
    outage = mock.patch("quoit.client.sql.remote.Remote.commit", side_effect=error)
    with outage, interrupted, pytest.raises(KeyboardInterrupt), transaction.atomic():
        cursor.execute("insert into t values(1)")
        transaction.on_commit(lambda: hooks.append(1))
        if error is ValueError:
            raise error
    with transaction.atomic():
        pass
    assert not hooks, error
"""

_FOREIGN_KEYS = """
with interrupted, pytest.raises(KeyboardInterrupt), connection.schema_editor() as editor:
    editor.deferred_sql.append("select interrupt()")
assert connection.connection.execute("pragma foreign_keys").fetchall() == [(1,)]

transaction.set_autocommit(False)
with pytest.raises(OperationalError), connection.schema_editor() as editor:
    editor.execute("insert into t values(1)")
    editor.execute("select interrupt()")
with interrupted, pytest.raises(KeyboardInterrupt):
    transaction.rollback()
assert connection.connection.execute("pragma foreign_keys").fetchall() == [(1,)]
"""


@pytest.mark.slow
def test_django_drops_the_hooks_of_a_block_whose_rollback_is_interrupted() -> None:
    _run(_DJANGO_INTERRUPT + _SETUP + _HOOKS + _DJANGO_IS_LIKE_NEW)


@pytest.mark.slow
def test_foreign_keys_are_on_after_an_interrupted_rollback_of_a_migration() -> None:
    _run(_DJANGO_INTERRUPT + _SETUP + _FOREIGN_KEYS)
