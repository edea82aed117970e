"""Counts durations in fixed buckets, so that counts of several nodes or periods can be combined."""

from bisect import bisect_left
from collections.abc import Iterable, Sequence
from itertools import zip_longest

__all__ = ["BOUNDS_US", "Histogram", "added", "percentile_ms", "since"]

BOUNDS_US: tuple[int, ...] = tuple(
    round(one * 10**power) for power in range(1, 7) for one in (1, 1.5, 2.5, 3.5, 5, 7)
)
"""The upper bound of each bucket but the last, which has none. Nodes exchange counts without the bounds, so
these must never change."""


class Histogram:
    """counts  how many durations fell into each bucket
    sum_us  the sum of all durations
    """

    __slots__ = ("counts", "sum_us")

    def __init__(self) -> None:
        self.counts = [0] * (len(BOUNDS_US) + 1)
        self.sum_us = 0

    def add(self, took_us: int) -> None:
        """Count one duration."""
        self.counts[bisect_left(BOUNDS_US, took_us)] += 1
        self.sum_us += took_us


def since(before: Sequence[int], now: Sequence[int]) -> list[int]:
    """What was counted between two looks at the same histogram."""
    return [max(0, new - old) for old, new in zip_longest(before, now, fillvalue=0)]


def added(histograms: Iterable[Sequence[int]]) -> list[int]:
    """The counts of several histograms together."""
    return [sum(counts) for counts in zip_longest(*histograms, fillvalue=0)]


def percentile_ms(counts: Sequence[int], share: float) -> float | None:
    """The duration below which this share of all lies, interpolated in its bucket; None if there are none."""
    left = share * sum(counts)
    if left <= 0:
        return None
    for low, high, count in zip((0, *BOUNDS_US), BOUNDS_US, counts, strict=False):
        if count >= left:
            return round((low + (high - low) * left / count) / 1000, 3)
        left -= count
    return BOUNDS_US[-1] / 1000
