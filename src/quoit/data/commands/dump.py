"""DUMP and RESTORE copy values between quoit stores as a payload of bytes:

    format(u8) type(u8) value crc(u32 BE)

    format  1
    type    the type of the value (record.py), or LIBRARIES for FUNCTION DUMP
    value   the string itself; for other types the elements in msgpack; for LIBRARIES the sources in msgpack
    crc     CRC32C of everything before it

A payload contains the elements of a collection, not its pages. It may come from anywhere, and forged pages
could send a command into an endless loop.
"""

from typing import Annotated

import msgspec

from quoit.base.checksum import crc32c
from quoit.data.collections import Hash, List, Map, SortedSet, Stream
from quoit.data.collections.consumers import Consumer
from quoit.data.collections.stream import ID_BYTES, ZERO_ID
from quoit.data.commands.parse import INT64_MAX, integer
from quoit.data.deadline import counted
from quoit.data.errors import SYNTAX, CommandError
from quoit.data.record import HASH, LIST, SET, SORTED_SET, STREAM, STRING, TYPE
from quoit.data.table import Context, command
from quoit.data.view import View
from quoit.wire import resp

__all__ = ["LIBRARIES", "open_", "seal"]

LIBRARIES = 0xFF
"""The type of FUNCTION DUMP's payloads. No key has it."""

_FORMAT = 1
_CHECKSUM_BYTES = 4
_FREQUENCY_MAX = 255

_WRONG = (
    "ERR DUMP payload version or checksum are wrong, nothing was changed; RESTORE accepts only payloads from "
    "DUMP of quoit"
)
_BAD = "ERR Bad data format"


_Id = Annotated[bytes, msgspec.Meta(min_length=ID_BYTES, max_length=ID_BYTES)]
_Count = Annotated[int, msgspec.Meta(ge=0, le=INT64_MAX)]
_Maybe = Annotated[int, msgspec.Meta(ge=-1, le=INT64_MAX)]


