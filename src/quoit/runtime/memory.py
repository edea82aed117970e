"""Keeps a node's process from holding memory that it no longer needs."""

import asyncio
import contextlib
import gc
import os
from time import thread_time

from quoit.runtime.machine import resident_bytes

__all__ = ["share_one_heap", "started"]

_COLLECT_S = 60.0
"""The shortest time between two full garbage collections."""
_TRIM_S = 5.0
"""The shortest time between two returns of free memory. The longest is _COLLECT_S."""
_WAIT_RATIO = 2000
"""After a collection or a return of memory, the node waits this many times its duration before the next."""
_TRIMMED_BYTES_MAX = 512 * 1024 * 1024
"""A larger process keeps its free memory. Giving it back could block the node long enough for an election."""
_M_ARENA_MAX = -8
"""From glibc's malloc.h."""

_malloc_trim = _mallopt = None
# Some builds of Python lack ctypes, and only glibc has `malloc_trim`.
with contextlib.suppress(ImportError, OSError, AttributeError):
    import ctypes

    _malloc_trim = ctypes.CDLL(None).malloc_trim
    _malloc_trim.argtypes = [ctypes.c_size_t]
    _mallopt = ctypes.CDLL(None).mallopt


def share_one_heap() -> None:
    """Call this before the node starts its threads. glibc would give each of them a heap of its own, whose
    free end `malloc_trim` does not give back. It does nothing if the operator has set a limit."""
    is_chosen = "MALLOC_ARENA_MAX" in os.environ or "arena_max" in os.getenv("GLIBC_TUNABLES", "")
    if _mallopt is not None and not is_chosen:
        _mallopt(_M_ARENA_MAX, 1)


def started() -> None:
    """Call this in the event loop when the node has started. It excludes the existing objects, which live as
    long as the process, from garbage collection."""
    gc.collect()
    gc.freeze()
    gc.set_threshold(50_000, 20, 50)
    loop = asyncio.get_running_loop()
    loop.call_later(_COLLECT_S, _collect, loop)
    loop.call_later(_TRIM_S, _trim, loop)


def _collect(loop: asyncio.AbstractEventLoop) -> None:
    """Free the cycles of references that have ended, such as those of broken connections. The interpreter
    counts objects, not bytes or time, so it might never do that in a node."""
    began_s = thread_time()
    gc.collect()
    loop.call_later(max(_COLLECT_S, _WAIT_RATIO * (thread_time() - began_s)), _collect, loop)


def _trim(loop: asyncio.AbstractEventLoop) -> None:
    """Give free memory back to the system. By itself, glibc only gives back the end of each heap, so a
    node would stay near its highest peak. New values soon touch the free pages again, so this runs often."""
    began_s = thread_time()
    if _malloc_trim is not None and 0 < (resident_bytes() or 0) <= _TRIMMED_BYTES_MAX:
        _malloc_trim(0)
    wait_s = _WAIT_RATIO * (thread_time() - began_s)
    loop.call_later(min(max(_TRIM_S, wait_s), _COLLECT_S), _trim, loop)
