"""Python 3.14 runs signal handlers between the `__enter__` of a lock and its `with` block."""

import signal
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pytest

import quoit.sql
from quoit.client.locks import _GuardedLock
from quoit.client.versions import locking_entries


def interrupt(work: Callable[[], object]) -> None:
    """Repeat `work` while a real signal comes. Its handler spares the finalizers of other tests."""
    came = []

    def handler(number: int, frame: Any) -> None:
        came.append(number)
        if frame.f_code in (work.__code__, _GuardedLock.__enter__.__code__):
            raise TimeoutError

    before = signal.signal(signal.SIGALRM, handler)
    try:
        signal.setitimer(signal.ITIMER_REAL, 0.0002)
        with suppress(TimeoutError):
            for _ in range(5000):
                work()
        # If another thread has received the signal, Python may notice it only after a pause.
        for _ in range(1000):
            if came:
                break
            time.sleep(0.001)
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)


@pytest.mark.slow
def test_a_time_limit_leaves_no_lock_of_a_connection_held(con: quoit.sql.Connection) -> None:
    session = con._open()
    locks: Any = session._turn, session._mutex, session.shared._lock, session.shared.cache._lock

    def take() -> None:
        with locks[0], locks[1], locks[2], locks[3]:
            pass

    for _ in range(200):
        interrupt(take)
    assert not any(lock._is_owned() for lock in locks)
    assert con.execute("select 1").fetchall() == [(1,)]


@pytest.mark.skipif(not hasattr(_GuardedLock, "_recursion_count"), reason="Python is too old")
def test_a_time_limit_leaves_the_lock_to_an_outer_block() -> None:
    lock = _GuardedLock()

    def take() -> None:
        with lock:
            pass

    with lock:
        for _ in range(200):
            interrupt(take)
            assert lock._recursion_count() == 1


@pytest.mark.parametrize("is_child", [False, True])
def test_a_time_limit_leaves_no_lock_of_a_client_held(is_child: bool) -> None:
    db = quoit.connect("memory:interrupted-locks")
    pool: Any = db.connection_pool
    if is_child:
        pool.pid = -1
        pool.reset()
    locks = pool._lock, pool._event_dispatcher._lock, quoit.changes(db, "*")._lock

    def take() -> None:
        with locks[0], locks[1], locks[2]:
            pass

    for _ in range(200):
        interrupt(take)
    assert not any(lock._is_owned() for lock in locks)


def test_a_time_limit_does_not_leave_the_lock_of_a_cache_held() -> None:
    config = pytest.importorskip("redis.cache").CacheConfig()
    db = quoit.connect("memory:interrupted-locks", protocol=3, cache_config=config)
    entries = locking_entries(db.connection_pool.cache)
    if entries is None:
        pytest.skip("the cache of this redis-py has no lock")

    def take() -> None:
        with entries._lock:
            pass

    for _ in range(200):
        interrupt(take)
    assert not entries._lock._is_owned()
