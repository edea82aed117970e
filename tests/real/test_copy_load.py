"""`quoit copy` from a Redis that is busy or full."""

import contextlib

import pytest
import redis

from quoit.copying.replication import Replication
from quoit.copying.store import Store
from tests.real.nodes import sure, until
from tests.real.test_copy import (  # noqa: F401  (fixtures)
    ALL_TYPES,
    add_large_values,
    copy,
    new,
    old,
    servers,
    snapshot,
    state,
    unusual,
)

# ruff: noqa: F811  (Tests name the fixtures that are imported.)

pytestmark = pytest.mark.slow


def test_a_replica_is_not_asked_a_question_for_each_write(old, unusual):
    port, count = old.url.rpartition(":")[2], 2000
    unusual.play(f"CONFIG SET repl-diskless-sync-delay 0 | REPLICAOF 127.0.0.1 {port}")

    def arrives(key):
        return sure(lambda: unusual.client(3).get(key), (redis.RedisError,))

    # After the second write, the master has no reason to send SELECT again.
    for key in ("first", "second"):
        old.client(3).set(key, 1)
        until(lambda key=key: arrives(key), "it arrives")
    with (
        contextlib.closing(Store(unusual.url, "source")) as source,
        contextlib.closing(Replication(source, lambda db, key: True)) as stream,
    ):
        stream.open()
        unusual.play("CONFIG RESETSTAT")
        old.client(3).eval(f"for n = 1, {count} do redis.call('SET', n, 1) end", 0)
        until(lambda: arrives(count), "they arrive")
        stream.catch_up()
        assert len(stream.take()[3]) == count
        calls = source.info("commandstats")["cmdstat_info"].partition(",")[0]
    assert int(calls.removeprefix("calls=")) < count / 10
