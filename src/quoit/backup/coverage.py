"""Finds the moments to which a restore is possible: those at which the data of every slot are known.

Usually these are all moments since the first backup. But if a log no longer has entries that the backups
lack, the shard's slots are unknown until its next base, or until the TAKE that brings them to another shard.
"""

from collections.abc import Iterable
from itertools import pairwise

import msgspec

from quoit.base.limits import SLOTS

__all__ = ["Moments", "Span", "covered", "has_all_slots", "joined"]

Moments = list[tuple[int, int]]
"""(first, last) of ranges of moments, both inclusive. They are in order, and have gaps between them."""


class Span(msgspec.Struct, frozen=True, array_like=True):
    """The data of some slots are known at all moments from `first` to `last`. All ends are inclusive."""

    slot_low: int
    slot_high: int
    first: int
    last: int

    def has_start_of(self, other: "Span") -> bool:
        """Whether it has all slots of the other span at that one's first moment."""
        has_slots = self.slot_low <= other.slot_low and other.slot_high <= self.slot_high
        return has_slots and self.first <= other.first <= self.last


def has_all_slots(ranges: Iterable[tuple[int, int]]) -> bool:
    """Whether each slot is in one of these ranges (first, last)."""
    following = 0
    for low, high in sorted(ranges):
        if low <= following:
            following = max(following, high + 1)
    return following >= SLOTS


def covered(spans: list[Span], first: int, last: int) -> Moments:
    """The moments from `first` to `last` at which the spans have all slots."""
    spans = _merged(spans)
    edges = {first, last + 1}
    edges.update(
        edge for one in spans for edge in (one.first, one.last + 1) if first < edge <= last
    )
    return joined(
        (begin, end - 1)
        for begin, end in pairwise(sorted(edges))
        if has_all_slots(
            (one.slot_low, one.slot_high) for one in spans if one.first <= begin <= one.last
        )
    )


def _merged(spans: list[Span]) -> list[Span]:
    """Joins the spans that have the same slots. A backup has one for each part of each log, and `covered`
    takes quadratic time."""
    moments: dict[tuple[int, int], list[tuple[int, int]]] = {}
    for one in spans:
        moments.setdefault((one.slot_low, one.slot_high), []).append((one.first, one.last))
    return [Span(*slots, *pair) for slots, ranges in moments.items() for pair in joined(ranges)]


def joined(ranges: Iterable[tuple[int, int]]) -> Moments:
    """The moments that are in any of these ranges."""
    found: Moments = []
    for first, last in sorted(ranges):
        if found and first <= found[-1][1] + 1:
            found[-1] = (found[-1][0], max(found[-1][1], last))
        elif first <= last:
            found.append((first, last))
    return found
