"""Locks that the exception of a signal handler cannot leave held.

No lock helps against a defect of Python 3.13 and 3.14. If a loop ends with a condition, an exception at the
jump to its next round skips every `with`, `except` and `finally` of that function. This includes
comprehensions with `if`, `while` in 3.13, and `any` and `all` in 3.14. While a lock is held, put such a loop
into another function or a generator. For one in a library, use `call_releasing`.
"""

import _thread
import sys
import threading
from collections.abc import Callable
from typing import Any

__all__ = ["NEEDS_GUARD", "PoolLock", "call_releasing", "reentrant_lock"]

NEEDS_GUARD = sys.version_info >= (3, 14)
_RLock: Any = _thread.RLock


class _GuardedLock(_RLock):  # type: ignore[misc]
    """Python 3.14 runs signal handlers after an `__enter__` that is written in C, before the `with` block
    has begun. It runs none after one in Python. `__exit__` must stay in C, or they could run before it."""

    def __enter__(self) -> None:
        count = self._recursion_count()
        try:
            self.acquire()
        except BaseException:
            if self._recursion_count() > count:
                self.release()
            raise


def reentrant_lock() -> threading.RLock:
    """A lock for `with` statements."""
    lock = threading.RLock()
    # gevent and eventlet replace the class with one that tells their tasks apart.
    is_native = type(lock) is _RLock
    return _GuardedLock() if is_native and NEEDS_GUARD else lock


def call_releasing(lock: Any, function: Callable[..., Any], *args: Any) -> Any:
    """Call `function`, which runs a loop under the reentrant `lock`, and release that if an exception
    leaves it held. `lock` may be None."""
    if not hasattr(lock, "_recursion_count"):  # All affected Pythons have it.
        return function(*args)
    count = lock._recursion_count()
    try:
        return function(*args)
    except BaseException:
        if lock._recursion_count() > count:
            lock.release()
        raise


class PoolLock:
    """The attribute `_lock` of a pool. Replaces each plain lock that redis-py creates for it, also after a
    fork, before another thread can see it. Without `__get__`, reading the attribute calls nothing."""

    def __set__(self, pool: object, lock: object) -> None:
        vars(pool)["_lock"] = _GuardedLock() if type(lock) is _RLock else lock
