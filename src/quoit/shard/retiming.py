"""Moves keys between shards whose times differ, so that they live as long as they would have.

Expiry times are Unix times on the shard's own clock (clock.py). If a clock was once an hour ahead, then the
shards that its node led stay ahead for days, because their time must not run backwards. In another shard,
their keys would live an hour too long, and keys that come from there would expire at once. So whoever takes
records from one shard to another adds the difference to their expiry times. Differences below `SKEW_MS` are
normal and are left alone. The times at which a stream's entries were delivered move in the same way, because
XAUTOCLAIM takes entries that have been pending for long, and so do receipts (receipts.py), because their age
says when to forget them.

Only leaders do this, before they propose an entry. Replicas apply what the entry says.
"""

from collections.abc import Callable, Iterable, Mapping

import msgspec

from quoit.data.collections.expiring import Expiring, Value
from quoit.data.collections.stream import shifted_page
from quoit.data.collections.tree import Inner, Leaf
from quoit.data.keys import MAIN, generation_prefix
from quoit.data.record import (
    FIELDS_EXPIRE,
    PAGED,
    STREAM,
    TYPE,
    decode_record,
    encode_record,
    generation_of,
)
from quoit.data.tally import EXPIRY_S, expiry_s
from quoit.shard.merging import Take
from quoit.shard.receipts import renewed

__all__ = ["SKEW_MS", "common_time", "retimed", "shifted"]

SKEW_MS = 1000
"""How far the clocks of healthy nodes may differ."""

_MAIN_BYTE = MAIN[0]
_PREFIX_BYTES = len(generation_prefix(bytes(4), 0))
_TIME_BYTES = 8
_LAST_MS = (1 << 63) - 1
"""Clients get expiry times as signed integers."""

_encode = msgspec.msgpack.Encoder().encode
_decode_values = msgspec.msgpack.Decoder(dict[bytes, bytes | Expiring]).decode
_decode_root = msgspec.msgpack.Decoder(tuple[int, Leaf | Inner]).decode
_decode_node = msgspec.msgpack.Decoder(Leaf | Inner).decode


def common_time(times: Iterable[int], wall_ms: int) -> int:
    """The time for commands that use several shards. `times` are those of the shards, and `wall_ms` is Unix
    time on this node. Returns the earliest plausible one, so that no key counts as expired that its shard
    still has."""
    return min((time for time in times if abs(time - wall_ms) <= SKEW_MS), default=wall_ms)


def shifted(items: Mapping[bytes, bytes | None], by_ms: int) -> dict[bytes, bytes | None]:
    """Records and pages with `by_ms` added to all expiry times of keys and fields, and to the times of a
    stream's consumers. If pages of a hash or a stream are among the items, its record must be there, too."""
    found: dict[bytes, bytes | None] = {}
    with_times: dict[bytes, Callable[[int, int, bytes, int], bytes]] = {}
    for physical, raw in items.items():
        if physical[0] == _MAIN_BYTE and raw is not None:
            found[physical] = _shifted_record(raw, by_ms)
            if raw[0] & PAGED and (raw[0] & FIELDS_EXPIRE or raw[0] & TYPE == STREAM):
                shift = _shifted_page if raw[0] & FIELDS_EXPIRE else shifted_page
                with_times[generation_prefix(physical, generation_of(raw))] = shift
    for physical, raw in items.items():
        if physical not in found:
            shift_page = with_times.get(physical[:_PREFIX_BYTES])
            if raw is not None and shift_page is not None:
                part, number = physical[_PREFIX_BYTES], physical[_PREFIX_BYTES + 1 :]
                raw = shift_page(part, int.from_bytes(number, "big"), raw, by_ms)
            found[physical] = raw
    return found


def _shifted_record(raw: bytes, by_ms: int) -> bytes:
    record = decode_record(raw)
    if record.type & FIELDS_EXPIRE:
        at = _TIME_BYTES if record.type & PAGED else 0
        generation, fields = record.payload[:at], record.payload[at:]
        if not at:
            fields = fields[:_TIME_BYTES] + _shifted_values(fields[_TIME_BYTES:], by_ms)
        record.payload = generation + _shifted_time(fields, by_ms)
    expire_ms = _moved(record.expire_ms, by_ms) if record.expire_ms else 0
    return encode_record(record.type, record.version, expire_ms, record.payload)


def _shifted_page(part: int, number: int, page: bytes, by_ms: int) -> bytes:
    """A page of a hash (data/collections/hash.py): part 0 has the fields, and part 1 orders them by time."""
    if part == 0:
        return _shifted_values(page, by_ms)
    if number:
        return _encode(_shifted_node(_decode_node(page), by_ms))
    following, root = _decode_root(page)
    return _encode((following, _shifted_node(root, by_ms)))


def _shifted_values(page: bytes, by_ms: int) -> bytes:
    values: dict[bytes, Value] = _decode_values(page)
    for value in values.values():
        if isinstance(value, Expiring):
            value.expire_ms = _moved(value.expire_ms, by_ms)
    return _encode(values)


def _shifted_node(node: Leaf | Inner, by_ms: int) -> Leaf | Inner:
    if isinstance(node, Leaf):
        node.entries = [_shifted_time(entry, by_ms) for entry in node.entries]
    else:
        # The first separator is empty. Others may end within the time, and then stand for zeros.
        node.separators = [
            _shifted_time(one.ljust(_TIME_BYTES, b"\0"), by_ms) if one else one
            for one in node.separators
        ]
    return node


def _shifted_time(entry: bytes, by_ms: int) -> bytes:
    """An entry that begins with a time."""
    time_ms = _moved(int.from_bytes(entry[:_TIME_BYTES], "big"), by_ms)
    return time_ms.to_bytes(_TIME_BYTES, "big") + entry[_TIME_BYTES:]


def _moved(expire_ms: int, by_ms: int) -> int:
    return min(max(expire_ms + by_ms, 1), _LAST_MS)


def retimed(take: Take, now_ms: int, wall_ms: int) -> Take:
    """What a shard takes from its neighbour, with all times on the taker's clock. `now_ms` is the taker's
    time, and `wall_ms` Unix time on this node."""
    # By the taker's time, the receipts could be old enough to be forgotten. A giver whose time is behind
    # looks like one that had no writes lately, so this does not depend on the difference.
    take = msgspec.structs.replace(take, receipts=renewed(take.receipts, now_ms))
    by_ms = now_ms - max(take.stamp_ms, wall_ms)
    if abs(by_ms) <= SKEW_MS:
        # The next leader's time must not be before the receipts', or they and all later ones would stay.
        return msgspec.structs.replace(take, stamp_ms=max(take.stamp_ms, now_ms))
    records = shifted(dict(take.records), by_ms)
    counts = dict(take.counts)
    for physical, raw in take.records:
        new = records[physical]
        if physical[0] == _MAIN_BYTE and new is not None:
            kind = EXPIRY_S + physical[1]
            counts[kind] = counts.get(kind, 0) + expiry_s(new) - expiry_s(raw)
    return msgspec.structs.replace(
        take,
        stamp_ms=now_ms,
        counts={kind: count for kind, count in counts.items() if count},
        records=[(physical, raw) for physical, raw in records.items() if raw is not None],
    )
