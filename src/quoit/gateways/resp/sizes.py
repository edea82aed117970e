"""Estimates the memory that the commands of one client hold. room.py limits the sum for all clients."""

import sys
from array import array
from collections import deque
from collections.abc import Sequence
from itertools import accumulate
from typing import TypeVar

from quoit.data.table import Spec
from quoit.node.session import Session
from quoit.wire.requests import ARGUMENT_BYTES

__all__ = [
    "NO_COMMANDS",
    "LargeWaits",
    "Sizes",
    "memory_of",
    "memory_of_tails",
    "memory_of_watches",
    "shrunk",
]

NO_COMMANDS: Sequence[int] = (0,)
"""The result of `memory_of_tails` for an empty queue."""
_COMMAND_BYTES = 150
"""About what a command that waits here takes besides its arguments."""
_WATCHED_BYTES = 300
_AWAITED_BYTES = 1000
"""About what the node keeps for each key of a blocking command, besides its name."""
_BLOCKING_BYTES_MIN = 64 * 1024
"""Smaller blocking commands do not count, so that the workers of a job queue are not disconnected as idle."""
_TABLE_BYTES_MIN = 1024
"""A smaller dict is not worth a copy."""

_Value = TypeVar("_Value")


def memory_of(args: list[bytes]) -> int:
    """About how much memory a command takes."""
    return _COMMAND_BYTES + ARGUMENT_BYTES * len(args) + sum(map(len, args))


def memory_of_tails(commands: deque[list[bytes]]) -> Sequence[int]:
    """At index n, about how much memory the last n commands take."""
    if not commands:
        return NO_COMMANDS
    return array("q", accumulate(map(memory_of, reversed(commands)), initial=0))


def memory_of_watches(session: Session) -> int:
    """About how much memory the watched keys take."""
    return _WATCHED_BYTES * len(session.watched) + session.watched_bytes if session.watched else 0


def shrunk(table: dict[bytes, _Value], counted: int) -> dict[bytes, _Value]:
    """The table, or a smaller copy if it takes more than the `counted` bytes. A dict does not shrink when its
    keys are deleted. Each key must count far more than its place in a dict, so that copies are rare."""
    return dict(table) if sys.getsizeof(table) > _TABLE_BYTES_MIN + counted else table


class Sizes:
    """Memory that commands hold until they have their replies.

    total  Invariant: the sum of `_sizes`
    _sizes  ticket -> bytes
    """

    __slots__ = ("_sizes", "total")

    def __init__(self) -> None:
        self.total = 0
        self._sizes: dict[int, int] = {}

    def add(self, ticket: int, size: int) -> None:
        self._sizes[ticket] = self._sizes.get(ticket, 0) + size
        self.total += size

    def release(self, ticket: int) -> None:
        self.total -= self._sizes.pop(ticket, 0)


class LargeWaits:
    """The large commands of a client that may block. Only the first one without a reply can have begun; the
    node's limits cover the others.

    _waits  (ticket, bytes), oldest first
    """

    __slots__ = ("_waits",)

    def __init__(self) -> None:
        self._waits: list[tuple[int, int]] = []

    def add(self, ticket: int, spec: Spec, args: list[bytes]) -> bool:
        """Count a command if it is large. Returns whether it is."""
        keys = len(args) // 2 if spec.group == "stream" else len(args)  # Each stream has an id.
        size = sum(map(len, args)) + _AWAITED_BYTES * keys
        if size < _BLOCKING_BYTES_MIN:
            return False
        self._waits.append((ticket, size))
        return True

    def measure(self, unanswered: int) -> int:
        """Forget the commands before the ticket `unanswered`, and return the size of the next one, or 0."""
        waits = self._waits
        while waits and waits[0][0] < unanswered:
            del waits[0]
        return waits[0][1] if waits else 0
