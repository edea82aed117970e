"""A client with a cache is closed in the middle of a read."""

from contextlib import suppress
from typing import Any

import pytest
import redis

from quoit.client.memory import MemoryConnection
from quoit.client.testing import MemoryStore
from tests.known_limits import beyond

cache = pytest.importorskip("redis.cache", reason="this redis-py has no cache")
pytestmark = pytest.mark.skipif(redis.VERSION < (8, 2), reason="older caches log in at other times")

_LOGIN = "the login sends the cache's read, and takes its value for the reply to HELLO"


@pytest.mark.parametrize("name", ["GET", beyond(_LOGIN, "HELLO", raises=AttributeError)])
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
