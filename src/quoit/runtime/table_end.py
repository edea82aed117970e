"""Writes the end of a RocksDB table again, which says where its records are.

Without its end, a table cannot be read at all, even if all its records are intact. Usually there is a spare
copy of it (spares.py), but not if compaction wrote the table in the last seconds before the damage, or if the
disk was full. The records are enough for a new end:

    blocks of records | filter | index | range deletions | properties | metaindex | footer

    block      bytes | kind u8: 0 plain, 1 compressed with Snappy | checksum u32
    checksum   XXH3 of the bytes, changed by the kind, the offset, and a number that each table has for itself
    records    (shared varint | own varint | size varint | own bytes of the key | value)...
               | offset u32 of each record that shares nothing with the one before | their number u32
    index      records: limit of a block -> offset varint | size varint
    limit      a key that is not less than any key of the block, but less than those of the next one

The new end has to fit into the room of the old one, so it has no filter, and its limits are short. If the
damage has taken records as well, the index names invalid blocks for them, so that a read of these keys fails.
The records behind them are found by their checksums.

Sources: table/format.cc, table/block_based/block_builder.cc of RocksDB 9.8; format_description.txt of Snappy.
"""

import re
import shutil
import struct
from collections.abc import Iterator
from contextlib import closing, suppress
from itertools import pairwise
from pathlib import Path

from quoit.base.errors import EngineDamaged
from quoit.base.xxh3 import xxh3
from quoit.runtime.engine_messages import HEAD_BYTES
from quoit.runtime.manifest import identity_of, without_tables
from quoit.runtime.paths import matching
from quoit.runtime.spares import has_copy, read_around, replace_whole, session_of
from quoit.storage.engine import RocksEngine

__all__ = ["find_sessions", "keys_behind_damage", "renew_ends"]

_MAGIC = 0x88E241B785F4CFF7
_CONTEXT = 0x007A003E
_XXH3 = 4
_VERSION = 6
_PLAIN, _SNAPPY = 0, 1
_LAST_BYTE = 0x6B9083D9
_U32 = 0xFFFFFFFF
_VARINT_BITS = 64
_RESTART = 16
_BLOCK_MIN, _BLOCK_MAX = 9, 1 << 30
_BLOCK_FULL = 4096
"""RocksDB adds no record to a block that has so many bytes. This is its default `block_size`."""
_KEY_END = 8
"""RocksDB appends so many bytes to each key."""
_FIRST_RECORD = re.compile(rb"\0[\x09-\xff]")
"""How each block of records begins: its first key shares nothing, and no key is shorter."""
_BEFORE_MAX = 8
"""At most so many bytes are in front of that if the block is compressed."""
_VALUE, _DELETION = 1, 0
"""The first of the bytes that RocksDB appends to a key."""
_LOST = bytes(32)
"""The content of the block that stands for records that cannot be read. Its checksum is wrong."""
_SESSION = re.compile(rb"DB Session ID:\s+([0-9A-Z]{20})")
_NO_RANGE_DELETIONS = b"range-deletions\0\x08\x0f"
"""The property with the value 0, and the beginning of the next one, which shows that this 0 is not damage."""
_RANGE_DELETIONS = b"rocksdb.range_del"
"""The metaindex has this name only if the table deletes ranges."""
_TRIAL = "beside.new"
"""The directory in which a new end is tried. Unlike `beside` (salvage.py), it never has links to tables."""
_OWN_BYTES = 768
"""So many bytes at the end of a table include that property, but never a user's key or value."""
_footer = struct.Struct("<BIIII24xIQ")
"""checksum type, mark of the format, checksum, number of the table, size of the metaindex, version, magic."""
_trailer = struct.Struct("<BI")
_u32 = struct.Struct("<I")
_PROPERTIES = {
    b"rocksdb.block.based.table.index.type": bytes(4),
    b"rocksdb.block.based.table.prefix.filtering": b"0",
    b"rocksdb.block.based.table.whole.key.filtering": b"1",
    b"rocksdb.comparator": b"leveldb.BytewiseComparator",
    b"rocksdb.index.key.is.user.key": b"\1",
}


class _Invalid(Exception):
    """These bytes are not what they should be."""


_UNREADABLE = (_Invalid, IndexError, struct.error)
"""What reading an invalid block raises."""


