"""Tells whether this process was frozen: stopped by SIGSTOP or a debugger, or on a machine that was paused.

The event loop alone cannot tell. It also falls behind when it is busy, for example with a command on millions
of keys, or when it waits for a slow disk. Then the process still runs: either another of its threads does, or
it uses the processor. A frozen process does neither.
"""

import threading
import time
from collections.abc import Callable

from quoit.shard.forgetting import FORGET_MS

__all__ = ["ABSENT_US", "FROZEN_US", "Pulse", "is_abandoned"]

FROZEN_US = 5_000_000
"""A process that has not run for this long was frozen. This is less than the 10 seconds for which clients
wait by default, and far more than a busy machine keeps a process waiting."""
ABSENT_US = FORGET_MS * 1000 * 5 // 6
"""A node that has stood still for this long counts as frozen, even if it was busy. Clients may have repeated
the writes that it holds, and the leaders are about to forget the receipts."""
_BEAT_S = 0.05


def is_abandoned(
    waited_us: int, has_hung_up: Callable[[], bool], *, is_local: bool = False
) -> bool:
    """Whether a change that has waited so long must not begin, because its caller may have made newer ones
    through another node. Scripts hang up without waiting for the answer, and a proxy can hide a hang-up,
    unless the caller uses the data directory's socket (`is_local`)."""
    return waited_us > FROZEN_US and (has_hung_up() or (waited_us > ABSENT_US and not is_local))


def _processor_us() -> int:
    return time.process_time_ns() // 1000


class Pulse:
    """Looks at the clock all the time, in a thread of its own.

    _seen_us    when this was last done
    _used_us    the processor time that the process had used by then
    _frozen_us  when the last freeze ended, or -1
    """

    def __init__(
        self,
        now_us: Callable[[], int],
        used_us: Callable[[], int] = _processor_us,
    ) -> None:
        self._now_us = now_us
        self._processor_us = used_us
        self._seen_us = now_us()
        self._used_us = used_us()
        self._frozen_us = -1
        self._lock = threading.Lock()
        self._stopped = False

    def start(
        self,
        also: Callable[[], None] = lambda: None,
        pause_s: Callable[[], float] = lambda: _BEAT_S,
    ) -> None:
        """Start the thread. It calls `also` at each beat, and asks `pause_s` when the next one is due."""
        args = (also, pause_s)
        threading.Thread(target=self._run, args=args, name="quoit-pulse", daemon=True).start()

    def stop(self) -> None:
        """Let the thread end after its present pause."""
        self._stopped = True

    def _run(self, also: Callable[[], None], pause_s: Callable[[], float]) -> None:
        while True:
            # Waiting for a `threading.Event` would cost more than the beat itself.
            time.sleep(pause_s())
            if self._stopped:
                return
            self.beat()
            also()

    def beat(self) -> None:
        """Note that the process runs now."""
        with self._lock:
            now_us, used_us = self._now_us(), self._processor_us()
            if now_us - self._seen_us - (used_us - self._used_us) >= FROZEN_US:
                self._frozen_us = now_us
            self._seen_us, self._used_us = now_us, used_us

    def was_frozen(self, since_us: int) -> bool:
        """Whether the process was frozen at some time since then."""
        self.beat()
        return self._frozen_us >= since_us
