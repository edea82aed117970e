"""A sorted set: members with scores, ordered by score and then by member.

    record without pages   {member: score}
    record with pages      [members, bytes, pages, next free page number, root of the tree]

A large set stores each member twice. Part 0 maps members to scores (buckets.py), and part 1 contains the
order (tree.py), with entries of the form `score member`. A score is encoded in eight bytes that sort like
the number: a double with its sign bit flipped, or with all bits flipped if it is negative."""

import struct
from bisect import bisect_left
from collections.abc import Callable, Iterator
from itertools import chain, islice
from math import expm1

import msgspec

from quoit.base import limits
from quoit.data.collections.buckets import Buckets
from quoit.data.collections.pages import INLINE_BYTES, PAGE_BYTES, Collection
from quoit.data.collections.tree import Inner, Leaf, Tree
from quoit.data.deadline import WALK_WORK, counted, sorted_in_runs
from quoit.data.errors import BatchFull
from quoit.data.record import SORTED_SET
from quoit.data.view import View

__all__ = ["SCORE_BYTES", "SortedSet", "after_score", "pack_score", "unpack_score"]

SCORE_BYTES = 8
_ALL = (1 << 64) - 1
_SIGN = 1 << 63
_double = struct.Struct(">d")
_CHANGE_BYTES = 40
"""What a changed page takes in a batch besides its content, with its share of the changes in part 1."""
_PAGE_BYTES_MIN = 27
"""What a changed page takes in a batch even if it is empty."""
_HEADS_BYTES = 3
"""What each of the two parts needs at least for a member, besides its name and score."""
_SURELY = 0.8
"""The estimate of `droppable` may be wrong by the rest."""

_encode = msgspec.msgpack.Encoder().encode
_decode_small = msgspec.msgpack.Decoder(dict[bytes, bytes]).decode
_decode_large = msgspec.msgpack.Decoder(tuple[int, int, int, int, Leaf | Inner]).decode


def pack_score(score: float) -> bytes:
    """The encoded score. -0 is encoded as 0."""
    bits = int.from_bytes(_double.pack(score + 0.0), "big")
    return (bits ^ _ALL if bits & _SIGN else bits | _SIGN).to_bytes(SCORE_BYTES, "big")


def after_score(score: float) -> bytes:
    """The smallest bytes that are greater than every entry with this score."""
    return (int.from_bytes(pack_score(score), "big") + 1).to_bytes(SCORE_BYTES, "big")


def unpack_score(packed: bytes) -> float:
    """The score at the beginning of an entry."""
    bits = int.from_bytes(packed[:SCORE_BYTES], "big")
    number: float = _double.unpack(
        (bits ^ _SIGN if bits & _SIGN else bits ^ _ALL).to_bytes(SCORE_BYTES, "big")
    )[0]
    return number


