"""What a fork or the exception of a signal handler leaves of a client's locks."""

import gc
import os
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import count
from typing import Any
from uuid import uuid4

import pytest
import redis

import quoit
from tests.client.interruptions import interrupted


class TimeLimit(Exception):
    pass


def end_time() -> None:
    raise TimeLimit


def connect(**options: Any) -> Any:
    return quoit.connect(f"memory:{uuid4().hex}", **options)


def is_free(lock: Any) -> bool:
    """Whether another thread can take the lock."""

    def take() -> bool:
        return lock.acquire(False) and not lock.release()

    with ThreadPoolExecutor() as threads:
        return threads.submit(take).result()


@contextmanager
def in_child(lock: Any) -> Iterator[None]:
    """Pretend that the process was forked while another thread held the lock."""
    child = os.getpid() + 1
    with ThreadPoolExecutor(1) as thread, pytest.MonkeyPatch.context() as patch:
        thread.submit(lock.acquire).result()
        patch.setattr(os, "getpid", lambda: child)
        try:
            yield
        finally:
            thread.submit(lock.release).result()


def interrupt_after_acquire(lock: Any, work: Callable[[], object]) -> None:
    """Raise TimeLimit in `work` when it has just taken this native lock, as a signal handler can."""

    def profile(frame: Any, event: str, function: Any) -> None:
        if event == "c_return" and function == lock.acquire:
            raise TimeLimit

    before = sys.getprofile()
    with pytest.raises(TimeLimit):
        sys.setprofile(profile)
        try:
            work()
        finally:
            sys.setprofile(before)


@pytest.mark.skipif(redis.VERSION < (8, 2), reason="the cache has no lock")
def test_a_child_does_not_wait_for_the_lock_of_the_cache() -> None:
    from redis.cache import CacheConfig

    db = connect(protocol=3, cache_config=CacheConfig())
    db.set("key", 1)
    db.get("key")
    pool = db.connection_pool
    assert pool.cache.size == 1
    with ThreadPoolExecutor() as threads, in_child(pool.cache.collection._lock):
        threads.submit(pool._checkpid).result(30)
    assert pool.cache.size == 0


@pytest.mark.skipif(redis.VERSION < (6,), reason="the client needs a cache")
@pytest.mark.parametrize("action", ["read", "close"])
def test_an_inherited_connection_with_a_cache_does_not_wait_for_a_thread_of_the_parent(
    quoit_cluster: Any, action: str
) -> None:
    """A monitor does both without sending a command first."""
    from redis.cache import CacheConfig

    db = quoit_cluster.client(protocol=3, cache_config=CacheConfig())
    monitor = db.monitor().__enter__()
    connection = monitor.connection
    with ThreadPoolExecutor() as threads, in_child(db.connection_pool._lock):
        if action == "close":
            threads.submit(monitor.__exit__).result(5)
        else:
            # This is where the monitor would wait for its first line.
            connection._conn.read_response = lambda **_: b"line"
            assert threads.submit(connection.read_response).result(5) == b"line"


@pytest.mark.skipif(redis.VERSION < (6,), reason="the client needs a cache")
@pytest.mark.parametrize("method", ["connect", "can_read"])
def test_a_child_can_check_an_inherited_connection_with_a_cache_before_its_first_command(
    quoit_cluster: Any, method: str
) -> None:
    from redis.cache import CacheConfig

    db = quoit_cluster.client(protocol=3, cache_config=CacheConfig())
    single = db.client()
    with ThreadPoolExecutor() as threads, in_child(db.connection_pool._lock):
        threads.submit(getattr(single.connection, method)).result(5)


def test_no_thread_waits_for_an_interrupted_commit(quoit_cluster: Any, request: Any) -> None:
    db = quoit_cluster.client()
    db.set("order", 1)
    consumer = quoit.changes(db, "order", name="sum", block=False)
    change = next(consumer)
    assert change.commit()
    gc.disable()  # The finalizers of other tests would get the exception.
    request.addfinalizer(gc.enable)
    for place in count(1):
        try:
            # This commit only takes its turn, because the change is done.
            with interrupted(place, end_time):
                change.commit()
        except TimeLimit:
            # A program may keep the exception, as Python does while it waits for the threads at its end.
            assert not consumer._threads._pending, place
        else:
            break


@pytest.mark.parametrize("kind", [TimeLimit, KeyboardInterrupt])
@pytest.mark.parametrize("make", [quoit.connect, quoit.connect_async])
def test_an_exception_passes_the_constructor_of_a_connection(kind: Any, make: Any) -> None:
    """Before 7.2, redis-py turns one into UnboundLocalError while it checks the protocol."""

    class Interrupting:
        def __int__(self) -> int:
            raise kind

    pool = make("memory:").connection_pool
    pool.connection_kwargs["protocol"] = Interrupting()
    with pytest.raises(kind):
        pool.make_connection()


# docs/how-to/errors.md states the following limits.


@pytest.mark.skipif(redis.VERSION < (5, 3), reason="the client has no lock")
def test_a_time_limit_can_leave_a_client_with_a_single_connection_locked() -> None:
    db = connect()
    single = db.client()
    interrupt_after_acquire(single.single_connection_lock, single.ping)
    assert not is_free(single.single_connection_lock)
    assert db.client().ping()


def test_a_time_limit_can_leave_a_pool_with_gevents_kind_of_lock_locked(monkeypatch: Any) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(threading, "_CRLock", None)
        db = connect()
    lock = db.connection_pool._lock
    interrupt_after_acquire(lock._block, db.ping)
    assert not lock.acquire(False)
    lock._block.release()


@pytest.mark.skipif(redis.VERSION < (5, 3), reason="the client has no lock")
def test_a_child_waits_for_a_thread_that_was_using_a_single_connection() -> None:
    single = connect().client()
    assert _waits_in_child(single.single_connection_lock, single.ping)


def test_a_child_waits_for_a_thread_that_was_using_a_consumer() -> None:
    consumer = quoit.changes(connect(), block=False)
    assert _waits_in_child(consumer._lock, consumer.__next__)


def _waits_in_child(lock: Any, work: Callable[[], object]) -> bool:
    with ThreadPoolExecutor() as threads, in_child(lock):
        result = threads.submit(work)
        with suppress(TimeoutError):
            result.exception(0.05)
        return not result.done()


def test_a_time_limit_can_end_a_waiting_commit_with_a_runtime_error(quoit_cluster: Any) -> None:
    db = quoit_cluster.client()
    db.set("order", 1)
    consumer = quoit.changes(db, "order", name="sum", block=False)
    change = next(consumer)
    commits: Any = consumer._threads
    commits._pending.append(([0, 0], 0))  # This stands for a commit of another thread.
    release = commits._ended._release_save

    def release_and_end_time() -> None:
        release()
        end_time()

    commits._ended._release_save = release_and_end_time
    with pytest.raises(RuntimeError) as raised:
        change.commit()
    assert isinstance(raised.value.__context__, TimeLimit)
    assert next(consumer).id == change.id
