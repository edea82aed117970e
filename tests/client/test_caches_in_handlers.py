"""A signal handler uses a client with a cache in the middle of one of its reads."""

import itertools
import signal
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import redis

import quoit
from quoit.client.careful import Careful
from quoit.client.testing import MemoryStore
from tests.client.interruptions import interrupted
from tests.known_limits import beyond
from tests.real.nodes import until

cache = pytest.importorskip("redis.cache", reason="this redis-py has no cache")
pytestmark = pytest.mark.skipif(redis.VERSION < (8, 2), reason="older caches have no index")

_SINGLE = "the handler has only the connection whose news the interrupted read is receiving"


def _read(db: Any) -> None:
    db.get("k")


def _write(db: Any) -> None:
    db.set("k", "of the handler")
    db.get("other")


def _write_in_pipeline(db: Any) -> None:
    db.pipeline().set("k", "of the handler").execute()
    db.strlen("k")


@pytest.mark.parametrize("use", [_read, _write, _write_in_pipeline])
def test_the_cache_keeps_no_old_value_after_a_command_of_a_handler(
    quoit_memory: MemoryStore, use: Callable[[Any], None]
) -> None:
    def interrupt() -> None:
        nonlocal is_reached
        is_reached = True
        signal.raise_signal(signal.SIGUSR1)

    other = quoit_memory.client()
    other.set("other", "value")
    usual = signal.signal(signal.SIGUSR1, lambda *_: use(db))
    try:
        with quoit_memory.client(protocol=3, cache_config=cache.CacheConfig()) as db:
            for place in itertools.count(1):
                db.get("other")
                db.get("k")
                other.set("k", place)
                is_reached = False
                with interrupted(place, interrupt):
                    assert db.get("k") in (b"%d" % place, b"of the handler")
                assert db.get("k") == other.get("k")
                other.set("k", "new")
                assert (db.get("k"), db.strlen("k")) == (b"new", 3)
                if not is_reached:
                    break
    finally:
        signal.signal(signal.SIGUSR1, usual)


@pytest.mark.real
@pytest.mark.parametrize("is_single", [False, beyond(_SINGLE, True)])
def test_nobody_else_gets_the_reply_of_a_handler_that_interrupts_the_news(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_single: bool
) -> None:
    """Before the cache answers, it reads the news of the connection that has read the value."""
    read = Careful.read_response
    replies = []

    def read_when_answered(connection: Any, *args: Any, **options: Any) -> Any:
        if connection._unread > 0:
            until(connection.has_input)
        return read(connection, *args, **options)

    def interrupt(frame: Any, event: str, function: Any) -> None:
        if event == "c_return" and function.__name__ == "recv_into":
            sys.setprofile(None)
            monkeypatch.setattr(Careful, "read_response", read_when_answered)
            replies.append(reader.echo(word))

    word = b"h" * 26  # Its reply is as long as the news.
    url = f"file:{tmp_path}/data?idle_s=1"
    with quoit.connect(url, protocol=3, cache_config=cache.CacheConfig()) as db, db.client() as one:
        reader = db.client() if is_single else db
        one.set("k", "old")
        # The node tells its first client to empty the cache.
        (entry,) = until(lambda: reader.get("k") and list(db.get_cache().collection.values()))
        one.set("k", "value")
        until(entry.connection_ref.can_read)
        sys.setprofile(interrupt)
        try:
            assert one.get("k") == b"value"
        finally:
            sys.setprofile(None)
        assert replies == [word]
        with db.client() as first, db.client() as second:
            for client in (first, second, reader):
                assert client.echo("own") == b"own"


def test_a_single_client_keeps_no_value_that_a_handler_has_just_replaced(
    quoit_memory: MemoryStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    def write_first(entries: Any, entry: Any) -> Any:
        if entry.status is cache.CacheEntryStatus.VALID:
            monkeypatch.undo()
            _write(db)
        return keep(entries, entry)

    keep = cache.DefaultCache.set
    options = {"protocol": 3, "cache_config": cache.CacheConfig(), "single_connection_client": True}
    with quoit_memory.client(**options) as db:
        db.set("k", "old")
        monkeypatch.setattr(cache.DefaultCache, "set", write_first)
        assert db.get("k") == b"old"
        assert db.get("k") == b"of the handler"


@pytest.mark.parametrize(
    "is_foreign", [False, beyond("only redis-py's own class gets a new map", True)]
)
def test_a_passed_cache_follows_a_key_that_a_handler_has_written_during_a_read(
    quoit_memory: MemoryStore, monkeypatch: pytest.MonkeyPatch, is_foreign: bool
) -> None:
    def write_first(entries: Any, entry: Any) -> Any:
        if entry.status is cache.CacheEntryStatus.VALID:
            monkeypatch.undo()
            _write(db)
        return keep(entries, entry)

    keep, other = cache.DefaultCache.set, quoit_memory.client()
    kind = type("Foreign", (cache.DefaultCache,), {}) if is_foreign else cache.DefaultCache
    with quoit_memory.client(protocol=3, cache=kind(cache.CacheConfig())) as db:
        other.mset({"k": "old", "other": "value"})
        db.get("other")
        monkeypatch.setattr(cache.DefaultCache, "set", write_first)
        db.get("k")
        other.set("k", "new")
        assert db.get("k") == b"new"


@pytest.mark.slow
@pytest.mark.parametrize("is_cached", [False, True])
def test_a_read_raises_only_errors_of_redis_if_a_handler_closes_and_uses_its_single_client(
    quoit_memory: MemoryStore, is_cached: bool
) -> None:
    def close_and_read(*_: object) -> None:
        handled.append(place)
        db.close()
        replies.append(db.get("other"))

    other, handled, replies = quoit_memory.client(), [], []
    other.set("other", "value")
    options = {"protocol": 3, "single_connection_client": True}
    usual = signal.signal(signal.SIGUSR1, close_and_read)
    try:
        for place in itertools.count(1):
            other.set("k", "old")
            with quoit_memory.client(**options, cache_config=cache.CacheConfig()) as db:
                db.get("k" if is_cached else "other")
                with (
                    suppress(redis.ConnectionError),
                    interrupted(place, lambda: signal.raise_signal(signal.SIGUSR1)),
                ):
                    assert db.get("k") == b"old"
                other.set("k", "new")
                assert db.get("k") == b"new"
            if place not in handled:
                break
    finally:
        signal.signal(signal.SIGUSR1, usual)
    assert handled and replies == [b"value"] * len(handled)
