"""A pipeline that loses its WATCH releases its connection before its command has ended."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import Any

import pytest
import redis

import quoit
from tests.client.fake import HANG_UP, FakeNode
from tests.real.nodes import PATIENCE_S


def test_the_next_thread_repeats_its_write_recognizably(monkeypatch: pytest.MonkeyPatch) -> None:
    released, resume = threading.Event(), threading.Event()

    def release_and_pause(connection: Any) -> None:
        del pool.release
        pool.release(connection)
        released.set()
        resume.wait(PATIENCE_S)

    def finish_watcher(pause_s: float) -> None:
        assert not resume.is_set(), "the watcher tries again without its WATCH"
        resume.set()
        assert isinstance(watcher.exception(), redis.WatchError)

    node = FakeNode(b"+OK\r\n", HANG_UP, HANG_UP, b":1\r\n")
    node.once = b":1\r\n"
    db: Any = quoit.connect(
        f"redis://{node.address}", max_connections=1, socket_connect_timeout=PATIENCE_S
    )
    with closing(node), db, ThreadPoolExecutor() as threads, db.pipeline() as pipe:
        pipe.watch("a")
        pool = db.connection_pool
        pool.release = release_and_pause
        watcher = threads.submit(pipe.get, "a")
        assert released.wait(PATIENCE_S)
        monkeypatch.setattr("redis.retry.sleep", finish_watcher)
        assert db.incr("n") == 1
        assert b"AGAIN" in node.greetings[-1]


@pytest.mark.skipif(redis.VERSION >= (8, 2), reason="closing a subscriber ends its listener")
def test_a_subscriber_that_is_reset_in_an_outage_keeps_the_connection_of_its_listener(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def refuse() -> None:
        del connection._connect
        raise ConnectionRefusedError("refused")

    def subscribe_anew(pause_s: float) -> None:
        monkeypatch.setattr("redis.retry.sleep", lambda pause_s: None)
        subscriber.reset()
        subscriber.subscribe("b")
        assert subscriber.connection is connection

    node = FakeNode(HANG_UP, b"*3\r\n$9\r\nsubscribe\r\n$1\r\nb\r\n:1\r\n")
    db: Any = quoit.connect(
        f"redis://{node.address}", protocol=2, socket_connect_timeout=PATIENCE_S
    )
    with closing(node), db, db.pubsub() as subscriber:
        subscriber.subscribe("a")
        connection = subscriber.connection
        connection._connect = refuse
        monkeypatch.setattr("redis.retry.sleep", subscribe_anew)
        assert next(subscriber.listen())["channel"] == b"b"
        assert not connection.was_subscriber


def test_a_transaction_with_a_script_can_begin_again_if_a_health_check_was_due() -> None:
    node = FakeNode(b"+OK\r\n", HANG_UP)
    db: Any = quoit.connect(f"redis://{node.address}", socket_connect_timeout=PATIENCE_S)
    with closing(node), db, db.pipeline() as pipe:
        pipe.watch("a")
        pipe.connection.health_check_interval = 1
        pipe.multi()
        db.register_script("return 1")(client=pipe)
        with pytest.raises(redis.WatchError):
            pipe.execute()
        assert not pipe.explicit_transaction
