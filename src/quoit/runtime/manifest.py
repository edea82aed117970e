"""Checks RocksDB's manifest before RocksDB reads it.

RocksDB 9.8 hangs in log::Reader::ReadRecord if a flipped bit in the manifest has turned a record's type
into one of those for recycled logs. It finds all other damage itself, or takes it for a torn tail, such as a
length that reaches beyond the end of the file. It would then delete the tables that the later records name.
It does the same if the file was cut between two records, which only the spare copy shows.
Without the file CURRENT, it would begin an empty manifest, and delete all tables.

It also ignores zeros, with all records behind them in the same block, and goes on with the next block. A disk
can return zeros for a sector, and spares.py writes them in place of one that cannot be read. RocksDB would
then open the data without some of the tables, and return what older tables have. If an earlier manifest
follows the last record, RocksDB may go back to its sequence number, which hides all later writes.

Each change in a manifest states the number of RocksDB's next file. That number never falls, and it exceeds
the manifest's own by the time CURRENT names it. This gives the records of earlier manifests away.

    block    32 KiB; no record crosses its end, so up to 6 bytes there may be unused
    record   crc u32 (masked CRC32C) | length u16 | type u8 | payload; little-endian
    type     1 full, 2 first, 3 middle, 4 last; 5 to 8, 10 and 11 mean the same in recycled logs

Source: RocksDB wiki, "Write Ahead Log File Format"; db/log_format.h.
"""

import os
import re
import struct
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from quoit.base.checksum import crc32c
from quoit.base.errors import EngineDamaged
from quoit.runtime.disk import may_pass, patiently
from quoit.runtime.paths import exists, matching
from quoit.runtime.spares import has_all_tables, has_later_copy, read_copy

__all__ = [
    "check_current",
    "check_manifest",
    "cut_torn_tail",
    "has_torn_tail",
    "identity_of",
    "is_finished",
    "without_tables",
]

_BLOCK_BYTES = 32 * 1024
_FULL, _FIRST, _MIDDLE, _LAST = 1, 2, 3, 4
_ORDINARY = (_FULL, _FIRST, _MIDDLE, _LAST)
_RECYCLED = (5, 6, 7, 8, 10, 11)
_SECTOR_BYTES = 512
_PAGE_BYTES = 4096
_SHORT_BYTES = 32
"""A record that adds a table has a longer payload than this."""
_DELETED_FILE = 6
_DB_ID = b"\x81\x40\x24"
"""The tag and the length in front of the engine's identity (db/version_edit.cc)."""
_NEXT_FILE = re.compile(
    rb"(?s:\x81\x40\x24.{36})?(?:\x02[\x80-\xff]*[\0-\x7f])?(?:\x09\0)?\x03([\x80-\xff]*[\0-\x7f])"
)
"""How a change begins: the engine's identity, then tags and varints for RocksDB's log, its previous log, and
the next file. All but the last are optional."""
_MASK_DELTA = 0xA282EAD8
_head = struct.Struct("<IHB")


class _Record(NamedTuple):
    """`end` is the offset of the next record. All parts of a long change have the same `next_file`."""

    end: int
    kind: int
    next_file: int


def check_manifest(directory: Path, *, must_be_newest: bool = False) -> None:
    """Raise EngineDamaged if RocksDB would hang when it opens `directory`, or would miss records in silence.
    Ignores a torn tail, a missing manifest and all other damage.

    With `must_be_newest`, also refuse an earlier manifest in place of the newest one, because RocksDB
    would delete the newer tables. A reader needs that only if the node's log cannot show what is missing."""
    if not _has_current(directory) and matching(directory, "*.sst"):
        raise EngineDamaged(f"the data in {directory} cannot be opened: CURRENT is missing")
    try:
        path, data = _read(directory)
    except OSError as error:
        # If the fault passes, RocksDB would read a manifest that nobody has checked.
        raise EngineDamaged(
            f"the data in {directory} cannot be opened: reading the manifest: {error.strerror}"
        ) from error
    records = list(_records(data))
    at = records[-1].end if records else 0
    head, rest = data[at : at + _head.size], data[at + _head.size :]
    hangs = _meets_recycled_type(data, at)
    if hangs or (not any(head) and any(rest)) or _hides_records(path, data, at):
        raise EngineDamaged(
            f"the data in {directory} cannot be opened: {path.name} is damaged at byte {at}"
        )
    if must_be_newest and _is_replaced(path, records):
        raise EngineDamaged(
            f"the data in {directory} cannot be opened: {path.name} has the content of an earlier manifest"
        )


def check_current(directory: Path) -> None:
    """Raise EngineDamaged if the spare copies show that CURRENT was set back."""
    with suppress(OSError):
        path, content = _read(directory)
        if content and has_later_copy(path):
            raise EngineDamaged(
                f"the data in {directory} cannot be opened: CURRENT names an earlier manifest"
            )


