"""Writes a node's messages in a thread of their own.

Standard error may be a file on the disk that has just stopped, or a pipe that nobody reads. The event loop
must wait for neither, least of all while it reports the problem."""

import atexit
import os
import select
import threading
from contextlib import suppress
from io import UnsupportedOperation
from queue import Full, Queue
from typing import TextIO

__all__ = ["Output", "write_now"]

_WAITING_MAX = 10_000


class Output:
    """Passes text on to `stream`. If too much waits, new text is lost."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream
        self._waiting: Queue[str] = Queue(_WAITING_MAX)
        threading.Thread(target=self._run, name="quoit-output", daemon=True).start()
        atexit.register(self.finish)

    def write(self, text: str) -> None:
        """Write `text` soon."""
        with suppress(Full):
            self._waiting.put_nowait(text)

    def flush(self) -> None:
        """Do nothing, because the thread does it."""

    def finish(self, timeout_s: float = 2.0) -> None:
        """Wait until everything is written, but no longer than `timeout_s`."""
        waiting = self._waiting
        with waiting.all_tasks_done:
            waiting.all_tasks_done.wait_for(lambda: not waiting.unfinished_tasks, timeout_s)

    def _run(self) -> None:
        while True:
            write_now(self._stream, self._waiting.get())
            self._waiting.task_done()


def write_now(stream: TextIO, text: str) -> None:
    """Write `text` past the stream's buffer. The process flushes that when it ends or starts again, and would
    wait for ever for a write that hangs there, or exit with 120 for one that has failed. Errors are ignored,
    because there is nobody to tell."""
    with suppress(OSError, ValueError):
        try:
            descriptor = stream.fileno()
        except UnsupportedOperation:
            stream.write(text)
            return
        stream.flush()  # What others have printed comes first.
        data = text.encode(stream.encoding, stream.errors or "strict")
        while data:
            try:
                data = data[os.write(descriptor, data) :]
            except BlockingIOError:  # Another program has made the pipe or terminal non-blocking.
                room = select.poll()
                room.register(descriptor, select.POLLOUT)
                room.poll()
