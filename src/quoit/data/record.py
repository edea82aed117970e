"""A record: the value of a user's key as bytes in the engine and the log.

    type(u8) version(u64 BE) [expire_ms(u64 BE)] [generation(u64 BE)] [field_expire_ms(u64 BE)] payload

    type             the type of the value, with the flags EXPIRES, PAGED and FIELDS_EXPIRE
    version          the shard's write counter when the record was written; WATCH compares it
    expire_ms        with EXPIRES: Unix time in milliseconds after which the key no longer exists
    generation       with PAGED: part of the addresses of the value's pages (keys.py)
    field_expire_ms  with FIELDS_EXPIRE: when the first field of a hash expires
    payload          the string itself, or as data/collections describes

In this module, `payload` includes the generation and field_expire_ms.
"""

import struct

import msgspec

__all__ = [
    "CHUNK_BYTES",
    "COMMITS_PART",
    "EXPIRES",
    "FIELDS_EXPIRE",
    "HASH",
    "INDEXED",
    "LIST",
    "LOST_RECORD",
    "PAGED",
    "SET",
    "SORTED_SET",
    "STREAM",
    "STRING",
    "TYPE",
    "TYPE_NAMES",
    "Record",
    "decode_record",
    "encode_record",
    "expiry_of",
    "field_expiry_of",
    "generation_of",
    "head_of",
    "is_lost",
    "version_of",
    "with_generation",
]

EXPIRES = 0x80
PAGED = 0x40
FIELDS_EXPIRE = 0x20
INDEXED = EXPIRES | FIELDS_EXPIRE
"""With one of these flags, the expiry index (keys.py) refers to the record."""
TYPE = 0x1F
"""Mask for the type of the value."""

CHUNK_BYTES = 4096
"""Length of the pages of a large string (collections/text.py)."""
COMMITS_PART = 1
"""The part of a string's pages that only SQLite databases have (collections/database.py)."""

STRING, HASH, LIST, SET, SORTED_SET, STREAM = range(6)

TYPE_NAMES: dict[int, bytes] = {
    STRING: b"string", HASH: b"hash", LIST: b"list", SET: b"set", SORTED_SET: b"zset", STREAM: b"stream",
}  # fmt: skip
"""Type of the value -> the reply of TYPE."""

_PLAIN_HEAD = 9
_EXPIRING_HEAD = 17
_NO_VERSION = bytes(8)

LOST_RECORD = bytes(_PLAIN_HEAD)
"""Stands for the old record of a key whose value was lost with a part of the disk."""

_plain = struct.Struct(">BQ").pack
_expiring = struct.Struct(">BQQ").pack


class Record(msgspec.Struct, gc=False):
    """A decoded record."""

    type: int
    """The type byte without EXPIRES."""
    version: int
    expire_ms: int
    """Unix time in milliseconds after which the key no longer exists, or 0 if it never expires."""
    payload: bytes


def encode_record(type_: int, version: int, expire_ms: int, payload: bytes) -> bytes:
    """The bytes of a record. With `expire_ms` 0 it never expires."""
    if expire_ms:
        return _expiring(type_ | EXPIRES, version, expire_ms) + payload
    return _plain(type_, version) + payload


def decode_record(raw: bytes) -> Record:
    """The record that `encode_record` encoded."""
    head = raw[0]
    version = int.from_bytes(raw[1:9], "big")
    if head & EXPIRES:
        expire_ms = int.from_bytes(raw[9:17], "big")
        return Record(head & ~EXPIRES, version, expire_ms, raw[_EXPIRING_HEAD:])
    return Record(head, version, 0, raw[_PLAIN_HEAD:])


def expiry_of(raw: bytes) -> int:
    """Expiry time of an encoded record in Unix milliseconds, or 0 if it never expires."""
    return int.from_bytes(raw[9:17], "big") if raw[0] & EXPIRES else 0


def field_expiry_of(raw: bytes) -> int:
    """When the first field of an encoded hash expires, in Unix milliseconds, or 0 if none does."""
    if not raw[0] & FIELDS_EXPIRE:
        return 0
    at = (_EXPIRING_HEAD if raw[0] & EXPIRES else _PLAIN_HEAD) + (8 if raw[0] & PAGED else 0)
    return int.from_bytes(raw[at : at + 8], "big")


def generation_of(raw: bytes) -> int:
    """The generation of an encoded record's pages, or 0 if it has no pages."""
    if not raw[0] & PAGED:
        return 0
    at = _EXPIRING_HEAD if raw[0] & EXPIRES else _PLAIN_HEAD
    return int.from_bytes(raw[at : at + 8], "big")


def head_of(raw: bytes) -> bytes:
    """An encoded record without its value, for commands that only need to know that the key exists."""
    record = decode_record(raw)
    generation = record.payload[:8] if record.type & PAGED else b""
    return encode_record(record.type & ~FIELDS_EXPIRE, record.version, record.expire_ms, generation)


def with_generation(raw: bytes, generation: int) -> bytes:
    """An encoded record that has pages, with another generation."""
    at = _EXPIRING_HEAD if raw[0] & EXPIRES else _PLAIN_HEAD
    return raw[:at] + generation.to_bytes(8, "big") + raw[at + 8 :]


def version_of(raw: bytes) -> int:
    """The version of an encoded record."""
    return int.from_bytes(raw[1:9], "big")


def is_lost(raw: bytes) -> bool:
    """Whether the engine has only this record's key, because the rest was damaged (runtime/lost.py). The
    counts leave such keys out. All other records have a version."""
    return raw[1:9] == _NO_VERSION
