"""A consumer begins directly after a client of another node has moved its offset."""

import asyncio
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


def test_a_consumer_with_max_age_gets_no_committed_change(quoit_cluster: Any) -> None:
    db, other = clients(quoit_cluster, max_age=5)
    commit_another(other)
    assert consume(db) == []


@pytest.mark.parametrize("is_async", [False, True])
def test_a_consumer_with_max_age_begins_again_without_its_offset(
    quoit_cluster: Any, is_async: bool
) -> None:
    """If it began at the deleted offset, its first commit would skip the earlier changes for good."""

    async def consume_async() -> list[tuple[bytes, bool]]:
        follower = quoit_cluster.leader("o:1") % 3 + 1
        async with quoit_cluster.async_client(follower, max_age=5) as db:
            changes = quoit.changes(db, "o:*", name="sum", block=False)
            return [(one.key, await one.commit()) async for one in changes]

    db, other = clients(quoit_cluster, max_age=5)
    other.set("o:2", 1)
    other.delete("changes:sum")
    found = asyncio.run(consume_async()) if is_async else consume(db)
    assert found == [(b"o:1", True), (b"o:2", True)]


def test_a_consumer_with_max_age_can_begin_while_its_node_is_cut_off(quoit_cluster: Any) -> None:
    db, other = clients(quoit_cluster, max_age=60)
    quoit_cluster.partition(quoit_cluster.leader("o:1") % 3 + 1)
    other.set("o:2", 1)
    other.delete("changes:sum")
    quoit_cluster.after(8, quoit_cluster.heal)
    assert next(quoit.changes(db, "o:*", name="sum")).key == b"o:1"
