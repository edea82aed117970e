"""The messages of snapshot transfers, and the state of one transfer at the leader.

A transfer reads the shard's data through iterators over the engine. They are created together and show the
data as they were at that moment, although writes continue. One chunk is on its way at a time. The leader
keeps it until the follower acknowledges it, so after a lost connection the transfer continues where it was. A
transfer ends if it makes no progress for KEEP_US, because its iterators keep old files of the engine alive. A
node runs at most TRANSFERS_MAX transfers at a time, and as many to observers. Together they send at most
`snapshot_bytes_per_s`, which leaves disk and network to the clients. But a transfer waits for that limit no
longer than half of KEEP_US, or one with a large value would begin again for ever.
"""

import struct
from collections.abc import Iterator

import msgspec

from quoit.base.checksum import crc32c, crc32c_extend
from quoit.quorum.agreement import SnapshotMeta

__all__ = [
    "AGAIN_US", "HELD", "INSTALLED", "KEEP_US", "RECORD_COST", "REFUSED", "SNAPSHOTS", "TRANSFERS_MAX",
    "Budget", "Sending", "SnapshotAck", "SnapshotChunk", "checksum_of",
]  # fmt: skip

KEEP_US = 60_000_000
AGAIN_US = 3_000_000
"""A chunk is sent again if it is not acknowledged in this time, or later if it is large or the link is slow
(`Sending.take`). The time doubles with each attempt."""
ASK_US = 1_000_000
"""How often the leader asks a follower that has all chunks whether they are durable."""
_AGAIN_US_MAX = 30_000_000
TRANSFERS_MAX = 2
RECORD_COST = 400
"""Each record counts as this many bytes more than it has, because many small records cost processor time."""
_BURST_S = 0.1


class SnapshotChunk(msgspec.Struct, frozen=True, array_like=True):
    """A part of a shard's data. The next chunk is sent after this one was acknowledged."""

    shard: int
    term: int
    transfer: int
    """Unique on the sending node. A new transfer replaces an unfinished one."""
    number: int
    meta: SnapshotMeta
    log_start: tuple[int, int]
    """(index, term) of the entry before the leader's log when the transfer began. A replica that has this
    entry needs no snapshot."""
    slots: tuple[int, int]
    """The shard's first and last slot in this snapshot."""
    data: bytes
    """The engine's records, as a msgpack list of (key, value)."""
    state: bytes
    """The shard's state record in the last chunk, which has no other records. Empty in all other chunks."""
    records: int
    """The number of records up to and including this chunk."""
    total: int
    """CRC32C of the data of all chunks up to and including this one."""
    check: int
    """CRC32C of this chunk (`checksum_of`)."""
    epoch: int = -1
    """Since when the shard has these slots (shard/state.py); -1 from older releases."""


class SnapshotAck(msgspec.Struct, frozen=True, array_like=True):
    """The follower's answer to a chunk: HELD (it has the chunk), INSTALLED (the whole snapshot is durable),
    or REFUSED (it does not need this transfer or cannot continue it)."""

    shard: int
    transfer: int
    number: int
    answer: int


SNAPSHOTS = 5
"""The number of the service that sends chunks and receives the acknowledgements (snapshots.py)."""
REFUSED = 0
HELD = 1
INSTALLED = 2
_place = struct.Struct(">IQQQQQQQii")


def checksum_of(chunk: SnapshotChunk) -> int:
    """CRC32C of the chunk's shard, its position in the transfer, and its content."""
    meta = chunk.meta
    place = (chunk.shard, chunk.term, chunk.transfer, chunk.number)
    head = _place.pack(*place, meta.index, meta.term, *chunk.log_start, *chunk.slots)
    ends = chunk.records.to_bytes(8, "big") + chunk.total.to_bytes(4, "big") + chunk.state
    return crc32c_extend(crc32c_extend(crc32c(head), chunk.data), ends)


