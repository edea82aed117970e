"""The pool's short cut for stores in memory keeps the promises of redis-py's pool."""

import asyncio
import gc
import os
import signal
import threading
from contextlib import nullcontext

import pytest
import redis

import quoit


@pytest.fixture
def db(request: pytest.FixtureRequest) -> redis.Redis:
    return quoit.connect(f"memory:{request.node.name}")


def test_a_connection_is_used_again(db: redis.Redis) -> None:
    assert len({db.client_id() for _ in range(3)}) == 1


def test_a_connection_in_use_is_given_to_nobody_else(db: redis.Redis) -> None:
    first, second = (db.connection_pool.get_connection() for _ in range(2))
    assert first is not second


def test_a_connection_that_the_store_closed_is_replaced(db: redis.Redis) -> None:
    before = db.client_id()
    connection = db.connection_pool.get_connection()
    connection.send_command("QUIT")
    connection.read_response()
    db.connection_pool.release(connection)
    assert db.client_id() != before


def test_a_connection_with_an_unread_reply_is_replaced(db: redis.Redis) -> None:
    connection = db.connection_pool.get_connection()
    connection.send_command("ECHO", "for nobody")
    db.connection_pool.release(connection)
    assert db.ping() is True


def test_a_connection_is_not_released_twice(db: redis.Redis) -> None:
    pool = db.connection_pool
    connection = pool.get_connection()
    pool.release(connection)
    pool.release(connection)
    assert pool.get_connection() is not pool.get_connection()


def test_a_connection_that_an_exception_lost_is_not_counted(db: redis.Redis) -> None:
    pool = db.connection_pool
    pool.max_connections = 2
    kept = pool.get_connection()
    pool.get_connection()  # Nobody will release it.
    assert pool.get_connection() is not kept
    assert pool._created_connections == 2


def test_a_subscriber_of_asyncio_that_nobody_has_closed_is_not_counted() -> None:
    db = quoit.connect_async("memory:forgotten-subscriber", max_connections=1)

    async def main() -> None:
        await db.pubsub().subscribe("news")
        assert await db.ping() is True

    asyncio.run(main())


def test_a_connection_that_a_kept_exception_refers_to_is_not_counted(db: redis.Redis) -> None:
    db.connection_pool.max_connections = 1

    def lose() -> None:
        connection = db.connection_pool.get_connection()
        # The frame refers to the exception, and its traceback to the frame.
        try:
            raise KeyboardInterrupt
        except KeyboardInterrupt as error:
            cycle = connection, error
            assert cycle

    lose()
    assert db.ping() is True


def test_an_exhausted_pool_refuses_without_a_full_garbage_collection(
    db: redis.Redis, monkeypatch: pytest.MonkeyPatch
) -> None:
    pool = db.connection_pool
    pool.max_connections = 1
    kept = pool.get_connection()
    collected: list[int] = []
    monkeypatch.setattr(gc, "collect", lambda generation=2: collected.append(generation))
    with pytest.raises(redis.ConnectionError, match="Too many connections"):
        pool.get_connection()
    assert 2 not in collected
    pool.release(kept)


def test_a_pool_has_a_limit(db: redis.Redis) -> None:
    pool = db.connection_pool
    pool.max_connections = 1
    kept = pool.get_connection()
    with pytest.raises(redis.ConnectionError, match="Too many connections"):
        pool.get_connection()
    pool.release(kept)
    assert pool.get_connection() is kept


def test_a_child_process_does_not_wait_for_a_thread_of_its_parent(db: redis.Redis) -> None:
    db.ping()
    pool = db.connection_pool
    held, forked = threading.Event(), threading.Event()

    def hold() -> None:
        # Before 6.0, the dispatcher has no lock.
        with pool._lock, getattr(pool._event_dispatcher, "_lock", nullcontext()):
            held.set()
            forked.wait()

    thread = threading.Thread(target=hold)
    thread.start()
    held.wait()
    process = os.fork()
    if not process:
        signal.alarm(120)  # This ends the process if it hangs.
        try:
            db.ping()
        except redis.ConnectionError:
            os._exit(0)
        os._exit(1)
    forked.set()
    thread.join()
    assert os.waitpid(process, 0)[1] == 0


def test_a_pool_replaces_its_locks_after_a_fork_that_python_missed(
    db: redis.Redis, monkeypatch: pytest.MonkeyPatch
) -> None:
    pool = db.connection_pool
    inherited = pool._lock, getattr(pool._event_dispatcher, "_lock", None)
    child = os.getpid() + 1
    with monkeypatch.context() as patch:
        patch.setattr(os, "getpid", lambda: child)
        pool._checkpid()
    assert pool._lock not in inherited
    assert pool._event_dispatcher._lock not in inherited


def test_nobody_gets_the_connection_of_a_closed_subscriber(db: redis.Redis) -> None:
    """Its reader could still take a reply, or change the number of a write."""
    db.connection_pool.max_connections = 1
    used = set()
    for _ in range(3):
        with db.pubsub() as subscriber:
            subscriber.subscribe("news")
            used.add(subscriber.connection)
    # The reader of an older release goes on, and would miss the messages of a new subscription.
    assert len(used) == (3 if redis.VERSION >= (8, 2) else 1)


def test_the_selected_database_outlasts_a_subscriber(db: redis.Redis) -> None:
    db.select(1)
    db.set("key", 1)
    with db.pubsub() as subscriber:
        subscriber.subscribe("news")
    assert db.get("key") == b"1"
