"""The published messages that wait for a node's subscribers.

A message may have thousands of subscribers on a node, and thousands of messages may come at once, from a peer
or from a batch. So a node delivers only for a short time between two ticks, and the rest waits here.
"""

from collections import deque
from collections.abc import Callable

from quoit.base.seams import Clock

__all__ = ["Deliveries"]

_DELIVER_US = 20_000
"""How long a node delivers between two ticks."""
_BYTES_MAX = 64 * 1024 * 1024
"""How much memory the waiting messages may take."""
_MESSAGE_BYTES = 150
"""About what a message takes besides its name and text."""


class Deliveries:
    """A queue of messages. `deliver` gets the arguments of `add` for each, in order.

    taken      how many messages have left the queue
    _messages  (name, text, the number of the newest change of subscriptions when it came)
    _bytes     about how much memory they take
    _behind    (what `taken` has to reach, what to call then), in rising order
    _spent_us  how long the node has delivered since the latest tick
    """

    def __init__(self, clock: Clock, deliver: Callable[[bytes, bytes, int], object]) -> None:
        self._clock = clock
        self._deliver = deliver
        self.taken = 0
        self._messages: deque[tuple[bytes, bytes, int]] = deque()
        self._bytes = self._spent_us = 0
        self._behind: deque[tuple[int, Callable[[], None]]] = deque()

    def __len__(self) -> int:
        return len(self._messages)

    @property
    def is_too_long(self) -> bool:
        return self._bytes > _BYTES_MAX

    @property
    def needs_tick(self) -> bool:
        return bool(self._messages or self._behind)

    def add(self, name: bytes, text: bytes, change: int) -> None:
        self._messages.append((name, text, change))
        self._bytes += _MESSAGE_BYTES + len(name) + len(text)

    def afterwards(self, call: Callable[[], None]) -> int:
        """If messages wait, call `call` at the first tick after their delivery. Returns what `taken` is
        then."""
        end = self.taken + len(self._messages)
        if self._messages:
            self._behind.append((end, call))
        return end

    def deliver_next(self) -> None:
        """Deliver the oldest message, even if there is no time left."""
        name, text, change = self._messages.popleft()
        self.taken += 1
        self._bytes -= _MESSAGE_BYTES + len(name) + len(text)
        self._deliver(name, text, change)

    def deliver_some(self) -> None:
        """Deliver while there is time, or while the queue is too long."""
        while self._messages and (self._spent_us < _DELIVER_US or self.is_too_long):
            began_us = self._clock.now_us()
            self.deliver_next()
            self._spent_us += self._clock.now_us() - began_us

    def clear(self) -> None:
        """Give up all waiting messages."""
        self.taken += len(self._messages)
        self._messages.clear()
        self._bytes = 0

    def tick(self) -> None:
        """Go on delivering, and call those who have waited for that."""
        self._spent_us = 0
        self.deliver_some()
        while self._behind and self._behind[0][0] <= self.taken:
            self._behind.popleft()[1]()
