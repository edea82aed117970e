"""Splitting a shard in two. One entry of the shard's log gives its upper slots to a new shard, the *child*.

Every replica that applies the entry keeps the lower slots. The upper ones, whose data are in the same engine
already, belong to its replica of the child from then on. Nothing is copied.

 * The log decides who owns a slot: a leader runs a command only if its own slots contain the keys. Each
   change of slots raises the shard's *epoch*. The cluster's record and the nodes' maps only say where to
   ask, and the highest epoch wins.
 * No batch, transaction or change of members is under way around a split, so no outcome depends on both
   halves. Reads go on: nobody else can lead the child before this leader has applied the split, or its lease
   has ended.
 * A replica of the child takes part when its first record is durable. Otherwise a node could vote in it,
   lose power and begin it again. All members flush their engines shortly before a split, which keeps this
   short.
 * Commands of a connection behind one that moves to the child go back with it, and so keep their order.
 * A node that missed the split, and whose log no longer has it, has no replica of the child until its
   other replicas tell the node (node/services/missed_splits.py).
"""

from collections.abc import Callable, Iterator
from itertools import islice

import msgspec

from quoit.base.errors import Corruption
from quoit.data.effects import Effects
from quoit.data.keys import MAIN, is_library
from quoit.data.record import EXPIRES
from quoit.data.tally import EXPIRING, EXPIRY_S, expiry_s

__all__ = ["Census", "Split", "decode_split", "encode_split"]

_MAIN_BYTE = MAIN[0]


class Split(msgspec.Struct, frozen=True, array_like=True):
    """The data of the log entry."""

    at: int
    """The child's first slot."""
    child: int
    """The child's id."""
    counts: dict[int, int]
    """The child's counts (data/tally.py)."""


encode_split = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Split).decode


def decode_split(data: bytes) -> Split:
    """The split in the data of a log entry. Raises Corruption if it cannot be decoded."""
    try:
        return _decode(data)
    except msgspec.MsgspecError as error:
        raise Corruption(f"the entry of a split cannot be read: {error}") from error


class Census:
    """Counts a shard's keys for each slot, because each half needs its own counts.

    It reads the data as they were when it began, a few records at a time, and adds what batches change
    meanwhile.

    counts  (database, slot) -> counts (data/tally.py)
    sizes   (database, slot) -> bytes of keys, records and pages. Changes of pages are left out
    done    all records were read
    _flushed  the databases that were flushed since the beginning, so that their old records do not count
    """

    __slots__ = ("_flushed", "_pairs", "counts", "done", "sizes")

    def __init__(self, pairs: Iterator[tuple[bytes, bytes]]) -> None:
        """`pairs` are the shard's data now. Writes must not affect the iterator."""
        self._pairs = pairs
        self._flushed: set[int] = set()
        self.counts: dict[tuple[int, int], dict[int, int]] = {}
        self.sizes: dict[tuple[int, int], int] = {}
        self.done = False

    def step(self, records: int, bytes_max: int = 0) -> None:
        """Count the next few records. With `bytes_max`, it also stops when it has read so many bytes."""
        seen = size = 0
        for physical, raw in islice(self._pairs, records):
            seen += 1
            if physical[1] not in self._flushed:
                self._add(physical, raw, 1)
            size += len(physical) + len(raw)
            if 0 < bytes_max <= size:
                return
        self.done = seen < records

    def note(self, effects: Effects, get: Callable[[bytes], bytes | None]) -> None:
        """Add what a batch changes. `get` reads the engine, which has only the earlier batches."""
        flushed = {low[1] for low, _ in effects.ranges}
        if flushed:
            self._flushed |= flushed
            self.counts = {at: counts for at, counts in self.counts.items() if at[0] not in flushed}
            self.sizes = {at: size for at, size in self.sizes.items() if at[0] not in flushed}
        for physical, raw in effects.items.items():
            if physical[0] == _MAIN_BYTE:
                old = None if physical[1] in flushed else get(physical)
                if old is not None:
                    self._add(physical, old, -1)
                if raw is not None:
                    self._add(physical, raw, 1)

    def _add(self, physical: bytes, raw: bytes, sign: int) -> None:
        if is_library(physical):
            return  # Both halves get the libraries.
        db = physical[1]
        at = (db, int.from_bytes(physical[2:4], "big"))
        self.sizes[at] = self.sizes.get(at, 0) + sign * (len(physical) + len(raw))
        if physical[0] != _MAIN_BYTE:
            return
        counts = self.counts.setdefault(at, {})
        counts[db] = counts.get(db, 0) + sign
        if raw[0] & EXPIRES:
            counts[EXPIRING + db] = counts.get(EXPIRING + db, 0) + sign
            counts[EXPIRY_S + db] = counts.get(EXPIRY_S + db, 0) + sign * expiry_s(raw)

    def total(self, first: int = 0) -> dict[int, int]:
        """The counts of all slots from `first` on."""
        total: dict[int, int] = {}
        for (_, slot), counts in self.counts.items():
            if slot >= first:
                for kind, count in counts.items():
                    total[kind] = total.get(kind, 0) + count
        return {kind: count for kind, count in total.items() if count}

    def errors_of(self, counts: dict[int, int]) -> dict[int, int]:
        """What has to be added to a shard's counts to make them right. Empty if they are."""
        total = self.total()
        errors = {kind: total.get(kind, 0) - counts.get(kind, 0) for kind in total | counts}
        return {kind: error for kind, error in errors.items() if error}

    def middle(self, low: int, high: int) -> int:
        """The slot at which a shard with the slots from `low` to `high` should be cut, so that each half has
        about the same amount of data."""
        sizes: dict[int, int] = {}
        for (_, slot), size in self.sizes.items():
            sizes[slot] = sizes.get(slot, 0) + size
        half = sum(sizes.values()) // 2
        below = 0
        for slot in range(low, high):
            below += sizes.get(slot, 0)
            if below >= half and half:
                # Cut before or after this slot, whichever is closer to the middle.
                before = below - sizes.get(slot, 0)
                return slot if slot > low and half - before < below - half else slot + 1
        # The last slot has most of the data, or there are none.
        return high if half else (low + high + 1) // 2
