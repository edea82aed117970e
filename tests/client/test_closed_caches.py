"""A client with a cache is closed in the middle of a read."""

import itertools
import sys
from contextlib import suppress
from typing import Any

import pytest
import redis

from quoit.client.memory import MemoryConnection
from quoit.client.testing import MemoryStore
from tests.client.interruptions import interrupted

cache = pytest.importorskip("redis.cache", reason="this redis-py has no cache")
pytestmark = pytest.mark.skipif(redis.VERSION < (8, 2), reason="older caches log in at other times")


@pytest.mark.parametrize("name", ["GET", "HELLO"])
def test_a_read_in_memory_gets_its_value_or_a_connection_error(
    quoit_memory: MemoryStore, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    send = MemoryConnection.send_command
    is_closed = False

    def send_and_close(connection: MemoryConnection, *words: Any, **options: Any) -> None:
        nonlocal is_closed
        send(connection, *words, **options)
        if words[0] == name and not is_closed:
            is_closed = True
            db.connection_pool.disconnect()

    with (
        quoit_memory.client(protocol=3, cache_config=cache.CacheConfig()) as db,
        db.client() as one,
    ):
        one.set("k", "value")
        db.connection_pool.disconnect()
        monkeypatch.setattr(MemoryConnection, "send_command", send_and_close)
        with suppress(redis.ConnectionError):
            assert one.get("k") == b"value"
        assert is_closed


def test_a_handler_may_close_the_pool_while_a_read_fills_the_cache(
    quoit_memory: MemoryStore,
) -> None:
    def close() -> None:
        nonlocal is_reached
        is_reached = True
        db.connection_pool.disconnect()

    config = cache.CacheConfig(max_size=1)
    with quoit_memory.client(protocol=3, cache_config=config) as db:
        db.set("other", "value")
        for place in itertools.count(1, 2):
            db.set("k", place)
            db.get("other")
            is_reached = False
            with suppress(redis.ConnectionError), interrupted(place, close):
                assert db.get("k") == b"%d" % place
            db.set("k", "new")
            assert db.get("k") == b"new"
            if not is_reached:
                break


def test_a_handler_may_close_the_pool_while_the_cache_answers_a_read(
    quoit_memory: MemoryStore,
) -> None:
    def close() -> None:
        nonlocal is_reached
        is_reached = True
        db.connection_pool.disconnect()

    with quoit_memory.client(protocol=3, cache_config=cache.CacheConfig()) as db:
        db.set("k", "value")
        for place in itertools.count(1):
            assert db.get("k") == b"value"
            is_reached = False
            with suppress(redis.ConnectionError), interrupted(place, close):
                assert db.get("k") == b"value"
            if not is_reached:
                break


def test_a_handler_does_not_clear_the_entries_among_which_a_read_searches(
    quoit_memory: MemoryStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Python's OrderedDict can crash if it is cleared while it looks for a key."""
    compare = cache.CacheKey.__eq__
    sizes = []

    def close_and_compare(key: Any, other: Any) -> Any:
        if sys._getframe(1).f_code.co_name != "touch":
            return compare(key, other)
        db.connection_pool.disconnect()
        sizes.append(len(entries))
        # An exception ends the search before it can use a freed entry.
        raise KeyboardInterrupt

    with quoit_memory.client(protocol=3, cache_config=cache.CacheConfig()) as db:
        db.set("k", "value")
        db.get("k")
        entries = db.get_cache().collection
        monkeypatch.setattr(cache.CacheKey, "__eq__", close_and_compare)
        with pytest.raises(KeyboardInterrupt):
            db.get("k")
        assert sizes == [1]