def _meets_recycled_type(data: bytes, at: int) -> bool:
    """Whether RocksDB finds a type for recycled logs in the invalid bytes from `at` on. After a bad record,
    it goes on at the beginning of the next block."""
    blocks = range(at - at % _BLOCK_BYTES + _BLOCK_BYTES, len(data), _BLOCK_BYTES)
    heads = (data[start : start + _head.size] for start in (at, *blocks))
    return any(len(head) == _head.size and head[-1] in _RECYCLED for head in heads)


def _is_replaced(path: Path, records: list[_Record]) -> bool:
    """Whether the last complete change was written before this manifest began."""
    number = path.name.removeprefix("MANIFEST-")
    last = next((one.next_file for one in reversed(records) if one.kind in (_FULL, _LAST)), 0)
    return number.isdecimal() and 0 < last <= int(number)


def is_finished(path: Path) -> bool:
    """Whether RocksDB has written enough of this manifest for CURRENT to name it. Raises OSError."""
    number = int(path.name.removeprefix("MANIFEST-"))
    records = _records(patiently(path.read_bytes))
    return any(one.kind in (_FULL, _LAST) and one.next_file > number for one in records)


def _has_current(directory: Path) -> bool:
    try:
        return patiently(lambda: exists(directory / "CURRENT"))
    except OSError:
        return False


def _hides_records(path: Path, data: bytes, at: int) -> bool:
    """Whether the invalid bytes at `at` are more than a torn tail, because a whole record follows them, or
    because the spare copy has one in their place. If the file ends at `at`, whether it was cut there."""
    copy = read_copy(path.parent, path.name)
    copy_has_more = copy.startswith(data[:at]) and _has_record(copy, at)
    if at >= len(data):
        # `cp` of a running engine may find a newer spare copy, too, but it then misses the newer tables.
        return copy_has_more and has_all_tables(path.parent)
    return copy_has_more or _has_any_record(data, at)


def has_torn_tail(directory: Path) -> bool:
    """Whether the manifest ends with what may be left of one write, behind all that its spare copy has.
    Damage to the records since that copy can look the same. Raises OSError."""
    path, data = _read(directory)
    copy, at = read_copy(directory, path.name), _valid_end(data)
    is_behind_copy = bool(copy) and data[:at].startswith(copy)
    return is_behind_copy and at < len(data) and _is_torn(_without_stale_end(data, copy), at)


def cut_torn_tail(directory: Path) -> None:
    """Cut off the end of the manifest if it is what is left of one write. A power cut can leave zeros there
    and the rest of the write behind them, which looks like damage. Restore the manifest from its spare copy
    first, because damage to its last records looks the same. Raises OSError."""
    path, data = _read(directory)
    own = _without_stale_end(data, read_copy(directory, path.name))
    at = _valid_end(own)
    if at < len(data) and _is_torn(own, at):
        with open(path, "r+b") as file:
            file.truncate(at)
            os.fsync(file.fileno())


def _without_stale_end(data: bytes, copy: bytes) -> bytes:
    """A manifest without the records of an earlier one in its last page. Each start deletes a manifest, and a
    file system that does not clear new blocks can show its records again after a power cut.

    Such records stay if there is no copy, or if more pages follow, because they may have replaced others."""
    if copy:
        reached = max((one.next_file for one in _records(copy)), default=0)
        for at in range(max(len(copy), _valid_end(data), len(data) - _PAGE_BYTES), len(data)):
            if _has_record(data, at) and _is_stale(data, at, _next_file(data, at), reached):
                return data[:at]
    return data


def _is_stale(data: bytes, at: int, next_file: int, reached: int) -> bool:
    """Whether the record at this offset, which states `next_file`, is from an earlier manifest than the
    records with the file number `reached`."""
    return _begins_manifest(data, at) or 0 < next_file < reached


def _next_file(data: bytes, at: int) -> int:
    """The number of RocksDB's next file according to the change that begins with the valid record at this
    offset, or 0 if there is none."""
    _, size, kind = _head.unpack_from(data, at)
    end = at + _head.size + size
    payload = data[at + _head.size : end]
    if kind == _FIRST and _has_record(data, end):
        payload += data[end + _head.size : end + _BLOCK_BYTES]
    found = _NEXT_FILE.match(payload)
    if not (found and kind in (_FULL, _FIRST)):
        return 0
    return sum((byte & 0x7F) << 7 * place for place, byte in enumerate(found[1]))


def _begins_manifest(data: bytes, at: int) -> bool:
    """Whether the record at this offset has nothing but the engine's identity, as only a first one does."""
    start = at + _head.size
    payload = data[start : start + len(_DB_ID) + _DB_ID[-1]]
    return payload.startswith(_DB_ID) and data.startswith(_record(_FULL, payload), at)


