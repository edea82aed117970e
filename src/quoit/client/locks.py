"""Locks that the exception of a signal handler cannot leave held.

No lock helps against a defect of Python 3.13 and 3.14. If a loop ends with a condition, an exception at the
jump to its next round skips every `with`, `except` and `finally` of that function. This includes
comprehensions with `if`, `while` in 3.13, and `any` and `all` in 3.14. While a lock is held, put such a loop
into another function or a generator.
"""

import _thread
import sys
import threading
from typing import Any

__all__ = ["NEEDS_GUARD", "PoolLock", "reentrant_lock"]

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


class PoolLock:
    """The attribute `_lock` of a pool. Replaces each plain lock that redis-py creates for it, also after a
    fork, before another thread can see it. Without `__get__`, reading the attribute calls nothing."""

    def __set__(self, pool: object, lock: object) -> None:
        vars(pool)["_lock"] = _GuardedLock() if type(lock) is _RLock else lock
