"""A rollback waits for the store to take the writer's lock back, so a time limit can interrupt it."""

from unittest import mock

import pytest
import redis

from quoit.sql import Connection
from tests.sql.conftest import column, remote_of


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
