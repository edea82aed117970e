"""Estimates the size of a shard from its first records. Within a database, records are ordered by the hashes
of their keys, so these are a fair sample of the lowest database."""

from collections.abc import Iterator
from contextlib import suppress
from itertools import islice

import msgspec

from quoit.data.collections import open_collection
from quoit.data.errors import CommandError
from quoit.data.keys import MAIN, position_of, shard_ranges, split_physical
from quoit.data.record import PAGED, TYPE
from quoit.data.view import View
from quoit.shard.replica import Replica

__all__ = ["RECORDS", "Sample", "take_sample"]

RECORDS = 200
_READ_BYTES_MAX = 4 * 1024 * 1024
_PAGED_COST_BYTES = 64 * 1024
"""To estimate the pages of a value counts as reading at least so many bytes."""
_PAGED_COST_BYTES_MAX = _READ_BYTES_MAX // 8
"""It counts as no more than these, so that one value with large elements does not stand for all others."""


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
    """(bytes, slot) of the first keys, with their pages. When enough pages were read, further values with
    pages count like earlier ones. The sample goes on, because many small keys may follow."""
    left = left_for_pages = _READ_BYTES_MAX
    estimates: list[tuple[int, int]] = []
    for low, high in shard_ranges(replica.state.slot_low, replica.state.slot_high):
        # A scan would first move the engine's whole buffer, for which clients would wait.
        for physical, raw in replica.engine.walk(low, high) if low.startswith(MAIN) else ():
            size, slot = len(physical) + len(raw), position_of(physical) >> 32
            left -= size
            if raw[0] & PAGED:
                left -= _PAGED_COST_BYTES
                if left_for_pages > 0:
                    pages_bytes, read_bytes = _estimate_pages(replica, physical, raw[0] & TYPE)
                    estimates.append((pages_bytes, slot))
                    left_for_pages -= min(max(read_bytes, _PAGED_COST_BYTES), _PAGED_COST_BYTES_MAX)
                elif alike := _comparable(estimates, slot):
                    pages_bytes = sum(alike) // len(alike)
                else:
                    return
                size += pages_bytes
            yield size, slot
            if left <= 0:
                return


def _comparable(estimates: list[tuple[int, int]], slot: int) -> list[int]:
    """The sizes that may stand for a value in `slot`. Those in the slot with the largest one stand only for
    that slot."""
    _, heavy = max(estimates)
    return [size for size, other in estimates if (other == heavy) == (slot == heavy)]


def _estimate_pages(replica: Replica, physical: bytes, type_: int) -> tuple[int, int]:
    """(about how many bytes the pages of a key take, how many were read to find that out)."""
    size = read_bytes = 0

    def read(address: bytes) -> bytes | None:
        nonlocal read_bytes
        raw = replica.engine.read(address)
        read_bytes += len(raw or b"")
        return raw

    view = View(read, replica.engine.walk, replica.state.slot_low, replica.state.slot_high)
    view.begin_read(lambda: 0)  # Expired keys take room, too.
    with suppress(CommandError):  # The disk has lost its pages.
        size = open_collection(view, *split_physical(physical), type_).about_bytes()
    return size, read_bytes
