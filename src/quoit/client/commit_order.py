"""Keeps the commits of a consumer (changes.py) in order when several threads or tasks share it."""

import asyncio
import os
import threading
from collections import OrderedDict, deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import ContextVar

from quoit.client.locks import reentrant_lock

__all__ = ["AsyncCommits", "ThreadCommits", "UnbegunCommits", "numbers_of"]

_enclosing: ContextVar[tuple[object, ...]] = ContextVar("enclosing_commits", default=())
"""The commits that the present code runs inside. A task that `writes` starts inherits them."""


class AsyncCommits:
    """The commits of one consumer in one event loop.

    pending  an event for each commit that has begun and not ended, in their order. The first one is set. A
             cancelled commit keeps its place until its task runs again. An `asyncio.Lock` would let a later
             commit pass it before that, when the consumer does not know of the failure yet
    unfinished  the commits that have begun, until the consumer knows their outcome. `pending` forgets one
             earlier, and another loop can run meanwhile if the garbage collector ends it in another thread
    """

    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()
        self.pending: OrderedDict[asyncio.Event, None] = OrderedDict()
        self.unfinished: set[object] = set()

    async def in_turn(self, commit: Callable[[], Awaitable[bool]]) -> bool:
        """Run `commit` after the earlier ones. A commit that is called by the `writes` of another one does
        not wait, because that one may be waiting for it.

        This must not be a generator. The loop's `shutdown_asyncgens` would end that before the commit."""
        outer = _enclosing.get()
        if next(iter(self.pending), None) in outer:
            return await commit()
        mine = asyncio.Event()
        try:
            self.pending[mine] = None
            self._wake_first()
            await mine.wait()
            token = _enclosing.set((*outer, mine))
            try:
                return await commit()
            finally:
                # The garbage collector ends an abandoned commit in the context of any other task.
                with suppress(ValueError):
                    _enclosing.reset(token)
        finally:
            self.pending.pop(mine, None)
            self._wake_first()

    def _wake_first(self) -> None:
        if self.pending:
            # The garbage collector ends the tasks of a closed loop, which can wake nobody.
            with suppress(RuntimeError):
                next(iter(self.pending)).set()


class UnbegunCommits:
    """Commits whose coroutines have not run yet.

    _ids     the IDs of their changes, in the order in which the program has asked for them
    _new     further IDs, which `begin` moves there. Another thread must not change `_ids` while it is read
    waiting  the IDs of those that have begun since, and are letting earlier ones go first
    """

    def __init__(self) -> None:
        self._ids: OrderedDict[str, None] = OrderedDict()
        self._new: deque[str] = deque()
        self.waiting: set[str] = set()

    def add(self, id: str) -> None:
        """The program has asked for a commit of this change, possibly in another thread."""
        self._new.append(id)

    async def begin(self, id: str) -> None:
        """Let earlier commits go first whose tasks were just created. That takes one pass of the event
        loop. Those that have not begun by then may never run, so nobody waits for them."""
        try:
            self.waiting.add(id)
            while self._new:
                self._ids[self._new.popleft()] = None
            if self._has_one_before(id):
                await asyncio.sleep(0)
            while self._has_one_before(id):
                if next(iter(self._ids)) in self.waiting:
                    await asyncio.sleep(0)
                else:
                    self._ids.popitem(last=False)
            self._ids.pop(id, None)
        finally:
            self.waiting.discard(id)

    def _has_one_before(self, id: str) -> bool:
        return bool(self._ids) and numbers_of(next(iter(self._ids))) < numbers_of(id)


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