def _has_whole_end(table: bytes) -> bool:
    """Whether everything behind the records of a table is valid."""
    try:
        number, handles = _end(table)
        for at, size in handles.values():
            _check(table, at, size, number)
    except _Invalid:
        return False
    # `_read_footer` ignores the unused bytes, but RocksDB refuses the table if one of them has changed.
    footer = table[-_footer.size :]
    return footer == _footer.pack(*_footer.unpack(footer))


def _has_new_end(table: bytes) -> bool:
    """Whether this module has written the whole end of a table. RocksDB's own ends have more blocks."""
    return _end(table)[1].keys() == {b"rocksdb.index", b"rocksdb.properties"}


def _has_no_range_deletions(table: bytes) -> bool:
    """Whether the damaged end of a table still says that the table deletes no ranges."""
    end = table[-_OWN_BYTES:]
    # The damage may be just the bit that has turned the number of ranges into 0.
    return _NO_RANGE_DELETIONS in end and _RANGE_DELETIONS not in end


def _ends_elsewhere(file: bytes, number: int, size: int) -> bool:
    """Whether the file has a valid footer with this number, but for another size. Then a different table has
    taken the place of the one that the manifest means."""
    for magic in re.finditer(re.escape(_MAGIC.to_bytes(8, "little")), file):
        with suppress(_Invalid):
            if magic.end() != size and _read_footer(file, magic.end())[0] == number:
                return True
    return False


def renew_ends(data: Path, sessions: list[bytes]) -> list[str]:
    """Write the damaged ends of tables in `data` again unless they have spare copies, and return the names of
    these tables. `sessions`: see `find_sessions`. Raises OSError, and EngineDamaged if the engine cannot be
    opened."""
    found = []
    tables, sizes, unreadable = _tables(data)
    for place, (name, first, last) in enumerate(tables):
        # A copy does not help if it was made of a table that had the damage already.
        if has_copy(data, name) and name not in unreadable:
            continue
        path = data / name
        # RocksDB looks for the end where the manifest says, even if the file is shorter or longer.
        table = bytes(read_around(path, sizes[name])).ljust(sizes[name], b"\0")
        # Without its range deletions, a table would no longer hide what older tables have.
        is_oldest = all(last < low or high < first for _, low, high in tables[place + 1 :])
        is_whole = _has_whole_end(table)
        if is_whole and _has_new_end(table):
            # An older release may have ended while it tried a wrong session.
            if _is_accepted(path, table, first):
                continue
        elif is_whole or not (is_oldest or _has_no_range_deletions(table)):
            continue
        number = _find_number(table)
        # A new end would make RocksDB accept the records of any table.
        if _ends_elsewhere(bytes(read_around(path)), number, len(table)):
            continue
        index = _read_index(table, last, number)
        if not index:
            continue
        identity, own = _identity(data), session_of(path)
        # The likeliest session comes first, because a failed read lets any session pass.
        for session in sorted(sessions, key=lambda one: one != own):
            renewed = _with_new_end(table, index, number, identity, session, int(path.stem))
            if renewed is None:
                break
            if _is_accepted(path, renewed, first):
                replace_whole(path, renewed)
                found.append(name)
                break
    return found


def keys_behind_damage(table: bytes) -> list[bytes]:
    """The first key behind each run of lost records, if the table has a new end. A search (gaps.py) can miss
    such a key, because a scan cannot begin any earlier than at the key itself."""
    keys = []
    with suppress(*_UNREADABLE):
        if _has_new_end(table):
            number, handles = _end(table)
            index = _check(table, *handles[b"rocksdb.index"], number)
            places = [_read_place(value) for _, value in _records(index)]
            for (_, size), (at, _) in pairwise(places):
                if size == _BLOCK_MIN:
                    with suppress(*_UNREADABLE):
                        keys.append(_first_key(_block(table, at)[1])[:-_KEY_END])
    return keys


def _tables(data: Path) -> tuple[list[tuple[str, bytes, bytes]], dict[str, int], set[str]]:
    """(name, first key, last key) of each table, their sizes, and the names of those that may have a damaged
    end."""
    with closing(RocksEngine(str(data), read_only=True)) as engine:
        tables = engine.tables()
        return tables, engine.sizes(), {name for name, first, _ in tables if _errors(engine, first)}


