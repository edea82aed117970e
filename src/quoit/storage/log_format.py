"""The bytes of the node's log, in big endian. The log is a directory with these files:

    0000000000000001.log, ...  segments, described below
    spare.reserve              room reserved for the next segment; never read
    synced.mark                how far the log was synced, and what each shard promised (mark.py)
    whole-pages                if the user has created it, each record fills whole pages (see below)
    *.old, *.index, history.wanted  the history (history_files.py), which recovery never reads

recovery.py describes what a node makes of them after a start.

A segment file is a sequence of records, followed by zeros up to its preallocated size. A record contains the
changes of all shards in one write. Recovery accepts either the whole record or nothing of it:

    magic "QLG" | version u8 | kind u8 | 0 u8 | 0 u16 | length u32 | sequence u64
    | payload crc u32 | head crc u32 | payload[length]

    version   1
    kind      ORDINARY, or FIRST for the record that `Log.open` writes; its payload begins with an ORIGIN
    length    length of the payload
    sequence  1 for the first record of a log and 1 more for each further one. Only the FIRST record after
              damage may skip numbers
    head crc  CRC32C of: segment u64, offset of the record u64, the 24 bytes before
    payload crc
              CRC32C of the payload

The payload is a sequence of items:

    kind u8 | entry kind u8 | shard u32 | a u64 | b u64 | length u32 | crc u32 | data[length]

    ENTRY      a = index, b = term, data = the entry's data. Replaces all entries from this index on
    HARD       a = term, b = vote
    RESET      a = index, b = term: drop all entries; the log continues after this point
    COMPACTED  a = index, b = term: entries up to here are no longer needed
    DAMAGED    a = must_reach, b = must_term: synced data of this shard were lost (recovery.py)
               entry kind = 1: the replica has begun again and lacks only entries, so it has forgotten no
               promise. Older releases ignore that, and write 0 when they start
    HEALED     the leader has brought the damaged shard up to date
    ORIGIN     a = segment, b = offset: the end of the records before this one. Anything after that place was
               never acknowledged, is copied into this record, or is covered by DAMAGED items
    CHOSEN     a = index, b = 0: Paxos: the entries up to here are chosen
    LAST       a = the shard's last index at this point, b = 0: shows whether earlier entries are missing.
               Its data, if any, are zeros that fill the record's last page
    AMNESIA    damage may have erased all records of a shard that is never mentioned
    crc        CRC32C of: segment u64, offset of the item u64, the 26 bytes before, data

The checksums include the segment and the offset. So recovery detects bytes that the disk wrote to a wrong
place, read from a wrong place, or kept from an earlier use of the block.

The first record of every segment repeats HARD, COMPACTED, LAST and any DAMAGED of every shard. So a segment
can be removed as soon as all its entries are compacted.

A valid record proves that all earlier ones were synced, because record N+1 is written only after the sync
of record N has returned. So an invalid record before a valid one is *damage*. Invalid bytes without a valid
record after them are a *torn tail* that was never acknowledged, unless the mark (mark.py) covers them.

Each record begins directly after the last one, so both can be in one page. If the power fails, some disks
spoil the page that they are writing, and with it the end of an acknowledged record. With `whole-pages`, no
two records share a page. That is not the default, because small writes then fill the log 31 times as fast.
"""

import re
import struct
from collections.abc import Iterator

from quoit.base.checksum import crc32c, crc32c_extend
from quoit.base.limits import FRAME_BYTES_MAX

__all__ = [
    "AMNESIA",
    "CHOSEN",
    "COMPACTED",
    "DAMAGED",
    "ENTRY",
    "FIRST",
    "HARD",
    "HEALED",
    "ITEM_HEAD",
    "LAST",
    "MAGIC",
    "ORDINARY",
    "ORIGIN",
    "PAGE",
    "RECORD_HEAD",
    "RESET",
    "SPARE",
    "WHOLE_PAGES",
    "Item",
    "encode_item",
    "encode_record",
    "has_head",
    "is_padded",
    "item_size",
    "items",
    "parse_head",
    "parse_item",
    "segment_name",
    "segment_number",
]

MAGIC = b"QLG\x01"
ORDINARY = 1
FIRST = 2

ENTRY = 1
HARD = 2
RESET = 3
COMPACTED = 4
DAMAGED = 5
HEALED = 6
ORIGIN = 7
AMNESIA = 8
LAST = 9
CHOSEN = 10

SPARE = "spare.reserve"
"""File name of the next segment, which is allocated in advance."""
WHOLE_PAGES = "whole-pages"
PAGE = 4096
_SEGMENT_NAME = re.compile(r"0{8}[0-9a-f]{8}\.log")
"""A segment's number has 32 bits, because it is one half of an entry's location (log.py)."""

