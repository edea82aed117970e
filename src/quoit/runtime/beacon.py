"""Tells the peers that this node is still working while one long command keeps its event loop busy.

See node/services/long_work.py for what the peers do with it. A node whose event loop waits, for example for a
hanging disk, is silent, so that another node can take over.
"""

import threading
import time
from collections.abc import Callable, Iterable
from typing import Protocol

__all__ = ["Beacon", "Line"]

_SILENT_US = 130_000
"""The event loop does not run for so long before the first message. An idle one runs every 120 ms."""
_LOOK_US = 140_000
"""The first look comes when the event loop has not run for so long. Even after the pause between the
heartbeats of an idle node, that is within an election time-out."""
_AGAIN_US = 50_000
_PATIENCE_US = 10_000_000
"""If one command takes longer than this, other nodes may take over. Scripts end earlier."""


class Line(Protocol):
    """A connection to a peer."""

    def say(self, payload: bytes) -> None:
        """Send a small frame from another thread than the event loop's."""
        ...


class Beacon:
    """Call `look` all the time from a thread, and `loop_runs` at each tick of the event loop.

    _awake_us  when the event loop last came to a tick
    _used      reads the processor time of the event loop's thread
    """

    def __init__(
        self,
        message: bytes,
        lines: Callable[[], Iterable[Line]],
        now_us: Callable[[], int],
        used: Callable[[], int] | None = None,
    ) -> None:
        """Call this from the event loop's thread."""
        self._message = message
        self._lines = lines
        self._now_us = now_us
        self._used = used or own_processor_time()
        self._awake_us = now_us()
        self._last_used = -1

    def loop_runs(self, now_us: int) -> None:
        """The event loop has come to a tick at this time. Other work must not count, because only ticks send
        heartbeats, and one pass can read the frames that have piled up for seconds."""
        self._awake_us = now_us

    def pause_s(self) -> float:
        """How long the thread may sleep before the next look."""
        silent_us = self._now_us() - self._awake_us
        return (_AGAIN_US if silent_us >= _SILENT_US else _LOOK_US - max(0, silent_us)) / 1e6

    def look(self) -> None:
        """Tell the peers, if the event loop has been computing for a while."""
        silent_us = self._now_us() - self._awake_us
        if silent_us < _SILENT_US or silent_us > _PATIENCE_US:
            return
        used, before = self._used(), self._last_used
        self._last_used = used
        if used != before:
            for line in self._lines():
                line.say(self._message)


def own_processor_time() -> Callable[[], int]:
    """A function that any thread can call to read the processor time of the thread that called this one."""
    clock = time.pthread_getcpuclockid(threading.get_ident())
    return lambda: time.clock_gettime_ns(clock)
