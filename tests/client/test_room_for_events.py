"""Keyspace notifications count toward the limit of a batch (docs/reference/limits.md)."""

import pytest
import redis

import quoit


@pytest.mark.slow
def test_notifications_can_make_a_deletion_too_large():
    keys = [b"%060000d" % number for number in range(320)]
    with quoit.connect("memory:") as db:
        db.mset(dict.fromkeys(keys, 1))
        db.config_set("notify-keyspace-events", "KEA")
        with pytest.raises(redis.ResponseError, match="too much would change at once"):
            db.delete(*keys)
        db.config_set("notify-keyspace-events", "")
        assert db.delete(*keys) == len(keys)
