"""A signal handler uses a client with a cache in the middle of one of its reads."""

import itertools
import signal
from collections.abc import Callable
from typing import Any

import pytest
import redis

from quoit.client.testing import MemoryStore
from tests.client.interruptions import interrupted

cache = pytest.importorskip("redis.cache", reason="this redis-py has no cache")
pytestmark = pytest.mark.skipif(redis.VERSION < (8, 2), reason="older caches have no index")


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
