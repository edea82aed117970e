"""Makes the log's writes durable. The event loop never waits for the disk.

Most writes only append to a file. If the kernel lets us, it carries these out by itself (ring.py), and a
thread does the others. The thread can do all of them, but it is slower: it needs Python's interpreter lock
before each write and again to report its end, and under load the event loop rarely lets go of that. In both
cases a write begins after the mark of the one before it, so the simulator needs to know only one of them.

What we tried or considered instead:
 - The event loop writes, and the kernel syncs in the background (`io_submit`). This is as fast, and allowed
   in more containers, but a write to a frozen or overloaded file system would stop the event loop.
 - The event loop waits for the sync for up to a millisecond, or the thread writes and syncs with one system
   call (`RWF_DSYNC`). Neither is faster.
 - A compiled extension needs a compiler, or a wheel for each platform.
"""

import asyncio
import errno
import os
import select
import time
from collections.abc import Callable

import structlog

from quoit.base.errors import DiskFault
from quoit.runtime.disk import RealFile, fault
from quoit.runtime.log_thread import LogThread, warn_if_slow
from quoit.runtime.ring import FIRST, SECOND, FileWrite, Ring
from quoit.storage.log import Log, Write

__all__ = ["LogWriter"]

_RING_BYTES_MAX = 256 * 1024
_STOP_S = 5.0

logger = structlog.get_logger("quoit")


class LogWriter:
    """Takes one write at a time. `done(write, error)` is called on the loop. After an error there will be no
    further writes, because a failed sync is never repeated.

    _mark  the ring's own descriptor of the mark's file, or None before its first write
    _segment  the file to which the ring has yet to write a record, or None
    """

    def __init__(
        self,
        log: Log,
        loop: asyncio.AbstractEventLoop,
        done: Callable[[Write, DiskFault | None], None],
    ) -> None:
        self._log = log
        self._loop = loop
        self._done = done
        self._ring = Ring.open()
        self._thread = LogThread(log, loop, done, self._go_on if self._ring is not None else None)
        self._write: Write
        self._next: Write | None = None
        self._begun_s = 0.0
        self._mark: int | None = None
        self._segment: RealFile | None = None
        if self._ring is not None:
            loop.add_reader(self._ring.descriptor, self._ended)

    def submit(self, write: Write) -> None:
        """Make `write` durable."""
        if self._ring is not None and not (self._ring.idle and self._thread.idle):
            # Only the mark of the previous write is missing.
            self._next = write
        elif self._ring is None or not self._give_to_ring(self._ring, write):
            self._thread.submit(write)

    def _go_on(self) -> None:
        """The previous write may be finished completely. If so, begin the one that waits for that."""
        write, self._next = self._next, None
        if write is not None:
            self.submit(write)

    def _give_to_ring(self, ring: Ring, write: Write) -> bool:
        """Let the kernel do it. Returns False if that is not possible."""
        places = self._log.appends(write) if len(write.data) <= _RING_BYTES_MAX else None
        if places is None:
            return False
        (file, offset), (mark_file, mark_offset) = places
        if not (isinstance(file, RealFile) and isinstance(mark_file, RealFile)):
            return False
        try:
            if self._mark is None:
                self._mark = os.dup(mark_file.descriptor)
            ring.write(
                FileWrite(file.descriptor, offset, write.data),
                FileWrite(self._mark, mark_offset, write.mark),
            )
        except OSError as error:
            logger.warning("io_uring_failed", reason=str(error))
            self._close_ring()
            return False
        self._write, self._segment = write, file
        self._begun_s = time.monotonic()
        return True

    def _ended(self) -> None:
        """The kernel has finished one or both of its writes."""
        if self._ring is None:
            return
        # `done` may begin the next write while the result of this one's mark is still in the list.
        write = self._write
        for which, written in self._ring.results():
            if which == FIRST:
                self._segment = None
            if written == -errno.ECANCELED:
                # The mark is only written after the record. If the record itself was cancelled, the kernel
                # did not begin it, for example because it could not create a thread.
                if which == FIRST:
                    self._thread.submit(write)
                continue
            if written < 0 or (which == SECOND and written < len(write.mark)):
                code = -written if written < 0 else errno.EIO
                error = fault("writing the log", OSError(code, os.strerror(code)))
                self._log.give_up(error)
                self._done(write, error)
            elif which == FIRST and written < len(write.data):
                # There was no error, so it is safe to write the record again.
                self._thread.submit(write)
            elif which == FIRST:
                warn_if_slow(time.monotonic() - self._begun_s, write)
                self._done(write, None)
        self._go_on()

    def _close_ring(self) -> None:
        ring, self._ring = self._ring, None
        if ring is not None:
            self._loop.remove_reader(ring.descriptor)
            ring.close()
            # The kernel may look up a descriptor only when its write begins. If the disk hangs, the number
            # could belong to a new table by then, and the write would overwrite a part of that.
            if self._segment is not None:
                self._segment.abandon()
            if self._mark is not None and ring.idle:
                os.close(self._mark)

    def stop(self) -> None:
        """Finish the write under way, unless the disk hangs. The log may be closed in both cases."""
        ring = self._ring
        end_s = time.monotonic() + _STOP_S
        while ring is not None and not ring.idle and (left_s := end_s - time.monotonic()) > 0:
            # Not `select.select`, which fails for descriptors of 1024 or more.
            poll = select.poll()
            poll.register(ring.descriptor, select.POLLIN)
            poll.poll(left_s * 1000)
            self._ended()
        self._close_ring()
        self._go_on()
        self._thread.stop()
