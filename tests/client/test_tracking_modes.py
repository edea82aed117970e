"""With OPTIN and OPTOUT, redis-py's cache sends CLIENT CACHING before a read, and gets two replies."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event
from typing import Any

import pytest
import redis

import quoit
from tests.known_limits import beyond
from tests.real.nodes import PATIENCE_S

cache = pytest.importorskip("redis.cache", reason="this redis-py has no cache")
pytestmark = pytest.mark.skipif(redis.VERSION < (8, 2), reason="older caches have only one mode")

_LOST_HIT = "closing discards the cached value, and the connection judges by its previous command"


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["memory", pytest.param("file", marks=pytest.mark.real)])
@pytest.mark.parametrize("mode", ["plain", "optin", "optout"])
def test_a_read_gets_its_own_reply_while_another_thread_closes_the_client(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str, mode: str
) -> None:
    url = f"memory:{tmp_path}" if kind == "memory" else f"file:{tmp_path}/data?idle_s=1"
    predicate = None if mode == "plain" else lambda *_: mode == "optin"
    config = cache.CacheConfig(tracking_mode=cache.TrackingMode(mode), cache_predicate=predicate)
    is_closing, has_read = Event(), Event()

    def disconnect_later(*args: Any, **options: Any) -> None:
        is_closing.set()
        has_read.wait(PATIENCE_S)
        disconnect(*args, **options)

    def read_and_tell(*args: Any, **options: Any) -> Any:
        try:
            return read(*args, **options)
        finally:
            has_read.set()

    def parse_while_closing(*args: Any, **options: Any) -> Any:
        monkeypatch.setattr(connection, "disconnect", disconnect_later)
        monkeypatch.setattr(connection, "read_response", read_and_tell)
        closer.submit(db.close)
        is_closing.wait(PATIENCE_S)
        return parse(*args, **options)

    with quoit.connect(url, protocol=3, cache_config=config) as db, ThreadPoolExecutor(1) as closer:
        db.set("k", "value")
        connection = db.connection_pool._available_connections[0]._conn
        disconnect, read, parse = connection.disconnect, connection.read_response, db.parse_response
        monkeypatch.setattr(db, "parse_response", parse_while_closing)
        assert db.get("k") == b"value"


@pytest.mark.parametrize("mode", ["optin", "optout"])
def test_a_read_that_was_given_up_costs_no_later_command_its_reply(
    tmp_path: Path, mode: str
) -> None:
    config = cache.CacheConfig(
        tracking_mode=cache.TrackingMode(mode), cache_predicate=lambda *_: mode == "optin"
    )
    with quoit.connect(f"memory:{tmp_path}", protocol=3, cache_config=config) as db:
        connection = db.connection_pool.get_connection()
        connection.send_command("GET", "k", keys=["k"])
        connection.disconnect()
        connection.send_packed_command(connection.pack_commands([("ECHO", "a"), ("ECHO", "b")]))
        assert [connection.read_response(), connection.read_response()] == [b"a", b"b"]
        db.connection_pool.release(connection)


def _close_before_the_reply(db: redis.Redis, monkeypatch: pytest.MonkeyPatch) -> None:
    def close(*args: Any, **options: Any) -> Any:
        monkeypatch.undo()
        db.close()
        return db.parse_response(*args, **options)

    monkeypatch.setattr(db, "parse_response", close)


@pytest.mark.parametrize("value", [b"secret", b"OK"])
@pytest.mark.parametrize("mode", ["plain", "optin"])
def test_a_read_in_memory_is_sent_again_if_its_client_was_closed_before_the_reply(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, mode: str, value: bytes
) -> None:
    predicate = None if mode == "plain" else lambda *_: True
    config = cache.CacheConfig(tracking_mode=cache.TrackingMode(mode), cache_predicate=predicate)
    with quoit.connect(f"memory:{tmp_path}", protocol=3, cache_config=config) as db:
        db.set("k", value)
        _close_before_the_reply(db, monkeypatch)
        assert db.get("k") == value
        db.set("k", "newer")
        assert db.get("k") == b"newer"


def test_a_handler_never_takes_a_missing_reply_for_ok(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupted(*args: Any, **options: Any) -> Any:
        monkeypatch.undo()
        _close_before_the_reply(db, monkeypatch)
        with pytest.raises(quoit.OutcomeUnknown):
            db.set("other", 1)
        raise KeyboardInterrupt

    config = cache.CacheConfig(
        tracking_mode=cache.TrackingMode.OPTIN, cache_predicate=lambda *_: True
    )
    options = {"protocol": 3, "cache_config": config, "single_connection_client": True}
    with quoit.connect(f"memory:{tmp_path}", **options) as db:
        monkeypatch.setattr(db.connection._conn, "read_response", interrupted)
        with pytest.raises(KeyboardInterrupt):
            db.get("k")


@pytest.mark.parametrize("previous", ["GET", beyond(_LOST_HIT, "INCR")])
def test_a_cached_read_is_not_in_doubt_if_its_client_is_closed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, previous: str
) -> None:
    with quoit.connect(f"memory:{tmp_path}", protocol=3, cache_config=cache.CacheConfig()) as db:
        db.set("k", "value")
        db.get("k")
        db.execute_command(previous, "other")
        _close_before_the_reply(db, monkeypatch)
        with pytest.raises(redis.ConnectionError) as caught:
            db.get("k")
        assert not isinstance(caught.value, quoit.OutcomeUnknown)
