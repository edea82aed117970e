"""Locks that the exception of a signal handler cannot leave held."""

import _thread
import sys
import threading
from typing import Any

__all__ = ["reentrant_lock"]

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
    return _GuardedLock() if is_native and sys.version_info >= (3, 14) else lock
