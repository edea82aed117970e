"""The limits of `maint_notifications_config` that docs/how-to/connect-redis-clients.md states."""

import pytest
import redis

notifications = pytest.importorskip("redis.maint_notifications", reason="this redis-py has none")


def _client(store, enabled):
    config = notifications.MaintNotificationsConfig(enabled=enabled)
    return store.client(protocol=3, max_connections=1, maint_notifications_config=config)


def test_a_pool_with_notifications_goes_on_counting_a_lost_connection(quoit_cluster):
    db = _client(quoit_cluster, "auto")
    db.connection_pool.get_connection()
    with pytest.raises(redis.ConnectionError, match="Too many connections"):
        db.ping()


def test_a_store_in_memory_accepts_notifications_only_from_redis_py_8_0_1_on(quoit_memory):
    if redis.VERSION >= (8, 0, 1):
        assert _client(quoit_memory, "auto").ping()
    else:
        with pytest.raises(ValueError, match="Cannot enable maintenance notifications"):
            _client(quoit_memory, "auto").ping()


def test_disabled_notifications_do_no_harm(quoit_memory):
    db = _client(quoit_memory, False)
    db.connection_pool.get_connection()
    assert db.ping()
