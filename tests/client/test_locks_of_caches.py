"""All connections that use one cache must take the same lock for it."""

import os
import sys
from collections.abc import Iterator
from typing import Any

import pytest
import redis

import quoit
from tests.client.fake import FakeNode
from tests.known_limits import limit
from tests.real.nodes import readable

cache = pytest.importorskip("redis.cache", reason="this redis-py has no cache")
pytestmark = pytest.mark.skipif(redis.VERSION < (8,), reason="threads should not share the cache")

_GREETING = b"%3\r\n+server\r\n+redis\r\n+version\r\n+7.4.0\r\n+proto\r\n:3\r\n"


@pytest.fixture
def node() -> Iterator[FakeNode]:
    made = FakeNode(greeting=_GREETING)
    made.once = b":1\r\n"
    yield made
    made.close()


def _connect(node: FakeNode, **options: Any) -> Any:
    return quoit.connect(f"redis://{node.address}", protocol=3, **options)


def _reads_news_alone(node: FakeNode, single: Any, db: Any) -> bool:
    """Whether the threads of `db` have to wait while `single` receives news. Otherwise they would look for
    news on the same connection, and one message could overwrite another in its buffer."""
    assert single.get("a") == b"OK"
    sock = single.connection._conn._sock
    node.open[-1].sendall(b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\na\r\n")
    assert readable(sock)
    held = []

    def note(frame: Any, event: str, function: Any) -> None:
        if event == "c_return" and function.__name__ == "recv_into":
            held.append(db.connection_pool._lock._is_owned())

    sys.setprofile(note)
    try:
        single.ping()
    finally:
        sys.setprofile(None)
    return held[0]


def _pretend_fork(monkeypatch: pytest.MonkeyPatch) -> None:
    child = os.getpid() + 1
    monkeypatch.setattr(os, "getpid", lambda: child)


@pytest.mark.parametrize("forks", [0, 1, 2])
def test_the_threads_of_a_child_take_turns_on_the_news_of_an_inherited_connection(
    node: FakeNode, monkeypatch: pytest.MonkeyPatch, forks: int
) -> None:
    db = _connect(node, cache_config=cache.CacheConfig())
    single = db.client()
    for _ in range(forks):
        _pretend_fork(monkeypatch)
        assert db.set("other", 1)
    assert _reads_news_alone(node, single, db)


@limit("each pool takes its own lock for a cache that the program has given to several")
def test_the_threads_of_two_clients_with_one_cache_take_turns_on_its_news(node: FakeNode) -> None:
    shared = cache.DefaultCache(cache.CacheConfig())
    single, db = _connect(node, cache=shared).client(), _connect(node, cache=shared)
    assert _reads_news_alone(node, single, db)
