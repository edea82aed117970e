"""Python 3.14 enters a `with` through an ordinary call, after which a signal handler can raise."""

import sys
from contextlib import suppress

import pytest
import redis

from quoit.client.versions import locking_entries
from tests.client.test_held_locks import TimeLimit, connect, is_free

pytestmark = [
    pytest.mark.skipif(sys.version_info < (3, 14), reason="no handler runs at that place"),
    pytest.mark.skipif(redis.VERSION < (8, 2), reason="older releases have other locks"),
    pytest.mark.xfail(strict=True, raises=AssertionError, reason="redis-py uses plain locks"),
]


def is_free_after_a_time_limit(lock, work):
    def profile(frame, event, function):
        if event == "c_return" and function == lock.__enter__:
            raise TimeLimit

    before = sys.getprofile()
    sys.setprofile(profile)
    try:
        with suppress(TimeLimit):
            work()
    finally:
        sys.setprofile(before)
    return is_free(lock)


def test_a_time_limit_does_not_leave_a_subscriber_locked():
    subscriber = connect().pubsub()
    assert is_free_after_a_time_limit(subscriber._lock, lambda: subscriber.subscribe("news"))


def test_a_time_limit_does_not_leave_the_programs_own_cache_locked(quoit_cluster):
    cache = redis.cache.DefaultCache(redis.cache.CacheConfig())
    db = quoit_cluster.client(protocol=3, cache=cache)
    db.get("k")
    assert is_free_after_a_time_limit(locking_entries(cache)._lock, cache.flush)
