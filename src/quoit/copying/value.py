"""What a key holds, and when two values count as the same."""

import hashlib
from typing import Any

import msgspec

__all__ = ["DIGEST_BYTES", "Group", "Stream", "Value", "agree", "descends", "digest", "fingerprint"]

DIGEST_BYTES = 16
_HYPERLOGLOG_HEADERS = (b"HYLL\0\0\0\0", b"HYLL\1\0\0\0")
_SOON_MS = 1000
"""The clocks of two stores may differ by this much more than we have measured."""


class Group(msgspec.Struct):
    """A consumer group.

    read     how many entries it has read, or -1 if that is unknown
    pending  (ID, consumer, time of the last delivery, deliveries)
    """

    name: bytes
    last: bytes
    read: int
    consumers: list[bytes]
    pending: list[tuple[bytes, bytes, int, int]]


class Stream(msgspec.Struct):
    """A stream.

    entries  (ID, names and values)
    last     the greatest ID that it has ever had
    deleted  the greatest ID that XDEL has removed
    added    how many entries it has ever had
    """

    entries: list[tuple[bytes, list[bytes]]]
    last: bytes
    deleted: bytes
    added: int
    groups: list[Group]


class Value(msgspec.Struct):
    """The value of a key, or the source of a library as a string.

    type        as TYPE names it
    data        string: bytes; list: a list; set: a sorted list; hash: sorted (field, value);
                zset: sorted (member, score); stream: a Stream
    expires_ms  the Unix time at which the key expires, or 0
    fields_ms   the same for those fields of a hash that expire
    """

    type: bytes
    data: Any
    expires_ms: int = 0
    fields_ms: dict[bytes, int] = {}

    def size(self) -> int:
        """About how many bytes it has."""
        return len(self.data if self.type == b"string" else msgspec.msgpack.encode(self.data))


def _content(value: Value) -> Any:
    """The part of a value that only a write can change, and that every server stores alike."""
    if value.type == b"stream":
        groups = [
            (group.name, group.last, group.consumers, [(*row[:2], row[3]) for row in group.pending])
            for group in value.data.groups
        ]
        return value.data.entries, value.data.last, groups
    if value.fields_ms:
        return [pair for pair in value.data if pair[0] not in value.fields_ms]
    return value.data


def digest(value: Value | None) -> bytes:
    """A checksum that does not change while nobody writes to the key. It is empty for no value."""
    if value is None:
        return b""
    return _hashed((value.type, _content(value)))


def fingerprint(value: Value | None) -> bytes:
    """The digest, followed by checksums of the key's expiry time and of each field that expires."""
    if value is None:
        return b""
    fields = map(_hashed, _expiring_fields(value, 0))
    return b"".join((digest(value), _hashed(value.expires_ms), *fields))


def descends(later: bytes, earlier: bytes) -> bool:
    """Whether the values with these fingerprints differ only in fields that may have expired since."""
    if len(earlier) == DIGEST_BYTES:
        return later.startswith(earlier)  # An older release has stored only the digest.
    return bool(later) and _checksums(later) <= _checksums(earlier)


def _checksums(joined: bytes) -> set[bytes]:
    return {joined[at : at + DIGEST_BYTES] for at in range(0, len(joined), DIGEST_BYTES)}


def _hashed(facts: object) -> bytes:
    return hashlib.blake2b(msgspec.msgpack.encode(facts), digest_size=DIGEST_BYTES).digest()


def _expiring_fields(value: Value, horizon_ms: int) -> list[tuple[bytes, bytes, int]]:
    times = value.fields_ms
    if not times:
        return []
    return [
        (name, text, times[name]) for name, text in value.data if times.get(name, 0) > horizon_ms
    ]


def _lasting(value: Value | None, horizon_ms: int) -> Value | None:
    if value is None or 0 < value.expires_ms <= horizon_ms:
        return None
    times = value.fields_ms
    is_ending = times and len(times) == len(value.data) and max(times.values()) <= horizon_ms
    return None if is_ending else value


def _differ_in_cached_count(one: Value, other: Value) -> bool:
    """Whether two values of one type are the same HyperLogLog. In Redis, PFCOUNT stores its result in bytes
    8 to 15, whose highest bit is set while that count is out of date."""
    return (
        one.type == b"string"
        and len(one.data) == len(other.data) > 16
        and one.data.startswith(_HYPERLOGLOG_HEADERS)
        and max(one.data[15], other.data[15]) >= 0x80
        and (one.data[:8], one.data[16:]) == (other.data[:8], other.data[16:])
    )


def agree(one: Value | None, other: Value | None, now_ms: int, slack_ms: int) -> bool:
    """Whether two values are the same, and expire within `slack_ms` of each other. What expires about
    `now_ms` does not count, because the two were read at different times."""
    horizon_ms = now_ms + _SOON_MS
    one, other = _lasting(one, horizon_ms), _lasting(other, horizon_ms)
    if one is None or other is None:
        return one is other
    return (
        one.type == other.type
        and abs(one.expires_ms - other.expires_ms) <= slack_ms
        and (_content(one) == _content(other) or _differ_in_cached_count(one, other))
        and _expiring_fields(one, horizon_ms) == _expiring_fields(other, horizon_ms)
    )