class Budget:
    """A token bucket that limits how many bytes are sent. It may go below zero by one chunk, and by those
    of overdue transfers."""

    __slots__ = ("bytes", "bytes_per_s", "refilled_us")

    def __init__(self, bytes_per_s: int, now_us: int) -> None:
        self.bytes_per_s = bytes_per_s
        self.bytes = bytes_per_s * _BURST_S
        self.refilled_us = now_us

    def refill(self, now_us: int) -> None:
        """Add what may be sent for the time since the last call."""
        more = (now_us - self.refilled_us) * self.bytes_per_s / 1e6
        self.bytes = min(self.bytes + more, self.bytes_per_s * _BURST_S)
        self.refilled_us = now_us

    def left(self) -> bool:
        """Whether another chunk may be sent."""
        return self.bytes > 0

    def spend(self, count: int) -> None:
        """Count `count` bytes that were sent."""
        self.bytes -= count


class Sending(msgspec.Struct, kw_only=True):
    """A transfer to one follower.

    items     the records that are still to be sent
    chunk     the latest chunk, or None before the first
    ready     `chunk` was acknowledged, so the next one may be sent
    handed    all chunks were acknowledged, and the follower makes them durable
    count     number of records in `chunk`
    records   number of records in all chunks so far
    size      size of the data in all chunks so far
    total     CRC32C of the data in all chunks so far
    connected whether the follower is connected. If not, the transfer waits and leaves its place to another
    taken_us  when `chunk` was first sent
    took_us   how long the last acknowledged chunk has needed from then on
    again_us  when to send `chunk` again
    wait_us   how long to wait for an acknowledgement after that
    ends_us   when to give up if the transfer makes no progress
    """

    shard: int
    peer: int
    term: int
    transfer: int
    meta: SnapshotMeta
    log_start: tuple[int, int]
    slots: tuple[int, int]
    epoch: int
    state: bytes
    items: Iterator[tuple[bytes, bytes]]
    ends_us: int
    chunk: SnapshotChunk | None = None
    count: int = 0
    records: int = 0
    size: int = 0
    total: int = 0
    ready: bool = True
    handed: bool = False
    connected: bool = True
    taken_us: int = 0
    took_us: int = 0
    again_us: int = 0
    wait_us: int = AGAIN_US

    @property
    def active(self) -> bool:
        """Whether the transfer counts towards TRANSFERS_MAX."""
        return self.connected and not self.handed

    def is_overdue(self, now_us: int) -> bool:
        """Whether the transfer has stood still for so long that both ends will soon give it up."""
        return now_us >= self.ends_us - KEEP_US // 2

    def take(self, chunk: SnapshotChunk, now_us: int) -> None:
        """Go on with this chunk, and allow it the time that it may need on a slow link. Repetitions of a
        chunk that is still on its way would hold up the next one, perhaps beyond KEEP_US."""
        self.chunk = chunk
        self.taken_us = now_us
        mibs = max(1, len(chunk.data) >> 20)
        self.wait_us = min(mibs * max(AGAIN_US, 2 * self.took_us), _AGAIN_US_MAX)

    def sent(self, now_us: int) -> None:
        """`chunk` was sent, for the first time or again."""
        self.ready = False
        self.again_us = now_us + self.wait_us

    def acknowledged(self, now_us: int) -> None:
        """The follower has acknowledged `chunk`."""
        if not self.ready:
            self.took_us = now_us - self.taken_us
        self.ready = True
        self.wait_us = AGAIN_US
        self.ends_us = now_us + KEEP_US
        if self.chunk is not None and self.chunk.state and not self.handed:
            self.handed = True
            self.items = iter(())  # Release the engine's iterators.
        if self.handed:
            self.again_us = now_us + ASK_US

    def must_repeat(self, now_us: int) -> bool:
        """Whether `chunk` has to be sent again now. If so, the next wait is twice as long."""
        if self.chunk is None or not self.connected or now_us < self.again_us:
            return False
        if self.ready and not self.handed:
            return False
        self.wait_us = min(2 * self.wait_us, _AGAIN_US_MAX)
        return True
