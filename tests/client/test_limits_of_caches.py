"""The limits of a client's cache that docs/how-to/connect-redis-clients.md states."""

from contextlib import closing
from typing import Any

import pytest
import redis

import quoit
from quoit.client.testing import MemoryStore
from tests.client.fake import FakeNode
from tests.known_limits import beyond

cache = pytest.importorskip("redis.cache", reason="this redis-py has no cache")
pytestmark = pytest.mark.skipif(redis.VERSION < (8,), reason="older caches have further limits")

_UNTRACKED = "the client does not notice that the store no longer tracks its reads"


def _cached(store: Any, **options: Any) -> Any:
    return store.client(protocol=3, cache_config=cache.CacheConfig(), **options)


@pytest.mark.parametrize(
    "command",
    [
        "PING",
        beyond(_UNTRACKED, "RESET"),
        beyond(_UNTRACKED, "HELLO 2"),
        beyond(_UNTRACKED, "CLIENT TRACKING OFF"),
    ],
)
def test_a_cache_hears_of_changes_after_a_command_about_its_connection(
    quoit_memory: MemoryStore, command: str
) -> None:
    writer, db = quoit_memory.client(), _cached(quoit_memory)
    writer.set("k", "old")
    db.get("k")
    db.execute_command(*command.split())
    writer.set("k", "new")
    assert db.get("k") == b"new"


@pytest.mark.parametrize(
    "errors",
    ["replace", beyond("the news names the key", "strict", raises=UnicodeError)],
)
def test_a_write_returns_although_a_cached_key_is_not_utf_8(
    quoit_memory: MemoryStore, errors: str
) -> None:
    writer = quoit_memory.client()
    db = _cached(quoit_memory, decode_responses=True, encoding_errors=errors)
    db.get(b"\xff")
    try:
        assert db.pipeline(transaction=False).set(b"\xff", "v").incr("n").execute() == [True, 1]
        assert db.ping()
    finally:
        if writer.get("n") != b"1":
            pytest.fail("the write was not applied")


def test_a_new_subscriber_empties_the_cache(quoit_memory: MemoryStore) -> None:
    db = _cached(quoit_memory)
    db.set("k", "v")
    db.get("k")
    assert db.get_cache().size == 1
    with db.pubsub() as subscriber:
        subscriber.subscribe("news")
        assert db.get_cache().size == 0


@pytest.mark.parametrize(
    "is_shared",
    [False, beyond("the news comes on the connection that has read the key", True)],
)
def test_a_client_reads_its_own_write(is_shared: bool) -> None:
    """The connection that writes gets its news before the reply. That of another one is still on its way."""
    news = b"" if is_shared else b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n"
    greeting = b"%3\r\n+proto\r\n:3\r\n+server\r\n+redis\r\n+version\r\n+8.0.0\r\n"
    answers = (b"$3\r\nold\r\n", news + b"+OK\r\n", b"$3\r\nnew\r\n")
    with (
        closing(FakeNode(*answers, greeting=greeting)) as node,
        quoit.connect(
            f"redis://{node.address}", protocol=3, cache_config=cache.CacheConfig()
        ) as db,
    ):
        writer = db.client() if is_shared else db
        db.get("k")
        writer.set("k", "new")
        assert db.get("k") == b"new"


def test_in_memory_a_client_hears_of_its_scripts_change_before_the_reply(
    quoit_memory: MemoryStore,
) -> None:
    heard = []
    db = quoit_memory.client(protocol=3, single_connection_client=True)
    db.client_tracking_on()
    db.connection._parser.set_invalidation_push_handler(heard.append)
    db.get("k")
    db.eval("return redis.call('incr', KEYS[1])", 1, "k")
    assert [b"invalidate", [b"k"]] in heard