def _is_accepted(path: Path, table: bytes, first: bytes) -> bool:
    """Whether RocksDB takes `table`, whose first key is `first`, for the one that it has written to `path`.
    The table is opened by itself, because a read would end at the damage of a newer one."""
    data, place = path.parent, path.with_name(_TRIAL)
    with closing(RocksEngine(str(data), read_only=True)) as engine:
        levels = engine.levels()
    manifest, content = without_tables(data, [one for one in levels if one != path.name], levels)
    shutil.rmtree(place, ignore_errors=True)
    try:
        place.mkdir(exist_ok=True)
        (place / path.name).write_bytes(table)
        (place / manifest).write_bytes(content)
        (place / "CURRENT").write_text(f"{manifest}\n")
        with closing(RocksEngine(str(place), read_only=True)) as engine:
            errors = _errors(engine, first)
    finally:
        shutil.rmtree(place, ignore_errors=True)
    return not any(f"unique ID on table file {int(path.stem)}." in error for error in errors)


def _errors(engine: RocksEngine, key: bytes) -> list[str]:
    """The damage in the tables that may have this key. A read ends at the newest table that has it. A scan
    opens the older ones as well, but it may report the damage of a table that does not have the key."""
    errors = []
    for read in (lambda: engine.get(key), lambda: list(engine.scan(key, key + b"\0"))):
        try:
            read()
        except EngineDamaged as error:
            errors.append(str(error))
    return errors


def find_sessions(data: Path) -> list[bytes]:
    """The sessions of RocksDB of which its messages and tables tell. Call this before the engine is opened,
    because that begins another one."""
    found: dict[bytes, None] = {}
    messages = matching(data, "LOG") + matching(data, "LOG.old.*")
    for path in sorted(messages, key=lambda one: one.stat().st_mtime_ns, reverse=True):
        found |= dict.fromkeys(_SESSION.findall(read_around(path, HEAD_BYTES)))
    for path in reversed(matching(data, "*.sst")):
        session = session_of(path)
        if session is not None:
            found[session] = None
    return list(found)


def _identity(data: Path) -> bytes:
    return identity_of(data) or bytes(read_around(data / "IDENTITY")).strip()


Index = list[tuple[bytes, int, int]]
"""(limit, offset, size) of each block of records."""


def _find_number(table: bytes) -> int:
    """The number that changes the checksums of a table, according to its footer or to its first two blocks in
    a row that fit together. 0 if neither can be read."""
    with suppress(_Invalid):
        return _read_footer(table, len(table))[0]
    for at in _starts(table, 0):
        with suppress(*_UNREADABLE):
            size, _ = _block(table, at)
            number = _number_of(table, at, size)
            at += size + _trailer.size
            _check(table, at, _block(table, at)[0], number)
            return number
    return 0


def _read_index(table: bytes, last_key: bytes, number: int) -> Index:
    """Find the records of a table, of which `last_key` is the last key. Empty if there are none."""
    index: Index = []
    at = 0
    key = b""
    while number and key != last_key:
        found = _next_block(table, at, number, key, last_key)
        if found is None:
            break
        start, size, first, last = found
        if start > at:
            # The limits on both sides stay exact, because the lost keys can be anywhere between them.
            index.append((_just_before(first), at, _BLOCK_MIN))
        elif index:
            index[-1] = (_short_limit(key, first), *index[-1][1:])
        key = last
        index.append((key, start, size))
        at = start + size + _trailer.size
    if index and key != last_key:
        index.append((last_key, at, 0))
    return index


def _short_limit(last: bytes, first: bytes) -> bytes:
    """A short key that is not less than `last`, but less than `first`."""
    limit = first[: _shared(last, first) + 1]
    return limit if limit < first else last


def _just_before(key: bytes) -> bytes:
    """A key so close in front of `key` that no record is between them. Such a record would need a different
    name with the same slot and hash (data/keys.py), and this run of bytes in the right place."""
    return key[:-1] + bytes((key[-1] - 1,)) + b"\xff" * 32 if key[-1] else key[:-1]


def _next_block(
    table: bytes, at: int, number: int, low: bytes, high: bytes
) -> tuple[int, int, bytes, bytes] | None:
    """(offset, size, first key, last key) of the first valid block of records at or after `at`. Its keys are
    from `low` to `high`. None if there is none."""
    for start in _starts(table, at):
        with suppress(*_UNREADABLE):
            size, block = _block(table, start)
            _check(table, start, size, number)
            if start == at:
                return at, size, _first_key(block)[:-_KEY_END], _last_key(block)[:-_KEY_END]
            # Behind the records there are other blocks.
            keys = [key for key, _ in _records(block)]
            users = [low, *(key[:-_KEY_END] for key in keys), high]
            kinds = {key[-_KEY_END] for key in keys}
            if users == sorted(users) and kinds <= {_VALUE, _DELETION}:
                return start, size, users[1], users[-2]
    return None