class SortedSet(Collection):
    """Do not change the set while iterating over it.

    _sorted  the ordered entries of a small set, computed on demand
    """

    __slots__ = ("_order", "_scores", "_small", "_sorted")

    def __init__(self, view: View, db: int, key: bytes) -> None:
        """Raises CommandError if the key holds another type."""
        super().__init__(view, db, key, SORTED_SET)
        self._small: dict[bytes, bytes] = {}
        self._sorted: list[bytes] | None = None
        self._scores: Buckets | None = None
        self._order = Tree(self.pages, 1, sorted_=True)
        if self.pages.generation:
            count, size, width, next_, root = _decode_large(self.payload)
            self._scores = Buckets(self.pages, 0, count, size, width)
            self._order = Tree(self.pages, 1, next_, root, sorted_=True)
        elif self.payload:
            self._small = _decode_small(self.payload)

    def __len__(self) -> int:
        return len(self._small) if self._scores is None else self._scores.count

    def least_bytes(self) -> int:
        """See Collection."""
        return 0 if self._scores is None else self._scores.size

    def numbers_used(self) -> int:
        """See Collection."""
        return self._order.next

    def stored_pages(self) -> Iterator[tuple[bytes, bytes]]:
        """See Collection."""
        # The order comes first. Callers may stop early, and the table can have many empty pages in a row.
        yield from self._order.stored_pages()
        if self._scores is not None:
            yield from self._scores.stored_pages()

    def about_bytes(self) -> int:
        """See Collection."""
        return 0 if self._scores is None else self._scores.about_bytes() + self._order.about_bytes()

    # Reading

    def _packed(self, member: bytes) -> bytes | None:
        return self._small.get(member) if self._scores is None else self._scores.get(member)

    def _entries(self) -> list[bytes]:
        if self._sorted is None:
            self._sorted = sorted([score + member for member, score in self._small.items()])
        return self._sorted

    def get(self, member: bytes) -> float | None:
        """The score of a member, or None if the member does not exist."""
        packed = self._packed(member)
        return None if packed is None else unpack_score(packed)

    def rank(self, member: bytes) -> int | None:
        """The rank of a member, or None if the member does not exist."""
        packed = self._packed(member)
        return None if packed is None else self.count_below(packed + member)

    def count_below(self, entry: bytes) -> int:
        """The number of entries (`score member`) that are less than `entry`, which need not exist."""
        if self._scores is None:
            return bisect_left(self._entries(), entry)
        return self._order.rank(entry)

    def walk(self, rank: int = 0, sure: int = 0) -> Iterator[tuple[bytes, float]]:
        """Members with scores, starting at a rank. For `sure` see `Tree.walk`."""
        self.view.spend(WALK_WORK)
        found = self._entries()[rank:] if self._scores is None else self._order.walk(rank, sure)
        for entry in found:
            yield entry[SCORE_BYTES:], unpack_score(entry)

    def walk_back(self, rank: int, sure: int = 0) -> Iterator[tuple[bytes, float]]:
        """Members with scores in reverse order, starting at a rank. For `sure` see `Tree.walk`."""
        if self._scores is None:
            found = reversed(self._entries()[: rank + 1])
        else:
            found = self._order.walk_back(rank, sure)
        for entry in found:
            yield entry[SCORE_BYTES:], unpack_score(entry)

    def scan(
        self, place: int, count: int, matches: Callable[[bytes], bool] | None = None
    ) -> tuple[int, dict[bytes, float]]:
        """(next place, matching members with scores). See `LinearHash.scan`."""
        if self._scores is None:
            return 0, {one: score for one, score in self.walk() if matches is None or matches(one)}
        found: dict[bytes, float] = {}

        def visit(page: dict[bytes, bytes]) -> None:
            for member, score in page.items():
                if matches is None or matches(member):
                    found[member] = unpack_score(score)

        return self._scores.scan(place, count, visit), found

    def has_long_members(self) -> bool:
        """See `LinearHash.has_long_items`."""
        return self._scores is not None and self._scores.has_long_items()

    # Writing

    def set(self, member: bytes, score: float) -> float | None:
        """Set the score of a member and return the old one."""
        packed = pack_score(score)
        scores = self._scores
        old = self._small.get(member) if scores is None else scores.set(member, packed)
        if old == packed:
            return score
        self.changed = True
        if scores is None:
            self._small[member] = packed
            self._sorted = None
        else:
            if old is not None:
                self._order.remove(old + member)
            self._order.add(packed + member)
        return None if old is None else unpack_score(old)

    def remove(self, member: bytes) -> float | None:
        """Remove a member and return its score, or None if the member did not exist."""
        if self._scores is None:
            old = self._small.pop(member, None)
            self._sorted = None
        else:
            old = self._scores.remove(member)
            if old is not None:
                self._order.remove(old + member)
        self.changed = self.changed or old is not None
        return None if old is None else unpack_score(old)

    def drop(self, first: int, end: int) -> list[tuple[bytes, float]]:
        """Remove the members with first <= rank < end and return them with their scores."""
        if first >= end:
            return []
        self.changed = True
        if self._scores is None:
            gone = self._entries()[first:end]
            for entry in gone:
                del self._small[entry[SCORE_BYTES:]]
            self._sorted = None
        else:
            if end - first == 1:
                entry = self._order.take(first)
                self._scores.remove(entry[SCORE_BYTES:])
                return [(entry[SCORE_BYTES:], unpack_score(entry))]
            gone = self._order.slice(first, end)
            if not self._keep_others(first, end):
                self._order.splice(first, end - first, [])
                for entry in gone:
                    self._scores.remove(entry[SCORE_BYTES:])
        entries = counted(gone, self.view.spend)
        return [(entry[SCORE_BYTES:], unpack_score(entry)) for entry in entries]

    def discard(self, first: int, end: int) -> None:
        """Like `drop`, but returns nothing. If nearly all members go, it does not read them.
        Raises BatchFull at once if it would do so after much work."""
        scores, length, count = self._scores, len(self), end - first
        if scores is not None:
            if self._keep_others(first, end):
                return
            rest_bytes = (length - count) * (SCORE_BYTES + _HEADS_BYTES)
            size = (scores.width * _PAGE_BYTES_MIN + rest_bytes) * -expm1(-count / scores.width)
            if count > length // 2:
                size = max(size, count * _CHANGE_BYTES)
            if size > self.view.bytes_max:
                raise BatchFull
        self.drop(first, end)

    def _keep_others(self, first: int, end: int) -> bool:
        """Write the members outside a range of ranks to new pages, if they are the minority, fit into a
        batch, and are so short that this is cheaper than changing the old pages. Returns whether it did."""
        if self._scores is None or end - first <= len(self) // 2:
            return False
        # Removals from the old pages write each member that stays at most once, and work on a page each.
        in_place = self._scores.size + (end - first) * PAGE_BYTES
        others = self._others(first, end, min(in_place, self.view.bytes_max))
        if others is not None:
            self._start_over({entry[SCORE_BYTES:]: entry[:SCORE_BYTES] for entry in others})
        return others is not None

    def _others(self, first: int, end: int, room: float) -> list[bytes] | None:
        """The entries outside a range of ranks, or None if their pages would take more than `room` bytes."""
        order, found = self._order, []
        for entry in chain(islice(order.walk(0, first), first), order.walk(end, len(self) - end)):
            room -= 2 * (len(entry) + _HEADS_BYTES)
            if room < 0:
                return None
            found.append(entry)
        return found

    def droppable(self, first: int, count: int, bytes_max: int) -> int:
        """How many of `count` members from a rank on `discard` can remove, if the changes may have about
        `bytes_max`: all of them, or a small part. Each may be in another page of part 0. Without a deadline,
        it also returns a part if removing all of them one by one would take long."""
        if self._scores is None or not count:
            return count
        scores, length = self._scores, len(self)
        page_bytes = scores.about_bytes() / scores.width
        left = (length - count) / length
        room, end = bytes_max * _SURELY, first + count
        # The members that stay may be longer than the others. Where that matters, read the smaller group.
        # A transaction or script, which has a deadline, cannot work in parts. So it tries what may fit.
        may_try = self.view.deadline is not None
        if count > length // 2:
            size = 2 * scores.about_bytes()
            fits = size <= room or (
                size * left <= room and (may_try or self._others(first, end, room) is not None)
            )
        elif count > limits.REMOVED_MEMBERS_MAX and not may_try:
            fits = False
        else:
            pages = scores.width * -expm1(-count / scores.width)
            left_max = (room / pages - _CHANGE_BYTES) / page_bytes
            if left <= left_max < 1 and not may_try:
                left = (
                    1 - sum(map(len, islice(self._order.walk(first, count), count))) / scores.size
                )
            fits = left <= left_max
        if fits:
            return count
        step_bytes = min(limits.BATCH_BYTES_MAX, bytes_max // 2)
        return max(min(count, length // 2, int(step_bytes / (page_bytes + _CHANGE_BYTES))), 1)

    def replace(self, scores: dict[bytes, float]) -> None:
        """Replace all members."""
        pairs = counted(scores.items(), self.view.spend)
        self._start_over({member: pack_score(score) for member, score in pairs})

    def _start_over(self, small: dict[bytes, bytes]) -> None:
        self.changed = True
        self._small = small
        self._sorted = None
        self._scores = None
        self.pages.start_over()
        self._order = Tree(self.pages, 1, sorted_=True)

    def save(self) -> None:
        """Write all changes. If the set is empty, delete the key."""
        if not self.changed:
            return
        if not len(self):
            self._delete()
            return
        if self._scores is None:
            payload = _encode(self._small)
            if len(payload) <= INLINE_BYTES:
                self._put(payload)
                return
            entries = (score + member for member, score in self._small.items())
            ordered = sorted_in_runs(entries, self.view.spend)
            self._scores = Buckets(self.pages, 0)
            self._scores.update(self._small)
            self._order.splice(0, 0, ordered)
        scores, order = self._scores, self._order
        root = order.pack(PAGE_BYTES)
        scores.pack()
        head = (scores.count, scores.size, scores.width, order.next)
        self._put(b"\x95" + b"".join(map(_encode, head)) + root)