# msgspec would skip a surplus value by recursion, so a deeply nested one could exhaust the stack.
class _Group(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
    name: bytes
    last: _Id
    read: _Maybe
    consumers: dict[bytes, tuple[_Count, _Maybe]]
    """name -> (last seen, last active)"""
    pending: list[tuple[_Id, bytes, _Count, _Count]]
    """(ID, consumer, last delivered, deliveries)"""


class _Stream(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
    last: _Id
    deleted: _Id
    added: _Count
    entries: list[tuple[_Id, list[bytes]]]
    groups: list[_Group]


_encode = msgspec.msgpack.Encoder().encode
_decode_fields = msgspec.msgpack.Decoder(dict[bytes, tuple[bytes, _Count]]).decode
_decode_values = msgspec.msgpack.Decoder(list[bytes]).decode
_decode_scores = msgspec.msgpack.Decoder(dict[bytes, float]).decode
_decode_stream = msgspec.msgpack.Decoder(_Stream).decode


def seal(type_: int, value: bytes) -> bytes:
    """The payload for a value. `open_` is the inverse."""
    payload = bytes([_FORMAT, type_]) + value
    return payload + crc32c(payload).to_bytes(_CHECKSUM_BYTES, "big")


def open_(payload: bytes) -> tuple[int, bytes]:
    """(type, value) of a payload. Raises CommandError if it is damaged or was not written by quoit."""
    body, checksum = payload[:-_CHECKSUM_BYTES], payload[-_CHECKSUM_BYTES:]
    intact = len(body) >= 2 and crc32c(body).to_bytes(_CHECKSUM_BYTES, "big") == checksum
    if not intact or body[0] != _FORMAT:
        raise CommandError(_WRONG)
    return body[1], body[2:]


def _value(view: View, db: int, key: bytes, type_: int) -> bytes:
    if type_ == STRING:
        return view.get_string(db, key) or b""
    if type_ == LIST:
        return _encode(list(List(view, db, key).walk()))
    if type_ == SORTED_SET:
        return _encode(dict(SortedSet(view, db, key).walk()))
    if type_ == STREAM:
        return _encode(_stream(Stream(view, db, key)))
    if type_ == SET:
        return _encode([name for name, _ in Map(view, db, key, SET).items()])
    fields = Hash(view, db, key)
    return _encode({name: (value, fields.expiry(name) or 0) for name, value in fields.items()})


def _stream(stream: Stream) -> _Stream:
    groups = [
        _Group(
            group.name,
            group.last,
            group.read,
            {name: (consumer.seen_ms, consumer.active_ms) for name, consumer in consumers},
            [
                (id_, pending.consumer, pending.delivered_ms, pending.deliveries)
                for id_, pending in group.walk(ZERO_ID)
            ],
        )
        for group, consumers in stream.groups_with_consumers()
    ]
    entries = list(stream.walk(ZERO_ID, b"\xff" * ID_BYTES))
    return _Stream(stream.last, stream.deleted, stream.added, entries, groups)


@command(
    "DUMP",
    2,
    group="generic",
    since="2.6.0",
    complexity="O(N) with N the size of the value",
    summary="Returns a serialized form of a key's value for RESTORE.",
)
def dump(view: View, args: list[bytes], context: Context) -> bytes:
    """DUMP key."""
    record = view.get(context.db, args[1])
    if record is None:
        return resp.null(context.proto)
    type_ = record.type & TYPE
    value = _value(view, context.db, args[1], type_)
    # A hash ends with its last field, which may have expired only now.
    if view.get(context.db, args[1]) is None:
        return resp.null(context.proto)
    return resp.bulk(seal(type_, value))


def _put(view: View, db: int, key: bytes, type_: int, value: bytes) -> None:
    """Create a key from a value. Raises ValueError or MsgspecError if the value is invalid."""
    if type_ == STRING:
        view.put(db, key, STRING, value)
    elif type_ == LIST:
        values = List(view, db, key)
        values.insert(0, _decode_values(value))
        values.save()
    elif type_ == SET:
        names = Map(view, db, key, SET)
        names.update(dict.fromkeys(_decode_values(value), b""))
        names.save()
    elif type_ == HASH:
        fields = Hash(view, db, key)
        for name, (text, expire_ms) in counted(_decode_fields(value).items(), view.spend):
            fields.put(name, text, expire_ms)
        fields.save()
    elif type_ == SORTED_SET:
        members = SortedSet(view, db, key)
        for member, score in counted(_decode_scores(value).items(), view.spend):
            if score != score:
                raise ValueError("no number")
            members.set(member, score)
        members.save()
    elif type_ == STREAM:
        _put_stream(Stream(view, db, key), _decode_stream(value))
    else:
        raise ValueError("unknown type")


def _put_stream(stream: Stream, value: _Stream) -> None:
    for id_, fields in value.entries:
        if id_ <= stream.last or not fields or len(fields) % 2:
            raise ValueError("an entry that cannot be added")
        stream.add(id_, fields)
    if value.last < stream.last or value.added < len(stream):
        raise ValueError("more entries than there can be")
    stream.last, stream.deleted, stream.added = value.last, value.deleted, value.added
    for row in value.groups:
        if stream.group(row.name) is not None:
            raise ValueError("a group twice")
        group = stream.create_group(row.name, row.last, row.read)
        for name, (seen_ms, active_ms) in row.consumers.items():
            group.add_consumer(name, Consumer(seen_ms, active_ms))
        for id_, name, delivered_ms, deliveries in row.pending:
            if group.consumer(name) is None:
                raise ValueError("an entry that is pending for nobody")
            group.assign(id_, name, delivered_ms, deliveries)
        group.save()
    stream.changed = True
    stream.save()


@command(
    "RESTORE",
    -4,
    write=True,
    group="generic",
    since="2.6.0",
    flags=("denyoom",),
    complexity="O(N) with N the size of the value",
    summary="Creates a key from a value that DUMP serialized.",
)
def restore(view: View, args: list[bytes], context: Context) -> bytes:
    """RESTORE key ttl-ms payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]. The last two have no
    effect, because quoit does not track accesses."""
    db, key = context.db, args[1]
    plain: dict[bytes, None] = {}
    counted = b""
    at = 4
    while at < len(args):
        option = args[at].upper()
        if option in (b"REPLACE", b"ABSTTL"):
            plain[option] = None
        elif option in (b"IDLETIME", b"FREQ") and at + 1 < len(args) and counted in (b"", option):
            counted = option
            at += 1
            value = integer(args[at])
            if option == b"IDLETIME" and value < 0:
                raise CommandError("ERR Invalid IDLETIME value, must be >= 0")
            if option == b"FREQ" and not 0 <= value <= _FREQUENCY_MAX:
                raise CommandError("ERR Invalid FREQ value, must be >= 0 and <= 255")
        else:
            raise CommandError(SYNTAX)
        at += 1
    if b"REPLACE" not in plain and view.exists(db, key):
        raise CommandError("BUSYKEY Target key name already exists.")
    expire_ms = integer(args[2])
    if expire_ms < 0:
        raise CommandError("ERR Invalid TTL value, must be >= 0")
    if expire_ms and b"ABSTTL" not in plain:
        expire_ms = min(expire_ms + view.now_ms, INT64_MAX)
    type_, content = open_(args[3])
    view.delete(db, key)
    try:
        _put(view, db, key, type_, content)
    except (ValueError, msgspec.MsgspecError) as error:
        raise CommandError(_BAD) from error
    record = view.get(db, key)
    if record is None:
        raise CommandError(_BAD)
    if expire_ms and expire_ms <= view.now_ms:
        view.delete(db, key)
    elif expire_ms:
        view.put(db, key, record.type, record.payload, expire_ms)
    return resp.OK