def _starts(table: bytes, at: int) -> Iterator[int]:
    """Where a block of records can begin: at `at`, or behind it if there is damage."""
    yield at
    for found in _FIRST_RECORD.finditer(table, at + 1):
        yield from range(found.start(), max(at, found.start() - _BEFORE_MAX - 1), -1)


def _with_new_end(
    table: bytes, index: Index, number: int, database: bytes, session: bytes, file: int
) -> bytes | None:
    """The table with a new end, or None if that does not fit into the file. RocksDB compares the last three
    arguments with its manifest: the identities of the database and of the session, and the number of the
    table's file. `number` changes the checksums."""
    _, at, size = index[-1]
    end = table[:at]
    if size:
        end = table[: at + size + _trailer.size]
    else:
        size = len(_LOST)
        block = _sealed(_LOST, at, number)
        end += block[:-1] + bytes((block[-1] ^ 1,))
    index = [*index[:-1], (index[-1][0], at, size)]
    properties = {
        **_PROPERTIES,
        b"rocksdb.creating.db.identity": database,
        b"rocksdb.creating.session.identity": session,
        b"rocksdb.original.file.number": _varint(file),
    }
    places = [(key, _varint(at) + _varint(size)) for key, at, size in index]
    handles = {}
    for name, records in (("index", places), ("properties", sorted(properties.items()))):
        content = _encoded(records)
        handles[f"rocksdb.{name}".encode()] = _varint(len(end)) + _varint(len(content))
        end += _sealed(content, len(end), number)
    content = _encoded(sorted(handles.items()))
    # The manifest has the size of the file.
    end = end.ljust(len(table) - len(content) - _trailer.size - _footer.size, b"\0")
    end += _sealed(content, len(end), number)
    if len(end) + _footer.size != len(table):
        return None
    fields = (number, len(content), _VERSION, _MAGIC)
    footer = _footer.pack(_XXH3, _CONTEXT, 0, *fields)
    return end + _footer.pack(_XXH3, _CONTEXT, _checksum(footer, len(end), number), *fields)


def _read_footer(table: bytes, end: int) -> tuple[int, int]:
    at = end - _footer.size
    if at < 0:
        raise _Invalid
    kind, context, checksum, number, size, version, magic = _footer.unpack_from(table, at)
    footer = _footer.pack(kind, context, 0, number, size, version, magic)
    if (kind, context, version, magic) != (_XXH3, _CONTEXT, _VERSION, _MAGIC):
        raise _Invalid
    if _checksum(footer, at, number) != checksum:
        raise _Invalid
    return number, size


def _end(table: bytes) -> tuple[int, dict[bytes, tuple[int, int]]]:
    """The number of a table, and (offset, size) of each block behind its records."""
    number, size = _read_footer(table, len(table))
    at = len(table) - _footer.size - _trailer.size - size
    records = _records(_check(table, at, size, number))
    return number, {key: _read_place(value) for key, value in records}


def _read_place(value: bytes) -> tuple[int, int]:
    """(offset, size) of the block that a record of an index names."""
    offset, at = _read_varint(value, 0)
    return offset, _read_varint(value, at)[0]


def _checksum(data: bytes, at: int, number: int) -> int:
    total = (xxh3(data[:-1]) & _U32) ^ (data[-1] * _LAST_BYTE & _U32)
    return total + _change(at, number) & _U32


def _change(at: int, number: int) -> int:
    return (number ^ (at + (at >> 32))) & _U32 if number else 0


def _check(table: bytes, at: int, size: int, number: int) -> bytes:
    """The bytes of a block. Raises _Invalid."""
    end = at + size
    if at < 0 or size < _BLOCK_MIN or end + _trailer.size > len(table):
        raise _Invalid
    if _checksum(table[at : end + 1], at, number) != _trailer.unpack_from(table, end)[1]:
        raise _Invalid
    return table[at:end]


def _number_of(table: bytes, at: int, size: int) -> int:
    """The number of the table according to a block at its start."""
    said: int = _trailer.unpack_from(table, at + size)[1]
    return (said - _checksum(table[at : at + size + 1], at, 0) & _U32) ^ at


def _sealed(block: bytes, at: int, number: int) -> bytes:
    return block + _trailer.pack(_PLAIN, _checksum(block + bytes((_PLAIN,)), at, number))


