"""The latest log-ins and commands that this node has refused, for ACL LOG."""

from collections import Counter, deque
from itertools import islice

import msgspec

from quoit.data.rights import Denial

__all__ = ["Denials", "Denied"]

_KEPT = 128
_TOGETHER_MS = 60_000
_LOOKED_AT = 10
_NAME_BYTES_MAX = 1024


class Denied(msgspec.Struct):
    """A denial, and equal ones that followed within a minute.

    denial   its reason may also be `auth`
    context  toplevel, multi, lua or admin
    client   the latest client, as in CLIENT LIST
    """

    number: int
    denial: Denial
    context: str
    user: str
    client: str
    first_ms: int
    last_ms: int
    count: int = 1


class Denials:
    """latest  the newest first
    kept    how many of them remain when another one is added
    counts  reason -> number of denials since the start
    """

    def __init__(self) -> None:
        self.latest: deque[Denied] = deque()
        self.kept = _KEPT
        self.counts: Counter[str] = Counter()
        self._next = 0

    def add(self, denial: Denial, context: str, user: str, client: str, now_ms: int) -> None:
        """Note a denial."""
        self.counts[denial.reason] += 1
        denial, user = Denial(denial.reason, denial.name[:_NAME_BYTES_MAX]), user[:_NAME_BYTES_MAX]
        for place, old in enumerate(islice(self.latest, _LOOKED_AT)):
            is_same = (old.denial, old.context, old.user) == (denial, context, user)
            if is_same and now_ms - old.last_ms <= _TOGETHER_MS:
                old.count += 1
                old.client, old.last_ms = client, now_ms
                del self.latest[place]
                self.latest.appendleft(old)
                return
        self.latest.appendleft(Denied(self._next, denial, context, user, client, now_ms, now_ms))
        self._next += 1
        while len(self.latest) > self.kept:
            self.latest.pop()