_record = struct.Struct(">4sBBHIQI")
_item = struct.Struct(">BBIQQI")
_place_item = struct.Struct(">QQBBIQQI")
_item_crc = struct.Struct(">BBIQQII")
_place = struct.Struct(">QQ")
_crc = struct.Struct(">I")
RECORD_HEAD = _record.size + 4
ITEM_HEAD = _item.size + 4

Item = tuple[int, int, int, int, int, bytes, int]
"""(kind, entry kind, shard, a, b, data, offset in the file)."""


def segment_name(number: int) -> str:
    """The file name of a segment."""
    return f"{number:016x}.log"


def segment_number(name: str) -> int | None:
    """The number in a segment's file name, or None for other files."""
    return int(name[:16], 16) if _SEGMENT_NAME.fullmatch(name) else None


def encode_item(
    parts: list[bytes],
    segment: int,
    offset: int,
    kind: int,
    entry_kind: int,
    shard: int,
    a: int,
    b: int,
    data: bytes,
) -> int:
    """Append the bytes of an item for the place `offset` of `segment`. Returns the offset after the item."""
    size = len(data)
    crc = crc32c(_place_item.pack(segment, offset, kind, entry_kind, shard, a, b, size))
    if size:
        parts += (
            _item_crc.pack(kind, entry_kind, shard, a, b, size, crc32c_extend(crc, data)),
            data,
        )
    else:
        parts.append(_item_crc.pack(kind, entry_kind, shard, a, b, size, crc))
    return offset + ITEM_HEAD + size


def encode_record(segment: int, offset: int, kind: int, sequence: int, payload: bytes) -> bytes:
    """The bytes of a record for the place `offset` of `segment`."""
    head = _record.pack(MAGIC, kind, 0, 0, len(payload), sequence, crc32c(payload))
    head_crc = crc32c(_place.pack(segment, offset) + head)
    return b"".join((head, _crc.pack(head_crc), payload))


def parse_head(segment: int, offset: int, head: bytes) -> tuple[int, int, int, int] | None:
    """(kind, length, sequence, payload crc) from the first RECORD_HEAD bytes of a record, which were read at
    `offset` of `segment`. None if they are not the head of a record for that place."""
    if len(head) < RECORD_HEAD or head[:4] != MAGIC:
        return None
    _, kind, _, _, length, sequence, payload_crc = _record.unpack_from(head)
    (head_crc,) = _crc.unpack_from(head, _record.size)
    if crc32c(_place.pack(segment, offset) + head[: _record.size]) != head_crc:
        return None
    return kind, length, sequence, payload_crc


def has_head(data: bytes) -> bool:
    """Whether a record for any place seems to begin in `data`. The magic alone counts only at the very end,
    because one of 4,000 compressed values of 1 MiB contains it by chance."""
    starts = [MAGIC + bytes([kind, 0, 0, 0]) for kind in (ORDINARY, FIRST)]
    return any(start in data or MAGIC in data[-len(start) :] for start in starts)


def parse_item(segment: int, offset: int, data: bytes, start: int) -> Item | None:
    """The item at `data[start:]`, which was read at `offset` of `segment`, or None if it is invalid."""
    begin = start + ITEM_HEAD
    if begin > len(data):
        return None
    kind, entry_kind, shard, a, b, size, crc = _item_crc.unpack_from(data, start)
    body = data[begin : begin + size]
    covered = _place_item.pack(segment, offset, kind, entry_kind, shard, a, b, size)
    if len(body) != size or crc32c_extend(crc32c(covered), body) != crc:
        return None
    return kind, entry_kind, shard, a, b, body, offset


def item_size(data: bytes, start: int) -> int:
    """The unverified length of the item at `data[start:]`, or 0 if it cannot be an item."""
    if start + ITEM_HEAD > len(data):
        return 0
    length: int = _item.unpack_from(data, start)[5]
    return ITEM_HEAD + length if length <= FRAME_BYTES_MAX else 0


def items(payload: bytes, offset: int) -> Iterator[Item]:
    """The items of a valid record whose payload begins at `offset` of its file. Skips the checksums of the
    items, because the checksum of the record covers them."""
    unpack = _item_crc.unpack_from
    at, end = 0, len(payload)
    while at < end:
        kind, entry_kind, shard, a, b, size, _ = unpack(payload, at)
        begin = at + ITEM_HEAD
        yield kind, entry_kind, shard, a, b, payload[begin : begin + size], offset + at
        at = begin + size


def is_padded(payload: bytes) -> bool:
    """Whether the writer of this valid record gave each record pages of its own."""
    return any(item[0] == LAST and item[5] for item in items(payload, 0))
