"""Estimates the size of a shard from the first records of each database. They are ordered by the hashes of
their keys, so these are a fair sample."""

from collections.abc import Iterator
from contextlib import suppress
from itertools import islice

import msgspec

from quoit.data.collections import open_collection
from quoit.data.errors import CommandError
from quoit.data.keys import MAIN, database_ranges, position_of, split_physical
from quoit.data.record import PAGED, TYPE
from quoit.data.tally import keys_of_databases
from quoit.shard.replica import Replica

__all__ = ["RECORDS", "Sample", "take_sample"]

RECORDS = 200
_READ_BYTES_MAX = 4 * 1024 * 1024
_PAGED_COST_BYTES = 64 * 1024
"""To estimate the pages of a value counts as reading so many bytes."""
_SHARE_MIN = 0.1
"""Databases share the work on pages by their numbers of keys, but each gets at least this part. The lowest
one always gets the full amount, because only database 0 can be divided by a split."""


class Sample(msgspec.Struct):
    """mean   the usual size of a key with its value, in bytes
    extra  by how much the unusual values exceed that: the largest one, those with its tag, and those of
           other databases. They count only once, or one large value would stand for thousands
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
    parts: list[Sample] = []
    for db, count in sorted(keys_of_databases(replica.state.counts).items()):
        if count > 0:
            share = max(count / max(keys, count), _SHARE_MIN) if parts else 1.0
            parts.append(_of_database(replica, db, count, share))
    # New keys probably go to the lowest or the fullest database. A mean that is too large would cause a
    # needless split, while a small one only delays a split until the next sample.
    mean = min(parts[0].mean, max(parts, key=lambda part: part.keys).mean) if parts else 0.0
    extra = sum(part.extra + part.keys * (part.mean - mean) for part in parts)
    return Sample(mean, extra, now_us, keys)


def _of_database(replica: Replica, db: int, keys: int, share: float) -> Sample:
    sizes = list(islice(_sizes(replica, db, share, replica.state.slot_low), RECORDS))
    if not sizes:
        return Sample(0.0, 0.0, 0, keys)
    _, heavy = max(sizes)
    tagged = sum(group == heavy for _, group in sizes)
    if not db and sizes[-1][1] == heavy < replica.state.slot_high and 1 < tagged < len(sizes):
        # The sample has ended within a tag. Only the next slots show whether such tags are usual.
        sizes += islice(_sizes(replica, db, share, heavy + 1), RECORDS)
        _, heavy = max(sizes)
    usual = [size for size, group in sizes if group != heavy] or [size for size, _ in sizes]
    mean = sum(usual) / len(usual)
    return Sample(mean, sum(size - mean for size, _ in sizes), 0, keys)


def _sizes(replica: Replica, db: int, share: float, slot: int) -> Iterator[tuple[int, int]]:
    """(bytes with pages, group) of the first keys from `slot` on. In database 0, the keys of a slot form a
    group, because a tag can bring related ones together. Any other database has only one slot, so each key
    stands alone."""
    view, left = replica.view, _READ_BYTES_MAX
    for low, high in database_ranges(db, slot, replica.state.slot_high):
        # A scan would first move the engine's whole buffer, for which clients would wait.
        for physical, raw in replica.engine.walk(low, high) if low.startswith(MAIN) else ():
            size = len(physical) + len(raw)
            # If one value could end the sample, it might stand for all others.
            left -= min(size, _READ_BYTES_MAX // 2)
            if raw[0] & PAGED:
                left -= int(_PAGED_COST_BYTES / share)
                view.begin_read(lambda: 0)  # Expired keys take room, too.
                with suppress(CommandError):  # The disk has lost its pages.
                    size += open_collection(
                        view, *split_physical(physical), raw[0] & TYPE
                    ).about_stored_bytes()
            yield size, position_of(physical) >> (0 if db else 32)
            if left <= 0:
                return