def _block(table: bytes, at: int) -> tuple[int, bytes]:
    """(size in the table, content) of the block of records at `at`. Raises _Invalid, IndexError."""
    for kind, read in ((_SNAPPY, _decompressed), (_PLAIN, _plain)):
        try:
            end, content = read(table, at)
        except (_Invalid, IndexError):
            continue
        if table[end] == kind:
            return end - at, content
    raise _Invalid


def _decompressed(table: bytes, at: int) -> tuple[int, bytes]:
    size, at = _read_varint(table, at)
    if size > _BLOCK_MAX:
        raise _Invalid
    found = bytearray()
    while len(found) < size:
        tag = table[at]
        kind, length = tag & 3, (tag >> 2) + 1
        at += 1
        if kind == 0:
            if length > 60:
                more = length - 60
                length = int.from_bytes(table[at : at + more], "little") + 1
                at += more
            if length > size:
                raise _Invalid
            found += table[at : at + length]
            at += length
            continue
        if kind == 1:
            length, back = 4 + (tag >> 2 & 7), (tag >> 5 << 8) | table[at]
            at += 1
        else:
            wide = 2 * kind - 2
            back = int.from_bytes(table[at : at + wide], "little")
            at += wide
        start = len(found) - back
        if start < 0 or back == 0:
            raise _Invalid
        if back >= length:
            found += found[start : start + length]
        else:
            found += (found[start:] * (length // back + 1))[:length]
    if len(found) != size:
        raise _Invalid
    return at, bytes(found)


def _plain(table: bytes, start: int) -> tuple[int, bytes]:
    if table[start]:
        raise _Invalid  # The first key shares nothing.
    at = start
    count = 0
    # Only the list of offsets begins with zeros, because no key is empty.
    while count == 0 or table[at : at + 4] != bytes(4):
        # Any text passes for records, so a search would otherwise read to the table's end from each place.
        if at - start > _BLOCK_FULL:
            raise _Invalid
        _, at = _read_varint(table, at)
        own, at = _read_varint(table, at)
        size, at = _read_varint(table, at)
        at += own + size
        count += 1
        if at >= len(table):
            raise _Invalid
    at += 4 * -(-count // _RESTART) + 4
    return at, table[start:at]


def _records(block: bytes, at: int = 0) -> Iterator[tuple[bytes, bytes]]:
    end = len(block) - 4 - 4 * _u32.unpack_from(block, len(block) - 4)[0]
    key = b""
    while at < end:
        shared, at = _read_varint(block, at)
        own, at = _read_varint(block, at)
        size, at = _read_varint(block, at)
        key = key[:shared] + block[at : at + own]
        at += own
        yield key, block[at : at + size]
        at += size


def _first_key(block: bytes) -> bytes:
    """The first key, with the bytes that RocksDB appends."""
    for key, _ in _records(block):
        return key
    raise _Invalid


def _last_key(block: bytes) -> bytes:
    """The last key, with the bytes that RocksDB appends."""
    (last_restart,) = _u32.unpack_from(block, len(block) - 8)
    return [key for key, _ in _records(block, last_restart)][-1]


def _encoded(records: list[tuple[bytes, bytes]]) -> bytes:
    parts = []
    offsets = []
    at = 0
    before = b""
    for count, (key, value) in enumerate(records):
        shared = 0
        if count % _RESTART:
            shared = _shared(before, key)
        else:
            offsets.append(at)
        own = key[shared:]
        part = _varint(shared) + _varint(len(own)) + _varint(len(value)) + own + value
        parts.append(part)
        at += len(part)
        before = key
    return b"".join([*parts, *map(_u32.pack, offsets), _u32.pack(len(offsets))])


def _shared(one: bytes, other: bytes) -> int:
    """How many bytes two keys have in common at their beginning."""
    for at, (left, right) in enumerate(zip(one, other, strict=False)):
        if left != right:
            return at
    return min(len(one), len(other))


def _varint(number: int) -> bytes:
    found = bytearray()
    while number >= 0x80:
        found.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes(found) + bytes([number])


def _read_varint(data: bytes, at: int) -> tuple[int, int]:
    number = shift = 0
    while True:
        byte = data[at]
        at += 1
        number |= (byte & 0x7F) << shift
        if byte < 0x80:
            return number, at
        shift += 7
        # Erased flash reads as 0xff, and a megabyte of that would take minutes to read as one number.
        if shift >= _VARINT_BITS:
            raise _Invalid
