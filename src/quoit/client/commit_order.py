"""Keeps the commits of a consumer (changes.py) in order when several threads or tasks share it."""

import asyncio
import inspect
import os
import threading
import weakref
from collections import OrderedDict
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from contextvars import ContextVar
from typing import Any

from quoit.client.locks import reentrant_lock

__all__ = ["AsyncCommits", "ThreadCommits", "UnbegunCommits", "numbers_of"]

_enclosing: ContextVar[tuple[object, ...]] = ContextVar("enclosing_commits", default=())
"""The commits that the present code runs inside. A task that `writes` starts inherits them."""


class AsyncCommits:
    """The commits of one consumer in one event loop.

    pending  how many commits have begun and not ended
    _holder  a token of the commit that holds the lock, or None
    """

    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()
        self.pending = 0
        self._holder: object | None = None
        self._lock = asyncio.Lock()

    @asynccontextmanager
    async def turn(self) -> AsyncIterator[None]:
        """Wait for the earlier commits. A commit that is called by the `writes` of another one does not wait,
        because that one may be waiting for it."""
        outer = _enclosing.get()
        if self._holder in outer:
            yield
            return
        self.pending += 1
        try:
            async with self._lock:
                self._holder = object()
                _enclosing.set((*outer, self._holder))
                try:
                    yield
                finally:
                    self._holder = None
                    _enclosing.set(outer)
        finally:
            self.pending -= 1


class UnbegunCommits:
    """Commits whose coroutines have not run yet. One that is cancelled now cannot notice that itself.

    _coroutines  change's ID -> its commit. The reference is weak, so that Python still warns if nobody
                 awaits the coroutine
    """

    def __init__(self) -> None:
        self._coroutines: OrderedDict[str, weakref.ref[Coroutine[Any, Any, bool]]] = OrderedDict()

    def add(self, id: str, coroutine: Coroutine[Any, Any, bool]) -> None:
        """The program has asked for a commit of this change."""
        self._coroutines[id] = weakref.ref(coroutine)

    def begin(self, id: str) -> None:
        """A commit of this change has begun."""
        self._coroutines.pop(id, None)

    def has_one_before(self, id: str) -> bool:
        """Whether the oldest of these commits is that of an earlier change."""
        return bool(self._coroutines) and numbers_of(next(iter(self._coroutines))) < numbers_of(id)

    def was_dropped_before(self, id: str) -> bool:
        """Whether the commit of an earlier change will never run. Forgets those commits, because the offset
        is about to pass them."""
        while self.has_one_before(id):
            coroutine = self._coroutines.popitem(last=False)[1]()
            if coroutine is None or inspect.getcoroutinestate(coroutine) == inspect.CORO_CLOSED:
                return True
        return False


class ThreadCommits:
    """The commits of one consumer that has a client for threads.

    _pending  (the numbers of its ID, its thread) for each commit that has begun and not ended
    _process  the process that has these threads
    """

    def __init__(self) -> None:
        self._process = os.getpid()
        self._lock = reentrant_lock()
        self._ended = threading.Condition(self._lock)
        self._pending: list[tuple[list[int], int]] = []

    def in_turn(self, id: str, commit: Callable[[], bool], failed: Callable[[], None]) -> bool:
        """Call `commit` after those of earlier changes. As in `AsyncCommits`, one that is called by the
        `writes` of another one does not wait. After an exception, even one during the wait, this calls
        `failed` before the next commit goes on.

        A context manager would keep the turn if a signal handler raised an exception in its `__exit__`."""
        mine = numbers, thread = numbers_of(id), threading.get_ident()
        try:
            with self._lock:
                if self._process != os.getpid():
                    if self._pending:
                        # They will never end in a forked child, so their changes have to come again.
                        failed()
                    self._process, self._pending = os.getpid(), []
                # `any` could leave the lock held: see locks.py.
                is_nested = thread in [other for _, other in self._pending]
                self._pending.append(mine)
                self._ended.wait_for(lambda: is_nested or min(self._pending)[0] == numbers)
            return commit()
        except BaseException:
            failed()
            raise
        finally:
            try:
                self._end(mine)
            except BaseException:
                # A signal handler has raised this. Later commits must go on all the same.
                self._end(mine)
                raise

    def _end(self, mine: tuple[list[int], int]) -> None:
        with self._lock:
            # An enclosing commit of the same change has an equal entry. For the generator, see locks.py.
            self._pending = [*(one for one in self._pending if one is not mine)]
            self._ended.notify_all()


def numbers_of(id: str) -> list[int]:
    """The parts of a change's ID, which sort in the order of the changes."""
    return [int(part) for part in id.split("-")]
