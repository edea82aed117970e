"""A store in memory has no thread that deletes expired keys, so its callers do."""

import secrets
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest
import redis

import quoit
from quoit.runtime.seams import RealClock
from tests.known_limits import beyond
from tests.real.nodes import PATIENCE_S, until


@pytest.fixture
def db() -> Iterator[redis.Redis]:
    with quoit.connect(f"memory:{secrets.token_hex(4)}") as client:
        client.hset("hash", "field", "value")
        client.execute_command("HEXPIRE", "hash", 600, "FIELDS", 1, "field")
        client.set("string", "value", ex=600)
        yield client


@pytest.fixture
def clock(db: redis.Redis, monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    """Stops both clocks directly after the store has looked for expired keys."""
    times = SimpleNamespace(now_us=RealClock().now_us() + 10**6, wall_ms=RealClock().wall_ms())
    monkeypatch.setattr(RealClock, "now_us", lambda _: times.now_us)
    monkeypatch.setattr(RealClock, "wall_ms", lambda _: times.wall_ms)
    db.ping()
    return times


@pytest.mark.parametrize("command", ["DBSIZE", "EXISTS hash", "GET hash"])
def test_the_first_read_after_a_pause_sees_nothing_that_has_expired(
    db: redis.Redis, clock: SimpleNamespace, command: str
) -> None:
    clock.now_us += 3600 * 10**6
    clock.wall_ms += 3600 * 10**3
    assert not db.execute_command(*command.split())


def test_after_a_jump_of_the_clock_keys_count_until_they_are_read(
    db: redis.Redis, clock: SimpleNamespace
) -> None:
    """See docs/how-to/test-your-application.md."""
    clock.wall_ms += 3600 * 10**3
    assert (db.dbsize(), db.exists("hash")) == (2, 1)
    assert (db.get("string"), db.hlen("hash")) == (None, 0)
    assert (db.dbsize(), db.exists("hash")) == (0, 0)


@pytest.mark.slow
def test_thousands_of_expired_keys_need_several_calls(
    db: redis.Redis, clock: SimpleNamespace
) -> None:
    db.eval("for n = 1, 3000 do redis.call('SET', n, 1, 'EX', 600) end", 0)
    clock.now_us += 10**6
    db.ping()
    clock.now_us += 3600 * 10**6
    clock.wall_ms += 3600 * 10**3
    assert db.dbsize()
    clock.now_us += 3600 * 10**6
    assert not db.dbsize()


@pytest.mark.slow
@pytest.mark.skipif(redis.VERSION < (6, 2), reason="the cache needs a newer redis-py")
@pytest.mark.parametrize(
    ("others", "pause_s"),
    [
        (1, 3600),
        beyond("the store does not look for expired keys yet", 1, 0),
        beyond("the store deletes only some keys at a time", 3000, 3600),
    ],
)
def test_a_cache_does_not_return_a_value_that_has_expired(
    db: redis.Redis, clock: SimpleNamespace, others: int, pause_s: int
) -> None:
    """See docs/how-to/test-your-application.md."""
    name = db.connection_pool.connection_kwargs["name"]
    config = pytest.importorskip("redis.cache").CacheConfig()
    db.eval("for n = 1, ARGV[1] do redis.call('SET', n, 1, 'EX', 600) end", 0, others)
    with quoit.connect(f"memory:{name}", protocol=3, cache_config=config) as cached:
        cached.set("session", 1, ex=1800)
        clock.now_us += 10**6
        cached.ping()
        cached.get("session")
        clock.now_us += pause_s * 10**6
        clock.wall_ms += 3600 * 10**3
        assert cached.get("session") is None


def test_the_store_gets_ahead_of_a_frozen_clock(db: redis.Redis, clock: SimpleNamespace) -> None:
    """See docs/how-to/test-your-application.md."""
    db.set("early", "value", ex=1)
    clock.now_us += 2 * 10**6
    assert not db.exists("early")
    db.set("late", "value", ex=1800)
    clock.wall_ms += 1801 * 10**3
    assert db.exists("late")


@pytest.mark.parametrize(
    ("read", "write"),
    [
        ("BLPOP first second 0", "RPUSH second job"),
        ("XREAD BLOCK 0 STREAMS first second 0 0", "XADD second * job 1"),
    ],
)
def test_a_blocked_command_is_served_when_its_key_of_another_type_expires(
    db: redis.Redis, clock: SimpleNamespace, read: str, write: str
) -> None:
    with ThreadPoolExecutor() as threads:
        reply = threads.submit(db.execute_command, *read.split())
        try:
            until(lambda: db.info()["blocked_clients"], "the blocked command")
            db.set("first", "text", ex=1)
            db.execute_command(*write.split())
            clock.now_us += 2 * 10**6
            clock.wall_ms += 2 * 10**3
            assert "job" in str(reply.result(PATIENCE_S))
        finally:
            db.close()
