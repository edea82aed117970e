"""Bounds how long a pass of the event loop reads pipelines.

Many clients may send thousands of commands at the same time. If the node read all of them at once, it would
send no heartbeats meanwhile. So after some time, the rest of what has arrived waits for the next pass.
So does the rest of a pipeline that publishes, because each of its messages may have thousands of receivers.
Pipelines that had to wait for something else, such as a leader, take their turns like new input.
"""

from collections import deque
from collections.abc import Callable
from time import monotonic

__all__ = ["PIPELINE_BYTES", "PIPELINE_COMMANDS", "Intake"]

PASS_S = 0.02
"""After this time, a pass reads no more pipelines."""
PIPELINE_BYTES = 2048
"""Smaller input is always read at once, so that clients with single commands do not wait behind others."""
PIPELINE_COMMANDS = 64
"""The same for commands that are parsed already."""


class Intake:
    """soon     calls a function in the next pass of the event loop; None if there is no loop
    _until_s  when this pass has read for long enough; 0 if it has not read a pipeline so far
    _waiting  for each connection whose input waits, what lets it go on, in the order in which it arrived
    """

    def __init__(self) -> None:
        self.soon: Callable[[Callable[[], None]], object] | None = None
        self._until_s = 0.0
        self._waiting: deque[Callable[[], None]] = deque()

    def must_wait(self, go_on: Callable[[], None]) -> bool:
        """Whether a connection has to keep its input until `go_on` is called."""
        if self.soon is None or (self._has_time(self.soon) and not self._waiting):
            return False
        self._waiting.append(go_on)
        return True

    def give_way(self, go_on: Callable[[], None]) -> bool:
        """Whether this pass has no time for more commands. Then the next one calls `go_on`."""
        if self.soon is None or self._has_time(self.soon):
            return False
        self.soon(go_on)
        return True

    def _has_time(self, soon: Callable[[Callable[[], None]], object]) -> bool:
        now_s = monotonic()
        if not self._until_s:
            self._until_s = now_s + PASS_S
            soon(self._next_pass)
        return now_s < self._until_s

    def _next_pass(self) -> None:
        self._until_s = 0.0
        if not self._waiting or self.soon is None:
            return
        self._until_s = monotonic() + PASS_S
        self.soon(self._next_pass)
        while self._waiting and monotonic() < self._until_s:
            self._waiting.popleft()()
