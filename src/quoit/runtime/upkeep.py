"""Flushes and compacts the engine in other threads, because both may take long."""

import asyncio
from collections.abc import Callable
from concurrent.futures import Executor
from contextlib import suppress
from functools import partial
from threading import Lock

from quoit.base.errors import DiskFault, DiskFull, EngineDamaged, QuoitError
from quoit.node.runner import Runner
from quoit.runtime.threads import started_thread
from quoit.storage.api import Engine

__all__ = ["Upkeep"]

_RECORDS_AT_ONCE = 10_000
_SAVE_S = 120.0
"""How long a process that ends waits for its last flush. On a slow disk, twice WRITTEN_IN_FLUSH_BYTES_MAX may
wait in memory."""
_FLUSH_AGAIN_S = 1.0
"""How long a flush waits for room on a full disk before it is tried again."""


class Upkeep:
    """flushed  is called with the token of each flush that has succeeded
    lacks_room  is called if a flush has to wait for room on the disk
    fail     is called with a message and the error if the engine can no longer be used
    compacted  is called after each compaction
    _is_trusted  whether `close` may write what is only in memory
    _is_reported  whether the node already knows that the engine is damaged
    _compactor  the thread that compacts and erases, so that flushes need not wait for that
    _compacting  the newest compaction
    _compacts_again  whether something was deleted since it began
    _lock    is held while the engine is being compacted
    """

    def __init__(
        self,
        engine: Engine,
        executor: Executor,
        runner: Runner,
        flushed: Callable[[int], None],
        lacks_room: Callable[[], None],
        fail: Callable[[str, BaseException], None],
        compacted: Callable[[], None] = lambda: None,
    ) -> None:
        self.flushed = flushed
        self.lacks_room = lacks_room
        self.fail = fail
        self.compacted = compacted
        self._engine = engine
        self._executor = executor
        self._runner = runner
        self._loop = asyncio.get_running_loop()
        self._compactor = started_thread("quoit-compact")
        self._compacting: asyncio.Future[None] | None = None
        self._compacts_again = False
        self._is_trusted = True
        self._is_reported = False
        self._lock = Lock()

    def flush(self, token: int) -> None:
        """Flush the engine."""
        future = self._loop.run_in_executor(self._executor, self._engine.flush)
        future.add_done_callback(partial(self._runner.run, self._after_flush, token))

    def _after_flush(self, token: int, result: asyncio.Future[None]) -> None:
        error = result.exception()
        if isinstance(error, DiskFull):
            # Until there is room, the log keeps what the engine has only in memory.
            self._loop.call_later(_FLUSH_AGAIN_S, self._runner.run, self.flush, token)
            self.lacks_room()
        elif error is not None:
            self.fail(f"the engine could not flush: {error}", error)
        else:
            self.flushed(token)

    def compact(self) -> None:
        """Make room on the disk, after something was deleted. What is deleted meanwhile needs another
        compaction, which begins after this one."""
        self._compacts_again = self._compacting is not None
        if self._compacting is None:
            self._compacting = self._loop.run_in_executor(self._compactor, self._compact)
            self._compacting.add_done_callback(partial(self._runner.run, self._after_compaction))

    def _compact(self) -> None:
        with self._lock:
            if not self._runner.ended:
                self._engine.compact()

    def _after_compaction(self, result: asyncio.Future[None]) -> None:
        self._compacting = None
        error = result.exception()
        if error is not None:
            self.fail(f"the engine could not make room: {error}", error)
            return
        self.compacted()
        if self._compacts_again:
            self.compact()

    async def erase(self) -> None:
        """Let the engine write all its tables again, without what was deleted before the last flush. On a
        disk with little room, it may do nothing. Raises DiskFault after it has stopped the node."""
        try:
            await self._loop.run_in_executor(self._compactor, self._erase)
        except Exception as error:
            message = f"the engine could not erase deleted data: {error}"
            self.fail(message, error)
            raise DiskFault(message) from error

    def _erase(self) -> None:
        with self._lock:
            if not self._runner.ended:
                self._engine.erase()

    def _empty_buffer(self) -> None:
        # The first round may only finish what the node has begun for a flush, without the writes since.
        for _ in range(2):
            while not self._engine.settle(_RECORDS_AT_ONCE):
                pass

    def save(self) -> None:
        """Write everything to the disk, because the process ends without `close`. Blocks. If that fails, the
        next start depends on the log."""
        with suppress(QuoitError, TimeoutError):
            self._empty_buffer()
            # A flush may be under way in that thread.
            self._executor.submit(self._engine.flush).result(_SAVE_S)

    def distrust(self, error: BaseException | None = None) -> None:
        """The node has failed with `error`, so its state in memory may be wrong. `close` leaves the rest to
        the log, and does not report damage to the engine again."""
        self._is_trusted = False
        self._is_reported = isinstance(error, EngineDamaged)

    def close(self, damaged: Callable[[EngineDamaged], object]) -> None:
        """Write everything to the disk, so that the next start has no entries to apply again, and close the
        engine. Calls `damaged` if the next start has to repair it, but only once, because each call counts
        toward the number of damages after which the node stays down."""
        self._compactor.shutdown(wait=False)
        try:
            if self._is_trusted:
                self._empty_buffer()
                with suppress(DiskFull):
                    self._engine.flush()
        except EngineDamaged as error:
            damaged(error)
            self._is_reported = True
        if self._lock.locked():
            self._engine.interrupt()
        with self._lock:
            try:
                self._engine.close()
            except EngineDamaged as error:
                if not self._is_reported:
                    damaged(error)
