"""Effects: the changes that one batch of commands made. The log and the other replicas get nothing else.

They are encoded as a msgpack array that starts with the format number 1:

    [1, stamp_ms, seq, {count: change}, [[low, high], ...], {engine key: record, page or nil},
     expiring, {engine key: intent or decision, or nil}, {engine key: receipt, or nil}, moment]

nil deletes an engine key. If that is a generation prefix (keys.py), it deletes all pages of the generation.

Measured for 100 records of 137 bytes: a map encodes in 2.5 us and decodes in 7 us, two columns of
keys and records in 6.3 and 14.7 us.

While commands run, the view maintains an upper bound of the encoded size, so that a batch can end before it
exceeds limits.ENTRY_BYTES_MAX. The bound is HEAD_BYTES_MAX, and for each item the size of its key and record
plus ITEM_HEAD_BYTES_MAX.
"""

from collections.abc import Callable, Iterable, Mapping

import msgspec

from quoit.base import limits
from quoit.base.check import invariant
from quoit.base.errors import Corruption
from quoit.data.keys import MAIN, index_key
from quoit.data.record import INDEXED, expiry_of, field_expiry_of
from quoit.data.tally import keys_of_databases

__all__ = [
    "HEAD_BYTES_MAX",
    "ITEM_HEAD_BYTES_MAX",
    "WHOLE",
    "Effects",
    "decode_effects",
    "encode_effects",
    "index_keys",
]

HEAD_BYTES_MAX = 2048
"""Upper bound for all but the items. There are 17 databases, each with three counts and two ranges."""
ITEM_HEAD_BYTES_MAX = 10
"""Upper bound for the two lengths that precede an item's key and record."""

Group = tuple[list[tuple[bytes, bytes]], dict[bytes, bytes | None]]
"""(ranges to delete first, items to write or, if None, delete). See storage/api.py."""

WHOLE = b"k"
"""See `index_keys`."""

_MAIN_BYTE = MAIN[0]


class Effects(msgspec.Struct, array_like=True, gc=False, tag=1):
    """The changes of one batch. Ranges are deleted before items are written."""

    stamp_ms: int
    """The leader's Unix time in milliseconds when the batch ran. It never runs backwards within a shard."""
    seq: int
    """The shard's write counter after the batch."""
    counts: dict[int, int]
    """Changes of the shard's counts (see tally.py)."""
    ranges: list[tuple[bytes, bytes]]
    items: dict[bytes, bytes | None]
    expiring: bool
    """Whether an item, or the record that it replaces or deletes, has an expiry time in the expiry index.
    Leaders of older releases ignore the replaced records."""
    transactions: dict[bytes, bytes | None] = {}
    """Changes of the records of transactions over several shards (shard/intents.py)."""
    receipts: dict[bytes, bytes | None] = {}
    """What writes were answered (shard/receipts.py). Releases up to f19666d do not read it."""
    moment: int = 0
    """The batch's place in the history of all shards (shard/history_clock.py); 0 below level 8."""

    def count_into(self, counts: dict[int, int]) -> None:
        """Add the changes to a shard's counts, which never contain zeros."""
        for db, delta in self.counts.items():
            total = counts.get(db, 0) + delta
            if total:
                counts[db] = total
            else:
                counts.pop(db, None)

    def outdated_index(self, get: Callable[[bytes], bytes | None]) -> dict[bytes, bytes | None]:
        """The deletions of the index entries of all records that these effects replace or delete. They must
        be written before `groups`, which may add the same entries again. `get` reads the engine, which must
        have all earlier effects."""
        if not self.expiring:
            return {}
        items = [physical for physical in self.items if physical[0] == _MAIN_BYTE]
        if not self.ranges and len(items) == sum(keys_of_databases(self.counts).values()):
            return {}  # all of them are new keys
        # One after the other, because the old records together may not fit into the memory.
        return dict.fromkeys(_index_items(zip(items, map(get, items), strict=True)))

    def groups(self) -> list[Group]:
        """The writes for the engine, including new entries of the expiry index."""
        groups: list[Group] = [(self.ranges, self.items)]
        if self.expiring:
            groups.append(([], dict(index_keys(self.items))))
        if self.transactions:
            groups.append(([], self.transactions))
        if self.receipts:
            groups.append(([], self.receipts))
        return groups


_COPIED_BYTES = range(4096, 1 << 20)
"""The sizes of entries that are worth a copy. Larger ones soon leave the cache."""

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Effects).decode


def encode_effects(effects: Effects) -> bytes:
    """The effects as the data of a log entry."""
    data = _encode(effects)
    invariant(len(data) <= limits.ENTRY_BYTES_MAX, "an entry is too large to be sent")
    # msgspec's result keeps up to half its size as spare room, which the limit of the log's cache would miss.
    return bytes(memoryview(data)) if len(data) in _COPIED_BYTES else data


def decode_effects(data: bytes) -> Effects:
    """The effects in the data of a log entry. Raises Corruption if they cannot be decoded."""
    try:
        return _decode(data)
    except msgspec.MsgspecError as error:
        raise Corruption(f"an entry's effects cannot be read: {error}") from error


def index_keys(items: Mapping[bytes, bytes | None]) -> dict[bytes, bytes | None]:
    """The items of the expiry index for `items`. Each node derives them when it applies the effects. The
    value is WHOLE if the whole key expires then, and empty if only a field does, or if an older release wrote
    the item."""
    return _index_items(items.items())


def _index_items(pairs: Iterable[tuple[bytes, bytes | None]]) -> dict[bytes, bytes | None]:
    found: dict[bytes, bytes | None] = {}
    for physical, raw in pairs:
        if raw is None or not raw[0] & INDEXED or physical[0] != _MAIN_BYTE:
            continue
        for expire_ms, what in ((field_expiry_of(raw), b""), (expiry_of(raw), WHOLE)):
            if expire_ms:
                found[index_key(expire_ms, physical)] = what
    return found
