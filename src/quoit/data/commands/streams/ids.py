"""The IDs of entries: how commands name them, and how replies show them and their entries."""

from collections.abc import Iterable

from quoit.data.collections.stream import ID_BYTES, MAX_ID, ZERO_ID
from quoit.data.errors import CommandError
from quoit.wire import resp

__all__ = [
    "MAX_ID",
    "entries_reply",
    "entry_reply",
    "id_reply",
    "id_text",
    "limit_id",
    "new_id",
    "parse_id",
    "range_end",
    "range_start",
    "shift_id",
]


_UINT64_MAX = (1 << 64) - 1
_ID_TEXT_BYTES_MAX = 127

_INVALID_ID = "ERR Invalid stream ID specified as stream command argument"


def _parse_uint64(text: bytes) -> int:
    """One of the two numbers of an ID."""
    digits = text[1:] if text[:1] == b"+" else text
    if digits.isdigit():
        value = int(digits)
        if value <= _UINT64_MAX:
            return value
    raise CommandError(_INVALID_ID)


def _pack(milliseconds: int, sequence: int) -> bytes:
    return (milliseconds << 64 | sequence).to_bytes(ID_BYTES, "big")


def parse_id(text: bytes, missing: int = 0) -> bytes:
    """An ID from `ms-sequence`, or from `ms` with the sequence number `missing`."""
    if len(text) > _ID_TEXT_BYTES_MAX:
        raise CommandError(_INVALID_ID)
    milliseconds, dash, sequence = text.partition(b"-")
    return _pack(_parse_uint64(milliseconds), _parse_uint64(sequence) if dash else missing)


def limit_id(text: bytes, missing: int) -> bytes:
    """Like `parse_id`, but `-` is the smallest ID and `+` the greatest."""
    if text == b"-":
        return ZERO_ID
    return MAX_ID if text == b"+" else parse_id(text, missing)


def range_start(text: bytes) -> bytes:
    """The first ID of a range. A leading `(` excludes the ID itself."""
    if text[:1] != b"(" or len(text) == 1:
        return limit_id(text, 0)
    id_ = parse_id(text[1:])
    if id_ == MAX_ID:
        raise CommandError("ERR invalid start ID for the interval")
    return shift_id(id_, 1)


def range_end(text: bytes) -> bytes:
    """The last ID of a range. A leading `(` excludes the ID itself."""
    if text[:1] != b"(" or len(text) == 1:
        return limit_id(text, _UINT64_MAX)
    id_ = parse_id(text[1:], _UINT64_MAX)
    if id_ == ZERO_ID:
        raise CommandError("ERR invalid end ID for the interval")
    return shift_id(id_, -1)


def shift_id(id_: bytes, steps: int) -> bytes:
    """The ID that comes so many steps after this one."""
    return (int.from_bytes(id_, "big") + steps).to_bytes(ID_BYTES, "big")


def id_text(id_: bytes) -> bytes:
    """The ID as `ms-sequence`."""
    number = int.from_bytes(id_, "big")
    return b"%d-%d" % (number >> 64, number & _UINT64_MAX)


# Replies


def id_reply(id_: bytes) -> bytes:
    """The ID as a bulk string."""
    return resp.bulk(id_text(id_))


def entry_reply(entry: tuple[bytes, list[bytes]]) -> bytes:
    """An entry as an array of its ID and its fields."""
    return b"*2\r\n" + id_reply(entry[0]) + resp.bulk_array(entry[1])


def entries_reply(entries: Iterable[tuple[bytes, list[bytes]]]) -> bytes:
    """An array of entries."""
    return resp.array([entry_reply(entry) for entry in entries])


def new_id(text: bytes, last: bytes, now_ms: int) -> bytes:
    """The ID of a new entry from XADD's argument, which is `*`, `ms-*` or a complete ID. Returns `last` if
    that millisecond has no sequence numbers left."""
    if text == b"*":
        return max(_pack(now_ms, 0), shift_id(last, 1))
    if not text.endswith(b"-*"):
        return parse_id(text)
    if len(text) > _ID_TEXT_BYTES_MAX:
        raise CommandError(_INVALID_ID)
    milliseconds = _parse_uint64(text[:-2])
    if milliseconds != int.from_bytes(last[:8], "big"):
        return _pack(milliseconds, 0)
    return last if last.endswith(MAX_ID[8:]) else shift_id(last, 1)
