"""The layout of engine keys. It keeps the data of a shard in a few contiguous ranges.

    "m" db(u8) slot(u16 BE) hash(u32 BE) key -> record
        a user's key; hash = CRC32 of the key
    "s" db(u8) slot(u16 BE) generation(u64 BE) part(u8) number(u32 BE) -> page
        a page of a large value
    "s" db(u8) slot(u16 BE) generation(u64 BE)
        only ever deleted, which deletes all pages of that generation
    "t", "r"
        what a shard knows besides its data: transactions (shard/intents.py) and receipts (shard/receipts.py)
    "x" expire_ms(u64 BE) engine key -> empty
        the expiry index; each node derives its own

The keys of a slot are ordered by hash, so a SCAN cursor is the number `slot << 32 | hash`. It needs no
memory on any node and stays valid when the leader changes. Code that iterates over a shard's data or
deletes them must cover every prefix in PREFIXES.
"""

import struct
from binascii import crc_hqx
from zlib import crc32

from quoit.base.ids import Slot
from quoit.base.limits import SLOTS
from quoit.base.slots import BRACE, DATABASES, META_DB, hash_tag, home_slot, slot_for, slot_of

__all__ = [
    "GENERATION_BYTES",
    "HEAD_BYTES",
    "MAIN",
    "PAGE",
    "PREFIXES",
    "blurred",
    "cursor_slot",
    "database_ranges",
    "flushed_ranges",
    "generation_prefix",
    "home_slot",
    "index_key",
    "is_library",
    "parse_cursor",
    "physical_key",
    "position_of",
    "prefix_end",
    "scan_start",
    "shard_ranges",
    "slot_for",
    "slot_of",
    "split_index_key",
    "split_physical",
]

MAIN = b"m"
PAGE = b"s"
PREFIXES = (MAIN, PAGE)
"""The prefixes of all replicated data of a shard."""
HEAD_BYTES = 8
"""Length of the prefix, database, slot and hash in front of a user's key."""
GENERATION_BYTES = 12
"""Length of the prefix, database, slot and generation in the address of a page."""
CURSOR_END = SLOTS << 32

_MAIN_BYTE, _PAGE_BYTE = MAIN[0], PAGE[0]
_INDEX = b"x"
_MASK = SLOTS - 1
_HOME = tuple(home_slot(db) for db in range(DATABASES + 1))
_head = struct.Struct(">BBHI").pack


def physical_key(db: int, key: bytes) -> bytes:
    """The engine key of a user's key."""
    if db:
        slot = _HOME[db]
    elif BRACE in key:
        slot = crc_hqx(hash_tag(key), 0) & _MASK
    else:
        slot = crc_hqx(key, 0) & _MASK
    return _head(_MAIN_BYTE, db, slot, crc32(key)) + key


def generation_prefix(physical: bytes, generation: int) -> bytes:
    """The common prefix of the addresses of a value's pages. `physical` is the engine key of its record."""
    return PAGE + physical[1:4] + generation.to_bytes(8, "big")


def is_library(physical: bytes) -> bool:
    """Whether this is the address of a page of the function libraries, which have generation 0."""
    return physical[0] == _PAGE_BYTE and not any(physical[4:GENERATION_BYTES])


def prefix_end(prefix: bytes) -> bytes:
    """The smallest engine key that is greater than every key with this prefix."""
    return (int.from_bytes(prefix, "big") + 1).to_bytes(len(prefix), "big")


def split_physical(physical: bytes) -> tuple[int, bytes]:
    """(database, key) of an engine key made by `physical_key`."""
    return physical[1], physical[HEAD_BYTES:]


def position_of(physical: bytes) -> int:
    """The SCAN position of an engine key: `slot << 32 | hash`."""
    return int.from_bytes(physical[2:HEAD_BYTES], "big")


def scan_start(db: int, position: int) -> bytes:
    """The smallest possible engine key of `db` at a SCAN position, which must be below CURSOR_END."""
    return MAIN + bytes((db,)) + position.to_bytes(6, "big")


def _range(prefix: bytes, db: int, slot_low: Slot, slot_high: Slot) -> tuple[bytes, bytes]:
    head = prefix + bytes((db,))
    # Even SLOTS fits into two bytes, so the end of the last slot needs no special case.
    return head + slot_low.to_bytes(2, "big"), head + (slot_high + 1).to_bytes(2, "big")


def database_ranges(db: int, slot_low: Slot, slot_high: Slot) -> list[tuple[bytes, bytes]]:
    """Engine ranges [low, high) of `db` in a shard with the slots `slot_low` to `slot_high` (inclusive)."""
    if db:
        home = _HOME[db]
        if not slot_low <= home <= slot_high:
            return []
        slot_low = slot_high = home
    return [_range(prefix, db, slot_low, slot_high) for prefix in PREFIXES]


def flushed_ranges(db: int, slot_low: Slot, slot_high: Slot) -> list[tuple[bytes, bytes]]:
    """The `database_ranges` without the shard's function libraries, which are its first pages in database 0.
    Releases up to 44daf5b1 delete those, too, and write them again in the same entry."""
    ranges = database_ranges(db, slot_low, slot_high)
    if db == 0 and slot_low <= slot_high:
        low, high = ranges.pop()
        ranges.append((generation_prefix(low, 1), high))
    return ranges


def shard_ranges(slot_low: Slot, slot_high: Slot) -> list[tuple[bytes, bytes]]:
    """Engine ranges [low, high) of all data in a shard with the slots `slot_low` to `slot_high`
    (inclusive)."""
    # Databases whose home slot lies elsewhere add nothing.
    databases = range(META_DB + 1)
    return [pair for db in databases for pair in database_ranges(db, slot_low, slot_high)]


def index_key(expire_ms: int, physical: bytes) -> bytes:
    """The key in the expiry index for an engine key that expires at `expire_ms`."""
    return _INDEX + expire_ms.to_bytes(8, "big") + physical


def split_index_key(key: bytes) -> tuple[int, bytes]:
    """(expire_ms, engine key) of a key in the expiry index."""
    return int.from_bytes(key[1:9], "big"), key[9:]


def parse_cursor(text: bytes) -> int | None:
    """The position of a SCAN cursor, at most CURSOR_END, or None if it is not an unsigned integer."""
    if not (text.isdigit() and len(text) <= 20):
        return None
    value = int(text)
    return None if value >= 1 << 64 else min(value, CURSOR_END)


def blurred(start: int, reached: int) -> int:
    """A position after `start` and shortly before `reached`, which tells no more than how dense the keys in
    between are. It is one of 16 to 32 round numbers, so it does not point at a key."""
    hidden = max(0, ((reached - start) // 16).bit_length() - 1)
    return reached >> hidden << hidden


def cursor_slot(text: bytes) -> Slot:
    """The slot whose shard must run a SCAN with this cursor. Any shard can refuse an invalid one."""
    position = parse_cursor(text)
    return 0 if position is None else min(position >> 32, SLOTS - 1)
