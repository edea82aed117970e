"""With OPTIN and OPTOUT, redis-py's cache sends CLIENT CACHING before a read, and gets two replies."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event
from typing import Any

import pytest
import redis

import quoit
from tests.real.nodes import PATIENCE_S

cache = pytest.importorskip("redis.cache", reason="this redis-py has no cache")
pytestmark = pytest.mark.skipif(redis.VERSION < (8, 2), reason="older caches have only one mode")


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
