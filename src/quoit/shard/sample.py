"""Estimates the size of a shard from its first records. Records are ordered by the hashes of their keys, so
these are a fair sample."""

from collections.abc import Iterator
from contextlib import suppress
from itertools import islice

import msgspec

from quoit.data.collections import open_collection
from quoit.data.errors import CommandError
from quoit.data.keys import MAIN, position_of, shard_ranges, split_physical
from quoit.data.record import PAGED, TYPE
from quoit.shard.replica import Replica

__all__ = ["RECORDS", "Sample", "take_sample"]

RECORDS = 200
_READ_BYTES_MAX = 4 * 1024 * 1024
_PAGED_COST_BYTES = 64 * 1024
"""To estimate the pages of a value counts as reading so many bytes."""


class Sample(msgspec.Struct):
    """mean   the usual size of a key with its value, in bytes
    extra  by how much the values in the slot with the largest one exceed that. They count only once, or one
           large value would stand for thousands
    keys   how many keys the shard had
    """

    mean: float
    extra: float
    at_us: int
    keys: int

    def bytes_of(self, keys: int) -> int:
        """The size of the shard if it has so many keys now."""
        return max(0, int(keys * self.mean + self.extra)) if keys else 0


def take_sample(replica: Replica, keys: int, now_us: int) -> Sample:
    """A sample of a shard that has so many keys."""
    sizes = list(islice(_sizes(replica), RECORDS))
    if not sizes:
        return Sample(0.0, 0.0, now_us, keys)
    _, heavy = max(sizes)
    usual = [size for size, slot in sizes if slot != heavy] or [size for size, _ in sizes]
    mean = sum(usual) / len(usual)
    return Sample(mean, sum(size - mean for size, _ in sizes), now_us, keys)


def _sizes(replica: Replica) -> Iterator[tuple[int, int]]:
    """(bytes, slot) of the first keys, with their pages."""
    view, left = replica.view, _READ_BYTES_MAX
    for low, high in shard_ranges(replica.state.slot_low, replica.state.slot_high):
        # A scan would first move the engine's whole buffer, for which clients would wait.
        for physical, raw in replica.engine.walk(low, high) if low.startswith(MAIN) else ():
            size = len(physical) + len(raw)
            left -= size
            if raw[0] & PAGED:
                left -= _PAGED_COST_BYTES
                view.begin_read(lambda: 0)  # Expired keys take room, too.
                with suppress(CommandError):  # The disk has lost its pages.
                    size += open_collection(
                        view, *split_physical(physical), raw[0] & TYPE
                    ).about_bytes()
            yield size, position_of(physical) >> 32
            if left <= 0:
                return
