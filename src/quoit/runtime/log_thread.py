"""The thread that writes and syncs the log."""

import asyncio
import threading
import time
from collections.abc import Callable
from queue import SimpleQueue

import structlog

from quoit.base.errors import DiskFault
from quoit.storage.log import Log, Write

__all__ = ["LogThread", "warn_if_slow"]

_SLOW_S = 0.25

logger = structlog.get_logger("quoit")


class LogThread:
    """Takes one write at a time. `done(write, error)` is called on the loop when it is durable, and
    `finished()` when the work is done for which nobody has to wait. After an error the thread takes no more
    work, because a failed sync is never repeated."""

    def __init__(
        self,
        log: Log,
        loop: asyncio.AbstractEventLoop,
        done: Callable[[Write, DiskFault | None], None],
        finished: Callable[[], None] | None = None,
    ) -> None:
        self._log = log
        self._loop = loop
        self._done = done
        self._tell_finished = finished
        self._queue: SimpleQueue[Write | None] = SimpleQueue()
        self._given = self._finished = 0
        self._thread = threading.Thread(target=self._run, name="quoit-log", daemon=True)
        self._thread.start()

    def submit(self, write: Write) -> None:
        """Make `write` durable."""
        self._given += 1
        self._queue.put(write)

    @property
    def idle(self) -> bool:
        """Whether the thread has finished all writes, including what `done` does not wait for."""
        return self._given == self._finished

    def _run(self) -> None:
        commit = self._log.commit
        notify = self._loop.call_soon_threadsafe
        while (write := self._queue.get()) is not None:
            try:
                begun = time.monotonic()
                commit(write)
                warn_if_slow(time.monotonic() - begun, write)
            except Exception as error:
                notify(self._done, write, _fault(error))
                return
            notify(self._done, write, None)
            try:
                self._log.note(write)
            except Exception as error:
                notify(self._done, write, _fault(error))
                return
            # It may be large, and the next one may not come for days if the kernel does the small ones.
            del write
            self._finished += 1
            if self._tell_finished is not None:
                notify(self._tell_finished)

    def stop(self) -> None:
        """Finish the write under way, then end the thread."""
        self._queue.put(None)
        self._thread.join(timeout=5)


def warn_if_slow(seconds: float, write: Write) -> None:
    """Log that a write took long."""
    if seconds > _SLOW_S:
        logger.warning("slow_disk", sync_ms=round(seconds * 1000), bytes=len(write.data))


def _fault(error: Exception) -> DiskFault:
    """Why the log takes no more writes. The thread ends with any exception, so the node must hear of it."""
    if isinstance(error, DiskFault):
        return error
    return DiskFault(f"the log thread failed: {error!r}")
