"""`quoit copy` from a Redis that is busy or full."""

import contextlib

import pytest
import redis

from quoit.copying import reading
from quoit.copying.replication import Replication
from quoit.copying.store import Store
from tests.real.nodes import sure, until
from tests.real.test_copy import (  # noqa: F401  (fixtures)
    ALL_TYPES,
    FAR_S,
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


@pytest.fixture
def full(old, monkeypatch):
    """A source that refuses to queue any command, as a full Redis 7.0 does. Valkey queues reads."""
    send, execute = Store._send, redis.client.Pipeline.execute

    def refusing(store, pipeline, commands):
        replies, is_queuing = send(store, pipeline, commands), False
        for at, (name, *_) in enumerate(commands if store.name == old.url else ()):
            if is_queuing and name != "EXEC":
                replies[at] = redis.OutOfMemoryError("command not allowed")
            is_queuing = name == "MULTI" or (is_queuing and name != "EXEC")
        return replies

    def aborting(pipeline, **options):
        if pipeline.explicit_transaction and len(pipeline):
            raise redis.OutOfMemoryError("command not allowed")
        return execute(pipeline, **options)

    monkeypatch.setattr(Store, "_send", refusing)
    monkeypatch.setattr(redis.client.Pipeline, "execute", aborting)
    return old


def test_a_redis_that_has_run_out_of_memory_is_copied(full, new):
    full.play(ALL_TYPES)
    add_large_values(full, 300, 70_000)
    assert copy(full.url, new.url) == 0
    assert snapshot(new) == snapshot(full)


def test_a_full_redis_gives_no_reads_that_lack_room_or_that_a_write_has_come_between(full):
    full.all([("SET", "large", "x" * 100), ("SET", "changed", 1), ("SET", "small", 1)])
    reads = {key: [("GET", key)] for key in (b"large", b"changed", b"small")}
    reads[b"changed"].append(("INCR", "changed"))
    with contextlib.closing(Store(full.url, "source")) as source:
        assert source.read(0, reads, 50) == {b"large": None, b"changed": None, b"small": [b"1"]}


def test_a_full_redis_is_not_held_up_by_one_read_of_a_large_key(full):
    full.all([("SADD", "large", *range(3000)), ("PEXPIREAT", "large", FAR_S * 1000)])
    full.play("CONFIG RESETSTAT")
    with contextlib.closing(Store(full.url, "source")) as source:
        source.greet()
        value = reading.read_large(source, 0, b"large")
        assert (len(value.data), value.expires_ms) == (3000, FAR_S * 1000)
        assert "cmdstat_smembers" not in source.info("commandstats")


@pytest.mark.parametrize("kind", ["old", "new"])
def test_pieces_of_a_key_that_has_changed_meanwhile_are_discarded(kind, request, monkeypatch):
    side, read_pieces = request.getfixturevalue(kind), reading._read_pieces

    def overtaken(*args):
        pieces = read_pieces(*args)
        side.play("SET key after")
        return pieces

    side.play("SET key before")
    monkeypatch.setattr(reading, "_read_pieces", overtaken)
    with contextlib.closing(Store(side.url, "source")) as source:
        source.greet()
        assert reading.read_large(source, 0, b"key").data == b"after"
