"""A cache in memory for users' records and pages.

SIEVE (Zhang and others, *SIEVE is Simpler than LRU*, NSDI 2024) selects the entries to evict. A hand moves
over the keys in the order of insertion. It keeps the keys that were read since its last visit and evicts
the others. So an export, which reads each key once, does not evict frequently used keys.
`benchmarks/cache.py` compares hit rates.
"""

from collections import deque
from itertools import islice

__all__ = ["NOTHING", "RecordCache"]

NOTHING = b""
"""The cached value of a key that does not exist. No user's record is empty."""
_OVERHEAD_BYTES = 200
"""Overhead of an entry besides its key and value."""
_STEPS = 2000
"""The most keys that the hand visits in one call, so that no caller waits long. A call that adds much gets
two more steps for each entry that it may displace, or large batches would add more than the hand evicts."""


class RecordCache:
    """A cache that evicts entries when they exceed `bytes_max`.

    values  key -> value or NOTHING. The dict is never replaced, so readers may access it directly
    used    keys that were read since the hand visited them. Readers of `values` must add to it
    bytes   size of all entries; Invariant: only slightly more than bytes_max

    _upcoming   keys that the hand will visit next. `_shrink` appends the newest keys of `values`
    _visited  keys that the hand has already visited
    _listed  number of keys in `_upcoming` and `_visited`
    """

    __slots__ = ("_listed", "_upcoming", "_visited", "bytes", "bytes_max", "used", "values")

    def __init__(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self.values: dict[bytes, bytes] = {}
        self.used: set[bytes] = set()
        self._upcoming: deque[bytes] = deque()
        self._visited: deque[bytes] = deque()
        self.clear()

    def clear(self) -> None:
        """Remove all entries. The containers stay, because garbage collection skips only those that existed
        at the node's start (runtime/memory.py). It would block the node to visit each key in new ones."""
        self.values.clear()
        self.used.clear()
        self.bytes = 0
        self._listed = 0
        self._upcoming.clear()
        self._visited.clear()

    def update(self, items: dict[bytes, bytes], key_bytes: int, value_bytes: int) -> None:
        """Add items that were written or were read from the engine. `key_bytes` and `value_bytes` are the
        total sizes of their keys and values."""
        values = self.values
        before = len(values)
        replaced = sum(map(len, filter(None, map(values.get, items))))
        values.update(items)
        new = len(values) - before
        if new < len(items):
            key_bytes = sum(map(len, islice(reversed(values), new))) if new else 0
        added = new * _OVERHEAD_BYTES + key_bytes + value_bytes - replaced
        self.bytes += added
        if self.bytes > self.bytes_max:
            self._shrink(_STEPS + 2 * max(added, 0) // _OVERHEAD_BYTES)

    def forget(self, keys: list[bytes]) -> None:
        """Remove keys that were deleted. Otherwise a store whose keys expire would need more memory until the
        cache is full. From then on the hand evicts them, so that it need not search its lists for them."""
        if self._listed:
            self.update(dict.fromkeys(keys, NOTHING), sum(map(len, keys)), 0)
            return
        for key in keys:
            value = self.values.pop(key, None)
            if value is not None:
                self.bytes -= len(value) + len(key) + _OVERHEAD_BYTES
                self.used.discard(key)

    def _shrink(self, steps: int) -> None:
        """Move the hand until the remaining entries fit, but by no more than `steps` keys."""
        values, used, ahead = self.values, self.used, self._upcoming
        new = list(islice(reversed(values), len(values) - self._listed))
        ahead.extend(reversed(new))
        self._listed = len(values)
        for _ in range(steps):
            if self.bytes <= self.bytes_max or not values:
                return
            if not ahead:
                ahead, self._upcoming, self._visited = self._visited, self._visited, ahead
            key = ahead.popleft()
            if key in used:
                used.remove(key)
                self._visited.append(key)
            else:
                self.bytes -= len(values.pop(key)) + len(key) + _OVERHEAD_BYTES
                self._listed -= 1
