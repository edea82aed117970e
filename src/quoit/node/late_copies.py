"""Tracks forwarded pops that this node no longer waits for, usually because it has sent them again.

Such a copy can still arrive, and take an element, if its receiver leads again by then. Receipts stop the
copies of most pops (services/returning.py), but not all of those that a client has numbered. Their late reply
is then the only sign that an element has to go back.
"""

from collections import deque
from collections.abc import Callable

import msgspec

from quoit.shard.forgetting import FORGET_MS
from quoit.shard.receipts import Once

__all__ = ["LateCopies"]

_COPIES_MAX = 10_000


class _Attempt(msgspec.Struct):
    """One attempt of a client (shard/holders.py).

    copies    how many of its requests are remembered
    may_hold  whether one of them may have taken something, for which nobody has looked yet
    look      looks for that; None while the client still waits, or while the node is looking
    """

    copies: int = 0
    may_hold: bool = False
    look: Callable[[], None] | None = None


class LateCopies:
    """The copies that one node has sent. It remembers them for as long as receipts live.

    _requests  request id -> the number of its attempt
    _ends      (when it is forgotten, request id), oldest first
    """

    def __init__(self) -> None:
        self._attempts: dict[int, _Attempt] = {}
        self._requests: dict[int, int] = {}
        self._ends: deque[tuple[int, int]] = deque()

    def note(self, request: int, once: Once | None, now_us: int) -> None:
        """The node may stop waiting for the reply to this request."""
        if (
            once is not None
            and once.attempt
            and not once.gives_back
            and request not in self._requests
        ):
            self._attempts.setdefault(once.attempt, _Attempt()).copies += 1
            self._requests[request] = once.attempt
            self._ends.append((now_us + FORGET_MS * 1000, request))

    def answered(self, request: int, reply: bytes) -> None:
        """A reply has arrived for which the node did not wait."""
        attempt = self._attempts.get(self._requests.get(request, 0))
        if attempt is not None and reply.startswith((b"*2", b"*3", b"-UNKNOWN maybe")):
            attempt.may_hold = True
            _look_if_due(attempt)

    def watch(self, once: Once | None, look: Callable[[], None]) -> bool:
        """An attempt has ended without an element. Call `look` once, as soon as one of its copies may have
        taken one. Returns whether it has such copies."""
        attempt = self._attempts.get(once.attempt) if once is not None else None
        if attempt is None:
            return False
        attempt.look = look
        _look_if_due(attempt)
        return True

    def forget(self, now_us: int) -> None:
        """Drop the copies that are too old or too many."""
        while self._ends and (self._ends[0][0] <= now_us or len(self._ends) > _COPIES_MAX):
            number = self._requests.pop(self._ends.popleft()[1])
            self._attempts[number].copies -= 1
            if not self._attempts[number].copies:
                del self._attempts[number]


def _look_if_due(attempt: _Attempt) -> None:
    if attempt.may_hold and attempt.look is not None:
        look, attempt.look, attempt.may_hold = attempt.look, None, False
        look()
