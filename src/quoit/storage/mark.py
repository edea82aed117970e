"""The mark: a small file that records how far the log was synced, and the promises of every shard.

The node writes it after every successful sync of the log. It distinguishes damage to the last synced record
from a torn tail, and it preserves terms and votes if the log is damaged.

    slot    length u32 | crc u32 | sequence u64 | shards
    shard   shard u32 | vote u32 | term u64 | last index u64

    length  length of everything after the crc
    crc     CRC32C of the same bytes
    slots   There are four, SLOT_BYTES apart. Ordinary writes alternate between 0 and 1 without a sync, so
            after a power failure these may be slightly old or torn. Writes that change a hard state or begin
            a segment alternate between 2 and 3 with a sync. So after any crash some slot contains every term
            and vote. The newest valid slot counts.

The mark is never ahead of the log. It omits shards that do not fit, so it may be incomplete but never wrong.
"""

import struct

from quoit.base.check import invariant
from quoit.base.checksum import crc32c
from quoit.base.errors import DiskFault
from quoit.base.ids import Index, NodeId, ShardId, Term
from quoit.base.seams import Disk, File
from quoit.storage.log_format import PAGE

__all__ = ["SLOT_BYTES", "Mark", "MarkBuilder", "MarkFile"]

_NAME = "synced.mark"
SLOT_BYTES = 512 * 1024
_SLOTS = 4
_head = struct.Struct(">II")
_sequence = struct.Struct(">Q")
_shard = struct.Struct(">IIQQ")
_SHARDS_MAX = (SLOT_BYTES - _head.size - _sequence.size) // _shard.size

invariant(_SHARDS_MAX > 16384, "a mark has room for the greatest possible number of shards")


class Mark:
    """The durable state when the mark was written. shards: shard -> (term, vote, last index)."""

    __slots__ = ("sequence", "shards")

    def __init__(
        self, sequence: int = 0, shards: dict[ShardId, tuple[Term, NodeId, Index]] | None = None
    ) -> None:
        self.sequence = sequence
        self.shards = shards or {}


class MarkBuilder:
    """Maintains the encoded mark, so that creating one costs only a copy."""

    __slots__ = ("_body", "_places")

    def __init__(self) -> None:
        self._body = bytearray(_sequence.size)
        self._places: dict[ShardId, int] = {}

    def put(self, shard: ShardId, term: Term, vote: NodeId, last: Index) -> None:
        """Set the state of `shard` for all further marks."""
        place = self._places.get(shard)
        if place is None:
            if len(self._places) >= _SHARDS_MAX:
                return
            place = self._places[shard] = len(self._body)
            self._body += bytes(_shard.size)
        _shard.pack_into(self._body, place, shard, vote, term, last)

    def encode(self, sequence: int) -> bytes:
        """The bytes of a slot, with zeros up to the end of a page. The kernel would have to read a page
        to write only a part of it, so one unreadable sector would stop the node at every start."""
        _sequence.pack_into(self._body, 0, sequence)
        body = bytes(self._body)
        slot = _head.pack(len(body), crc32c(body)) + body
        return slot + bytes(-len(slot) % PAGE)


class MarkFile:
    """The slots on disk."""

    __slots__ = ("_file", "_next")

    def __init__(self, file: File, upcoming: list[int]) -> None:
        self._file = file
        self._next = upcoming

    @classmethod
    def open(cls, disk: Disk) -> tuple["MarkFile", Mark]:
        """Open or create the file. Also returns the newest valid mark."""
        new = _NAME not in disk.list()
        file = disk.open(_NAME, create=True)
        if new or file.size() < _SLOTS * SLOT_BYTES:
            file.allocate(_SLOTS * SLOT_BYTES)
            file.sync()
            disk.sync_directory()
        marks = [_readable(file, slot) or Mark() for slot in range(_SLOTS)]
        # The next write of each kind must not overwrite the newest slot of that kind.
        upcoming = [first + (marks[first].sequence > marks[first + 1].sequence) for first in (0, 2)]
        return cls(file, upcoming), max(marks, key=lambda mark: mark.sequence)

    def write(self, encoded: bytes, *, sync: bool) -> None:
        """Write an encoded mark to the older slot of its kind."""
        file, offset = self.place(sync=sync)
        file.pwrite(offset, encoded)
        if sync:
            file.sync()

    def place(self, *, sync: bool) -> tuple[File, int]:
        """Where the next mark of this kind belongs. The caller must write it there."""
        slot = self._next[sync]
        self._next[sync] = slot ^ 1
        return self._file, slot * SLOT_BYTES

    def close(self) -> None:
        """Close the file."""
        self._file.close()


def _readable(file: File, slot: int) -> Mark | None:
    """The mark in a slot, or None. An unreadable sector only costs its own slot."""
    try:
        return _read(file, slot)
    except DiskFault:
        return None


def _read(file: File, slot: int) -> Mark | None:
    offset = slot * SLOT_BYTES
    head = file.pread(offset, _head.size)
    if len(head) < _head.size:
        return None
    size, crc = _head.unpack(head)
    if not _sequence.size <= size <= SLOT_BYTES - _head.size:
        return None
    body = file.pread(offset + _head.size, size)
    if len(body) != size or crc32c(body) != crc or (size - _sequence.size) % _shard.size:
        return None
    shards = {
        shard: (term, vote, last)
        for shard, vote, term, last in _shard.iter_unpack(body[_sequence.size :])
    }
    return Mark(_sequence.unpack_from(body)[0], shards)