def _is_torn(data: bytes, start: int) -> bool:
    """Whether the bytes from `start` on can be one write of which not all sectors have reached the disk.
    Behind a missing sector there can be whole records: the later parts of a long one, and the short one with
    which each flush ends."""
    records = [at for at in range(start, len(data)) if _has_record(data, at)]
    if not records:
        return True
    sectors = range(start - start % _SECTOR_BYTES, records[0], _SECTOR_BYTES)
    if all(any(data[max(start, at) : at + _SECTOR_BYTES]) for at in sectors):
        return False
    heads = (_head.unpack_from(data, at) for at in records)
    return all(kind in (_MIDDLE, _LAST) or size <= _SHORT_BYTES for _, size, kind in heads)


def identity_of(directory: Path) -> bytes:
    """The engine's identity according to the manifest's first record. Empty if that has none. RocksDB
    prefers it to the file IDENTITY. Raises OSError."""
    _, data = _read(directory)
    if not (_has_record(data, 0) and data.startswith(_DB_ID, _head.size)):
        return b""
    start = _head.size + len(_DB_ID)
    return data[start : start + _DB_ID[-1]]


def without_tables(
    directory: Path, names: list[str], levels: dict[str, int] | None = None
) -> tuple[str, bytes]:
    """The name of the manifest, and its content with one more record, which removes these tables. Without
    `levels`, they are of level 0.

    The payload is _DELETED_FILE, level and number for each table, all as varints (db/version_edit.cc)."""
    path, data = _read(directory)
    # RocksDB refuses a record behind the first parts of one that a power cut has torn.
    data = data[: _valid_end(data, (_FULL, _LAST))]
    payload = b"".join(
        bytes((_DELETED_FILE, levels[name] if levels else 0))
        + _varint(int(name.removesuffix(".sst")))
        for name in names
    )
    left = _BLOCK_BYTES - len(data) % _BLOCK_BYTES
    if left < _head.size:
        data += bytes(left)
        left = _BLOCK_BYTES
    room = left - _head.size
    if len(payload) <= room:
        return path.name, data + _record(_FULL, payload)
    data += _record(_FIRST, payload[:room])
    size = _BLOCK_BYTES - _head.size
    for at in range(room, len(payload), size):
        data += _record(_MIDDLE if at + size < len(payload) else _LAST, payload[at : at + size])
    return path.name, data


def _record(kind: int, payload: bytes) -> bytes:
    return _head.pack(_masked(crc32c(bytes([kind]) + payload)), len(payload), kind) + payload


def _varint(number: int) -> bytes:
    found = bytearray()
    while number >= 0x80:
        found.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes(found) + bytes([number])


def _read(directory: Path) -> tuple[Path, bytes]:
    """The path and the content of the manifest. Raises OSError after an error that may pass. The content is
    empty after any other one."""
    try:
        path = directory / patiently((directory / "CURRENT").read_text).strip()
        return path, patiently(path.read_bytes)
    except (OSError, ValueError) as error:
        if may_pass(error):
            raise
        return directory, b""


def _valid_end(data: bytes, kinds: tuple[int, ...] = _ORDINARY) -> int:
    """The offset behind the last of the `_records` that has one of these types."""
    return max((one.end for one in _records(data) if one.kind in kinds), default=0)


def _records(data: bytes) -> Iterator[_Record]:
    """The records before the first one that is incomplete, damaged, of an unusual type, or from an earlier
    manifest."""
    at = reached = next_file = 0
    while _has_record(data, at):
        _, size, kind = _head.unpack_from(data, at)
        if kind in (_FULL, _FIRST):
            next_file = _next_file(data, at)
        if at and _is_stale(data, at, next_file, reached):
            return
        reached = max(reached, next_file)
        at += _head.size + size
        left = _BLOCK_BYTES - at % _BLOCK_BYTES
        if left < _head.size:
            at += left
        yield _Record(at, kind, next_file)


def _has_any_record(data: bytes, start: int) -> bool:
    return any(_has_record(data, at) for at in range(start, len(data)))


def _has_record(data: bytes, at: int) -> bool:
    """Whether a whole record of an ordinary type begins at this offset."""
    left = min(_BLOCK_BYTES - at % _BLOCK_BYTES, len(data) - at) - _head.size
    if left < 0:
        return False
    crc, size, kind = _head.unpack_from(data, at)
    if kind not in _ORDINARY or size > left:
        return False
    payload = data[at + _head.size : at + _head.size + size]
    return bool(_masked(crc32c(bytes([kind]) + payload)) == crc)


def _masked(crc: int) -> int:
    return (((crc >> 15) | (crc << 17)) + _MASK_DELTA) & 0xFFFFFFFF
