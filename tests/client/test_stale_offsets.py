"""A consumer begins directly after a client of another node has moved its offset."""

from typing import Any

import pytest

import quoit


def consume(db: Any) -> list[tuple[bytes, bool]]:
    return [(one.key, one.commit()) for one in quoit.changes(db, "o:*", name="sum", block=False)]


def clients(cluster: Any, **options: Any) -> tuple[Any, Any]:
    """A client of a follower that has read the offset behind `o:1`, and one of the leader."""
    cluster.run(3)
    leader = cluster.leader("o:1")
    db, other = cluster.client(leader % 3 + 1, **options), cluster.client(leader)
    other.set("o:1", 1)
    assert consume(db) == [(b"o:1", True)]
    for _ in range(2):
        cluster.run(1)
        assert db.get(b"changes:sum")
    return db, other


def commit_another(db: Any) -> None:
    db.set("o:2", 1)
    assert next(quoit.changes(db, "o:*", name="sum")).commit()


@pytest.fixture
def cached(quoit_cluster: Any) -> tuple[Any, Any]:
    cache = pytest.importorskip("redis.cache", reason="this redis-py has no cache")
    return clients(quoit_cluster, protocol=3, cache_config=cache.CacheConfig())


def test_a_consumer_with_a_cache_gets_no_committed_change(cached: tuple[Any, Any]) -> None:
    db, other = cached
    commit_another(other)
    assert consume(db) == []


def test_a_consumer_with_a_cache_begins_again_without_its_offset(cached: tuple[Any, Any]) -> None:
    db, other = cached
    other.delete("changes:sum")
    assert consume(db) == [(b"o:1", True)]


def test_a_consumer_with_max_age_can_get_a_committed_change(quoit_cluster: Any) -> None:
    """This is a documented limit (docs/how-to/react-to-changes.md), and so is the next one."""
    db, other = clients(quoit_cluster, max_age=5)
    commit_another(other)
    assert consume(db) == [(b"o:2", False)]


def test_a_consumer_with_max_age_can_use_a_deleted_offset(quoit_cluster: Any) -> None:
    db, other = clients(quoit_cluster, max_age=5)
    other.delete("changes:sum")
    assert consume(db) == []
    quoit_cluster.run(5)
    assert consume(db) == [(b"o:1", True)]
