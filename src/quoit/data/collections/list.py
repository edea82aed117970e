"""A list of values. The record contains [next free page number, root of the tree] (tree.py)."""

from collections.abc import Iterable, Iterator
from itertools import islice

import msgspec

from quoit.data.collections.pages import INLINE_BYTES, PAGE_BYTES, Collection
from quoit.data.collections.tree import Inner, Leaf, Tree
from quoit.data.record import LIST
from quoit.data.view import View

__all__ = ["List"]

_VALUES_PER_PAGE = 16
"""A rough estimate for short values."""
_VALUE_HEAD_BYTES = 2
_DELETION_BYTES = 32
"""What the deletion of a page takes in a batch."""

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(tuple[int, Leaf | Inner]).decode


class List(Collection):
    """Ranks count from 0 and must exist. Do not change the list while iterating over it."""

    __slots__ = ("_tree",)

    def __init__(self, view: View, db: int, key: bytes) -> None:
        """Raises CommandError if the key holds another type."""
        super().__init__(view, db, key, LIST)
        next_, root = _decode(self.payload) if self.payload else (1, None)
        self._tree = Tree(self.pages, 0, next_, root, sorted_=False)

    def __len__(self) -> int:
        return len(self._tree)

    def numbers_used(self) -> int:
        """See Collection."""
        return self._tree.next

    def stored_pages(self) -> Iterator[tuple[bytes, bytes]]:
        """See Collection."""
        return self._tree.stored_pages()

    def about_bytes(self) -> int:
        """See Collection."""
        return self._tree.about_bytes()

    def end_pages(self) -> list[tuple[bytes, bytes]]:
        """(address, page) of the pages that a push or a single pop needs."""
        return self._tree.end_pages()

    def walk(self, rank: int = 0) -> Iterator[bytes]:
        """The values, starting at a rank."""
        return self._tree.walk(rank)

    def walk_back(self, rank: int) -> Iterator[bytes]:
        """The values in reverse order, starting at a rank."""
        return self._tree.walk_back(rank)

    def slice(self, first: int, end: int) -> list[bytes]:
        """The values with first <= rank < end."""
        return self._tree.slice(first, end)

    def insert(self, rank: int, values: list[bytes]) -> None:
        """Insert values before the one at `rank`, or at the end if `rank` is the length."""
        self.splice(rank, 0, values)

    def splice(self, rank: int, gone: int, values: list[bytes]) -> None:
        """Replace `gone` values, starting at a rank, by others."""
        self.changed = True
        self._tree.splice(rank, gone, values)

    def take(self, rank: int) -> bytes:
        """Remove the value at a rank and return it."""
        self.changed = True
        return self._tree.take(rank)

    def keep(self, first: int, end: int) -> None:
        """Remove all values except those with first <= rank < end."""
        length = len(self)
        kept = max(end - first, 0)
        # Writing the remaining pages again is cheaper than deleting many more.
        is_mostly_gone = kept < length // 2 and self.pages.generation
        in_place_bytes = (length - kept) * _DELETION_BYTES + INLINE_BYTES
        if is_mostly_gone and self._replace(islice(self.walk(first), kept), in_place_bytes):
            return
        if end < length:
            self.splice(end, length - end, [])
        if first:
            self.splice(0, min(first, len(self)), [])

    def drop(self, ranks: list[int]) -> None:
        """Remove the values at several ranks, which must be in ascending order."""
        if len(ranks) * _VALUES_PER_PAGE > len(self):
            # Nearly every page changes, so write the whole list again instead of one page per value.
            gone = set(ranks)
            rest = (value for rank, value in enumerate(self.walk()) if rank not in gone)
            if self._replace(rest, len(ranks) * PAGE_BYTES + INLINE_BYTES):
                return
        for rank in reversed(ranks):
            self.splice(rank, 1, [])

    def _replace(self, values: Iterable[bytes], in_place_bytes: int) -> bool:
        """Write the list anew with these values. Return False and change nothing if they fit into no batch,
        or take more than changing the old pages would at most."""
        # An eighth is for the addresses of the pages.
        room = min(self.view.bytes_max // 8 * 7, in_place_bytes)
        found = []
        for value in values:
            room -= len(value) + _VALUE_HEAD_BYTES
            if room < 0:
                return False
            found.append(value)
        self.pages.start_over()
        self._tree = Tree(self.pages, 0, sorted_=False)
        self.splice(0, 0, found)
        return True

    def save(self) -> None:
        """Write all changes. If the list is empty, delete the key."""
        if not self.changed:
            return
        if not len(self):
            self._delete()
            return
        tree = self._tree
        root = tree.pack(PAGE_BYTES if self.pages.generation else INLINE_BYTES)
        self._put(b"\x92" + _encode(tree.next) + root)
