"""A time limit can come after the pool has handed out a connection, so that nobody releases it."""

import weakref

import pytest
import redis

cache = pytest.importorskip("redis.cache", reason="this redis-py has no cache")


@pytest.fixture(params=["quoit_memory", "quoit_cluster"])
def store(request):
    return request.getfixturevalue(request.param)


@pytest.fixture
def db(store):
    return store.client(protocol=3, cache_config=cache.CacheConfig(), max_connections=1)


def test_a_pool_with_a_cache_does_not_count_lost_connections(db):
    for number in range(1, 4):
        db.connection_pool.get_connection()
        assert db.incr("count") == number


def test_a_pool_with_a_cache_counts_a_connection_that_is_still_in_use(db):
    with db.client() as single:
        with pytest.raises(redis.ConnectionError, match="Too many connections"):
            db.ping()
        assert single.ping()


def test_a_value_that_a_lost_connection_has_read_does_not_stay_in_the_cache(store, db):
    db.set("key", "old")
    for _ in range(3):
        assert db.get("key") == b"old"
    lost = weakref.ref(db.connection_pool.get_connection())
    assert db.get("key") == b"old"
    assert lost() is None
    store.client().set("key", "new")
    if hasattr(store, "run"):
        store.run(1)
    assert db.get("key") == b"new"
