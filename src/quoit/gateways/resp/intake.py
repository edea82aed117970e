"""Bounds how long a pass of the event loop reads pipelines.

Many clients may send thousands of commands at the same time. If the node read all of them at once, it would
send no heartbeats meanwhile. So after some time, the rest of what has arrived waits for the next pass.
Messages have a time of their own, and even single ones wait, because each may have thousands of receivers.
Pipelines of other long commands of the gateway, such as CLIENT LIST, share that time.
Pipelines that had to wait for something else, such as a leader, take their turns like new input.
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from time import monotonic

__all__ = ["PIPELINE_BYTES", "PIPELINE_COMMANDS", "Intake"]

PASS_S = 0.02
"""After this time, a pass reads no more pipelines."""
PIPELINE_BYTES = 2048
"""Smaller input is always read at once, so that clients with single commands do not wait behind others."""
PIPELINE_COMMANDS = 64
"""The same for commands that are parsed already."""


_Soon = Callable[[Callable[[], None]], object]


class Intake:
    """soon  calls a function in the next pass of the event loop; None if there is no loop
    _due  the functions that `once` has left for the next pass
    """

    def __init__(self) -> None:
        self.soon: _Soon | None = None
        self._pipelines = _Share()
        self._messages = _Share()
        self._due: set[Callable[[], None]] = set()

    def once(self, call: Callable[[], None]) -> None:
        """Call this in the next pass, but only once for all who ask until then."""
        if self.soon is None:
            call()
        elif call not in self._due:
            self._due.add(call)
            self.soon(partial(self._call_due, call))

    def _call_due(self, call: Callable[[], None]) -> None:
        self._due.remove(call)
        call()

    def must_wait(self, go_on: Callable[[], None]) -> bool:
        """Whether a connection has to keep its input until `go_on` is called."""
        share = self._pipelines
        if self.soon is None or (share.has_time(self.soon) and not share.waiting):
            return False
        share.waiting.append(go_on)
        return True

    def give_way(self, go_on: Callable[[], None]) -> bool:
        """Whether this pass has no time for more messages. Then a later one calls `go_on`."""
        if self.soon is None or self._messages.has_time(self.soon):
            return False
        self._messages.waiting.append(go_on)
        return True


class _Share:
    """The time that each pass has for one kind of work.

    waiting   for each connection that waits, what lets it go on, in the order in which they came
    _until_s  when this pass has worked for long enough; 0 if it has not begun
    """

    def __init__(self) -> None:
        self.waiting: deque[Callable[[], None]] = deque()
        self._until_s = 0.0

    def has_time(self, soon: _Soon) -> bool:
        now_s = monotonic()
        if not self._until_s:
            self._until_s = now_s + PASS_S
            soon(partial(self._next_pass, soon))
        return now_s < self._until_s

    def _next_pass(self, soon: _Soon) -> None:
        self._until_s = 0.0
        while self.waiting and self.has_time(soon):
            self.waiting.popleft()()
