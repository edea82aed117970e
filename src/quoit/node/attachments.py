"""Counts what a node adds to the commands that it forwards: the sources of scripts, and a user's rules.

These can be far larger than the commands, so the limits on waiting commands would not keep them from filling
the queue to the leader. They take room only while their commands are under way.
"""

from collections import deque
from collections.abc import Container

__all__ = ["Attachments"]

_BYTES_MIN = 256
"""Smaller additions are ignored, because encoding alone can add this much to a transaction."""


class Attachments:
    """Tracks how many bytes one node has added to its unanswered requests.

    _unanswered  the requests that are under way; the forwarder keeps this up to date
    _sizes       (request, bytes), oldest first, and `_bytes` their sum. Some may have been answered
    """

    def __init__(self, unanswered: Container[int], bytes_max: int) -> None:
        self._unanswered = unanswered
        self._bytes_max = bytes_max
        self._sizes: deque[tuple[int, int]] = deque()
        self._bytes = 0

    def add(self, request: int, size: int) -> bool:
        """Record that `size` bytes were added to a request. Returns whether its pipeline may send more."""
        if size < _BYTES_MIN:
            return True
        while self._sizes and self._sizes[0][0] not in self._unanswered:
            self._bytes -= self._sizes.popleft()[1]
        self._sizes.append((request, size))
        self._bytes += size
        return self._bytes <= self._bytes_max

    def forget_answered(self) -> None:
        """If room is short, also forget the requests that were answered before an older one."""
        if self._bytes > self._bytes_max:
            self._sizes = deque(one for one in self._sizes if one[0] in self._unanswered)
            self._bytes = sum(size for _, size in self._sizes)
