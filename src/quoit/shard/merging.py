"""Merging two neighbouring shards: the one with the upper slots gives everything to the other.

    GIVE   the entry in the giver's log. From then on the giver has no slots, and its records wait for the
           taker
    TAKE   the entry in the taker's log, with these records

Between the two, commands for these slots wait. Whoever leads the giver repeats the offer until the taker has
the slots, so nothing is lost if a leader changes.

On a node with replicas of both shards, TAKE waits for GIVE, because data are stored by slot. All records have
to fit into one entry, so only small shards merge.

A shard that is too large gives to itself: this only changes the epoch of its slots, so that no late request
can merge it."""

from collections.abc import Callable

import msgspec

from quoit.base.errors import Corruption
from quoit.data.keys import shard_ranges
from quoit.data.scripts.library import libraries_range
from quoit.shard.receipts import receipts_range
from quoit.shard.state import ShardState
from quoit.storage.api import Engine

__all__ = ["Take", "decode_take", "encode_take", "estate"]


class Take(msgspec.Struct, frozen=True, array_like=True):
    """What a shard gave away: the data of the entry TAKE.

    epoch, stamp_ms, seq, counts, moment  from the giver's state (shard/state.py)
    records  the engine's keys and values
    receipts  those of the shard's receipts (receipts.py). Releases up to f19666d do not read them
    """

    giver: int
    slot_low: int
    slot_high: int
    epoch: int
    stamp_ms: int
    seq: int
    counts: dict[int, int]
    records: list[tuple[bytes, bytes]]
    receipts: list[tuple[bytes, bytes]] = []
    moment: int = 0


encode_take = msgspec.msgpack.Encoder().encode
_decode: Callable[[bytes], Take] = msgspec.msgpack.Decoder(Take).decode


def decode_take(data: bytes) -> Take:
    """The data of a log entry. Raises Corruption if they cannot be decoded."""
    try:
        return _decode(data)
    except msgspec.MsgspecError as error:
        raise Corruption(f"the entry of a merge cannot be read: {error}") from error


def estate(
    shard: int, state: ShardState, slots: tuple[int, int], engine: Engine, bytes_max: int
) -> Take | None:
    """What the shard gives, or would give, with these slots. None if the records and receipts have more than
    `bytes_max`. After GIVE, the receipts no longer count: they can grow when their replies are dropped, and
    the merge cannot be given up any more."""
    low, high = slots
    libraries = libraries_range(low)  # The taker has its own copy.
    records = []
    receipts = []
    size = 0
    for key, value in engine.scan(*receipts_range(shard)):
        if state.given is None:
            size += len(key) + len(value)
        if size > bytes_max:
            return None
        receipts.append((key, value))
    for first, end in shard_ranges(low, high):
        for key, value in engine.scan(first, end):
            if libraries[0] <= key < libraries[1]:
                continue
            size += len(key) + len(value)
            if size > bytes_max:
                return None
            records.append((key, value))
    return Take(
        shard, low, high, state.epoch, state.stamp_ms, state.seq, state.counts, records, receipts,
        state.moment,
    )  # fmt: skip
