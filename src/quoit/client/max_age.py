"""The option `max_age`: reads may return data that are so many seconds old.

Each connection sends READONLY after its login. A node never shows a client anything older than it has shown
before. Another node cannot know what that was, so the connection also says how long ago its pool got the last
answer from elsewhere. The node then uses only data that are newer.
"""

import math
from typing import Any

from quoit.client.clock import real_s

__all__ = ["WITHOUT_DATA", "Answers", "milliseconds"]

Host = tuple[str, int]

WITHOUT_DATA = frozenset({"ECHO", "INFO", "PING", "PUBLISH", "SPUBLISH", "TIME"})
"""The replies to these commands show no keys, so they do not count as answers."""


def milliseconds(max_age: Any) -> int:
    """The value of the option in milliseconds, or 0 for None. Raises ValueError if it is invalid."""
    try:
        seconds = 0.0 if max_age is None else float(max_age)
    except (TypeError, ValueError):
        seconds = math.nan
    if not 0 <= seconds < 1e15:
        raise ValueError(f"max_age must be a number of seconds, 0 or more, not {max_age!r}")
    return int(round(seconds * 1000, 3))


class Answers:
    """When the connections of a pool got the last answer from each node, on the monotonic clock."""

    def __init__(self, hosts: tuple[Host, ...]) -> None:
        # The keys never change, so threads need no lock.
        self._last_s = dict.fromkeys(hosts, -math.inf)

    def note(self, host: Host) -> None:
        """This node has just answered."""
        self._last_s[host] = real_s()

    def elsewhere_s(self, host: Host) -> float:
        """When another node than this one answered last; -inf if none has."""
        return max((at for one, at in self._last_s.items() if one != host), default=-math.inf)

    def readonly(self, host: Host, age_ms: int) -> tuple[Any, ...]:
        """The command for a new connection to this node."""
        last_s = self.elsewhere_s(host)
        if last_s == -math.inf:
            return ("READONLY", age_ms)
        return ("READONLY", age_ms, int((real_s() - last_s) * 1000))
