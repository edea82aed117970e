"""The order of keys in memory. It is kept in short blocks, so that a change moves only a few keys."""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterable, Iterator
from itertools import chain

__all__ = ["SortedKeys"]

_BLOCK_KEYS = 256
"""A new block has so many keys. It is split when it has twice as many."""


class SortedKeys:
    """Distinct keys in ascending order. Iterators are valid until the next change.

    _blocks  sorted lists; Invariant: there is at least one, and only the first may be empty
    _bounds  for each block but the first, the least key that belongs into it
    """

    __slots__ = ("_blocks", "_bounds")

    def __init__(self, keys: Iterable[bytes] = ()) -> None:
        ordered = sorted(keys)
        starts = range(0, len(ordered) or 1, _BLOCK_KEYS)
        self._blocks = [ordered[at : at + _BLOCK_KEYS] for at in starts]
        self._bounds = ordered[_BLOCK_KEYS::_BLOCK_KEYS]

    def __iter__(self) -> Iterator[bytes]:
        return chain.from_iterable(self._blocks)

    def between(self, low: bytes, high: bytes, *, reverse: bool = False) -> Iterator[bytes]:
        """The keys with low <= key < high."""
        if low >= high:
            return iter(())
        (first, start), (last, end) = self._find(low), self._find(high)
        parts = self._blocks[first : last + 1]
        if first == last:
            parts[0] = parts[0][start:end]
        else:
            parts[0], parts[-1] = parts[0][start:], parts[-1][:end]
        return chain.from_iterable(map(reversed, parts[::-1]) if reverse else parts)

    def add(self, key: bytes) -> None:
        """Add a key that is not here yet."""
        number = bisect_right(self._bounds, key)
        block = self._blocks[number]
        insort(block, key)
        if len(block) >= 2 * _BLOCK_KEYS:
            self._blocks[number : number + 1] = block[:_BLOCK_KEYS], block[_BLOCK_KEYS:]
            self._bounds.insert(number, block[_BLOCK_KEYS])

    def remove(self, key: bytes) -> None:
        """Remove a key that is here."""
        number, at = self._find(key)
        self._cut(number, at, at + 1)

    def remove_between(self, low: bytes, high: bytes) -> None:
        """Remove the keys with low <= key < high."""
        (first, start), (last, end) = self._find(low), self._find(high)
        for number in range(last, first - 1, -1):
            self._cut(number, start if number == first else 0, end if number == last else None)

    def _find(self, key: bytes) -> tuple[int, int]:
        """(block, position) at which the key is or would be."""
        number = bisect_right(self._bounds, key)
        return number, bisect_left(self._blocks[number], key)

    def _cut(self, number: int, start: int, end: int | None) -> None:
        del self._blocks[number][start:end]
        if number and not self._blocks[number]:
            del self._blocks[number], self._bounds[number - 1]
