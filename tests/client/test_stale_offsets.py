"""A consumer begins directly after a client of another node has moved its offset."""

import asyncio
from typing import Any
from unittest.mock import Mock

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import quoit
from quoit.client import simulated
from quoit.gateways.resp import gate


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


@pytest.mark.slow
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


@pytest.mark.slow
def test_a_consumer_with_max_age_can_begin_while_its_node_is_cut_off(quoit_cluster: Any) -> None:
    db, other = clients(quoit_cluster, max_age=60)
    quoit_cluster.partition(quoit_cluster.leader("o:1") % 3 + 1)
    other.set("o:2", 1)
    other.delete("changes:sum")
    quoit_cluster.after(8, quoit_cluster.heal)
    assert next(quoit.changes(db, "o:*", name="sum")).key == b"o:1"


def consume_with(cluster: Any, node: int, pattern: bytes, is_async: bool, **options: Any) -> Any:
    """The keys that a new consumer with `max_age` gets, without committing them."""

    async def read() -> list[Any]:
        async with cluster.async_client(node, max_age=3600, **options) as db:
            return [one.key async for one in quoit.changes(db, pattern, name="sum", block=False)]

    if is_async:
        return asyncio.run(read())
    db = cluster.client(node, max_age=3600, **options)
    return [one.key for one in quoit.changes(db, pattern, name="sum", block=False)]


def refuse_watch(monkeypatch: pytest.MonkeyPatch) -> None:
    """A simulated cluster has no users."""
    watch = Mock(side_effect=redis.exceptions.NoPermissionError)
    monkeypatch.setattr("redis.client.Pipeline.watch", watch)
    monkeypatch.setattr("redis.asyncio.client.Pipeline.watch", watch)


@pytest.mark.slow
@pytest.mark.parametrize("is_async", [False, True])
def test_a_consumer_that_begins_before_a_cut_does_not_end_the_old_reads_of_others(
    monkeypatch: pytest.MonkeyPatch, is_async: bool
) -> None:
    usual = vars(simulated)["Options"]
    monkeypatch.setattr(simulated, "Options", lambda **given: usual(**{**given, "shards": 4}))
    cluster = simulated.SimulatedCluster(nodes=3, seed=1)
    reader = cluster.client(1, max_age=3600, retry=Retry(NoBackoff(), 0))
    for _ in range(2):
        cluster.run(3)
        reader.get("page")
        cluster.run(1)
        assert consume_with(cluster, 1, b"o:*", is_async) == []
        cluster.partition(1)
        cluster.run(3)
        assert not any(reader.get(f"page:{number}") for number in range(20))
        cluster.heal()


@pytest.mark.slow
@pytest.mark.parametrize("is_async", [False, True])
def test_a_consumer_that_may_not_watch_begins_at_the_current_offset(
    quoit_cluster: Any, monkeypatch: pytest.MonkeyPatch, is_async: bool
) -> None:
    _, other = clients(quoit_cluster, max_age=5)
    refuse_watch(monkeypatch)
    follower = quoit_cluster.leader("o:1") % 3 + 1
    other.delete("changes:sum")
    assert consume_with(quoit_cluster, follower, b"o:*", is_async) == [b"o:1"]


@pytest.mark.parametrize("may_watch", [False, True])
@pytest.mark.parametrize("is_async", [False, True])
def test_a_decoding_consumer_with_max_age_can_have_a_binary_pattern(
    quoit_cluster: Any, monkeypatch: pytest.MonkeyPatch, is_async: bool, may_watch: bool
) -> None:
    if not may_watch:
        refuse_watch(monkeypatch)
    quoit_cluster.client().set(b"\xff:1", 1)
    found = consume_with(quoit_cluster, 1, b"\xff:*", is_async, decode_responses=True)
    assert found == [b"\xff:1"]


@pytest.mark.parametrize("is_async", [False, True])
def test_a_consumer_that_may_not_unwatch_leaves_no_watch_behind(
    quoit_cluster: Any, monkeypatch: pytest.MonkeyPatch, is_async: bool
) -> None:
    """Otherwise the client would lose a connection, or its next transaction would fail."""
    usual = vars(gate)["run_own"]

    def run_own(connection: Any, spec: Any, *rest: Any) -> Any:
        return b"-NOPERM no\r\n" if spec.name == "UNWATCH" else usual(connection, spec, *rest)

    async def consume_async() -> None:
        follower = quoit_cluster.leader("o:1") % 3 + 1
        async with quoit_cluster.async_client(follower, max_age=5) as db:
            assert (await anext(quoit.changes(db, "o:*", name="sum"))).key == b"o:1"
            commit_another(other)
            assert await db.pipeline().incr("count").execute() == [1]

    db, other = clients(quoit_cluster, max_age=5)
    monkeypatch.setattr(gate, "run_own", run_own)
    other.delete("changes:sum")
    if is_async:
        asyncio.run(consume_async())
    else:
        assert consume(db) == [(b"o:1", True)]
        assert not db.connection_pool._in_use_connections
