"""An index by prefix. It finds the subscriptions that may match a name without scanning all of them."""

from collections.abc import Hashable
from typing import Generic, TypeVar

__all__ = ["Prefixes"]

_Item = TypeVar("_Item", bound=Hashable)

_BYTES_MAX = 128
"""The rest of a prefix is ignored, so that a search needs no more lookups than this."""


class Prefixes(Generic[_Item]):
    """Items, each filed under one or more prefixes.

    _tables  length -> prefix -> item -> `_added` when it came. Invariant: no inner dict is empty
    """

    __slots__ = ("_added", "_tables")

    def __init__(self) -> None:
        self._tables: dict[int, dict[bytes, dict[_Item, int]]] = {}
        self._added = 0

    def add(self, prefix: bytes, item: _Item) -> None:
        """File the item under this prefix, unless it is there."""
        prefix = prefix[:_BYTES_MAX]
        self._added += 1
        items = self._tables.setdefault(len(prefix), {}).setdefault(prefix, {})
        items.setdefault(item, self._added)

    def discard(self, prefix: bytes, item: _Item) -> None:
        """Remove the item from this prefix, if it is there."""
        prefix = prefix[:_BYTES_MAX]
        table = self._tables.get(len(prefix), {})
        if item in table.get(prefix, ()):
            del table[prefix][item]
            if not table[prefix]:
                del table[prefix]
            if not table:
                del self._tables[len(prefix)]

    def candidates(self, name: bytes) -> list[_Item]:
        """The items with whose prefix `name` may begin, the oldest first. The caller has to check them."""
        found: dict[_Item, int] = {}
        for length, table in self._tables.items():
            if length <= len(name) and (items := table.get(name[:length])):
                found.update(items)
        return sorted(found, key=found.__getitem__) if len(found) > 1 else list(found)
