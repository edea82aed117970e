"""The interface of storage: the Engine protocol, and the data that go into the log and come back from it."""

from collections.abc import Iterable, Iterator
from typing import Protocol

import msgspec

from quoit.base.ids import Index, ShardId, Term
from quoit.quorum.agreement import Entry, HardState, SnapshotMeta

__all__ = ["LOSSES", "Engine", "Group", "Recovery", "ShardRecovery", "ShardUpdate", "dropped_range"]

Group = tuple[list[tuple[bytes, bytes]], dict[bytes, bytes | None]]
"""(ranges [low, high) to delete first, items to write). None deletes an item: see `dropped_range`."""


LOSSES = (b"#", b"$")
"""The range of the engine keys that say what damage has taken (runtime/lost.py). Usually there are none."""
_GENERATION_BYTES = 12
_PAGE_BYTE = ord("s")


def dropped_range(key: bytes) -> tuple[bytes, bytes] | None:
    """The range that the deletion of `key` deletes, or None if it is only the key itself. Deleting a
    generation prefix (data/keys.py) deletes all pages of the generation."""
    if len(key) != _GENERATION_BYTES or key[0] != _PAGE_BYTE:
        return None
    return key, (int.from_bytes(key, "big") + 1).to_bytes(_GENERATION_BYTES, "big")


class Engine(Protocol):
    """The node's ordered store of applied data. Every method may raise Corruption or DiskFault."""

    @property
    def full(self) -> bool:
        """Whether so much is buffered that the node should call `settle` and then `flush`."""
        ...

    @property
    def buffered_records(self) -> int:
        """How many records wait in memory for the next round of `settle`."""
        ...

    @property
    def is_behind(self) -> bool:
        """Whether so much in the store waits for the disk that `fill` should pause."""
        ...

    def settle(self, records: int) -> bool:
        """Move up to `records` buffered records into the store, or fewer if they are large, or more if many
        were added since the last call. Repeat the call until it returns True. Then everything that was
        buffered at the first call is in the store, and `flush` makes it durable."""
        ...

    def get(self, key: bytes) -> bytes | None:
        """The value of `key`, or None if the key does not exist."""
        ...

    def read(self, key: bytes) -> bytes | None:
        """Like `get`, for commands: raises CommandError if the value was lost (runtime/lost.py), where `get`
        returns None."""
        ...

    def get_many(self, keys: list[bytes]) -> Iterable[bytes | None]:
        """What `read` returns for each key, in order. Reads all of them together. Works only for users'
        records and pages, and the result is valid until the next write. Values that the caller does not
        consume are counted as unused."""
        ...

    def write(self, groups: list[Group]) -> None:
        """Apply the groups in order, atomically. They are durable only after `flush`."""
        ...

    def fill(self, items: dict[bytes, bytes | None]) -> None:
        """Like `write`, for records in a deleted range that will probably not be read soon."""
        ...

    def scan(
        self, low: bytes, high: bytes, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """The pairs with low <= key < high in order. Later writes do not affect the result."""
        ...

    def walk(self, low: bytes, high: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Like `scan`, but the result is valid only until the next write. Leaves the buffer as it is."""
        ...

    def flush(self) -> None:
        """Make everything in the store durable. Blocks, so do not call it on the event loop."""
        ...

    @property
    def wants_compaction(self) -> bool:
        """Whether the node should flush soon and then call `compact`, because much was deleted or the room
        on the disk has changed."""
        ...

    def compact(self) -> None:
        """Give the room of deleted data back to the disk, if that is possible now. Scans then no longer pass
        over what was deleted. Blocks, perhaps for long."""
        ...

    def erase(self) -> None:
        """Like `compact`, but write all files again, so that none has what was deleted or overwritten before
        the last flush."""
        ...

    @property
    def reserve_bytes(self) -> int:
        """How much space `compact` needs on the disk at least, to give more back."""
        ...

    def interrupt(self) -> None:
        """End a `compact` that runs in another thread, before the store is closed. Nothing can be flushed
        afterwards."""
        ...

    def checkpoint(self, path: str) -> None:
        """Write a consistent copy to a new directory. Blocks."""
        ...

    def counts(self) -> dict[str, int]:
        """Statistics for operators."""
        ...

    def bytes_used(self) -> int:
        """The approximate size on disk and in memory."""
        ...

    def close(self) -> None:
        """Release all resources. Idempotent."""
        ...


class ShardUpdate(msgspec.Struct, gc=False):
    """The changes of one shard in one write to the log."""

    shard: ShardId
    hard_state: HardState | None
    entries: list[Entry]
    """If entries[0].index is not greater than the last index, they replace the entries from there on."""
    reset: SnapshotMeta | None
    """Drop all entries first. The log continues after this point."""
    compacted: tuple[Index, Term] | None
    """Entries up to this point are no longer needed."""
    healed: bool = False
    """Whether the leader has brought a damaged shard up to date."""
    damaged: tuple[Index, Term] | None = None
    """(must_reach, must_term) if data that this shard had promised to keep were lost."""
    keeps_promises: bool = False
    """With `damaged`: see ShardRecovery."""
    chosen: Index = 0
    """Paxos: entries up to here are chosen."""
    moved: bool = False
    """Whether `entries` are all that the log has of the shard, so that it needs no older segment for them."""


class ShardRecovery(msgspec.Struct):
    """The recovered state of one shard."""

    shard: ShardId
    hard_state: HardState
    compacted: tuple[Index, Term]
    entries: list[Entry]
    damaged: bool = False
    """Whether synced data are missing. The replica must not vote, lead or acknowledge until it is healed."""
    must_reach: Index = 0
    """The greatest index that the replica may have acknowledged."""
    must_term: Term = 0
    """The greatest term that the replica may have promised; 0 if it has forgotten even that."""
    chosen: Index = 0
    """Paxos: entries up to here are known to be chosen."""
    loaded_from: Index = 0
    """Earlier entries have no data here, except changes of members. They can be read from the log."""
    keeps_promises: bool = False
    """Whether a damaged replica lacks only entries, because its node has ended it and begun it again."""
    compacted_config: Entry | None = None
    """The last compacted change of members that a segment still has. Only set for a salvage."""

    @classmethod
    def empty(cls, shard: ShardId) -> "ShardRecovery":
        """The state of a shard that is not in the log."""
        return cls(shard, HardState(), (0, 0), [])


class Recovery(msgspec.Struct):
    """The result of `Log.open`."""

    shards: dict[ShardId, ShardRecovery]
    damaged: bool = False
    """Whether this start found damaged synced records. Then all `shards` are marked as damaged."""
    torn_bytes: int = 0
    """Number of unsynced bytes that were cut off at the end."""
    notes: list[str] = []
    """Messages for the operator."""
    amnesia: bool = False
    """Whether damage, now or earlier, may have erased all records of a shard that is not in `shards`."""
    sequence: int = 0
    """The number of the newest durable record, even if it can no longer be read. Without the records of
    processes of which no peer has heard."""
    mended: str = ""
    """What was damaged, if the node has mended its log without peers (salvage.py). For people."""
    lost: int = 0
    """How many entries may be missing since then, because somebody has accepted that."""

    def find(self, shard: ShardId) -> ShardRecovery | None:
        """The recovered state of `shard`, or None if the shard is certainly new on this node."""
        found = self.shards.get(shard)
        if found is None and self.amnesia:
            found = ShardRecovery.empty(shard)
            found.damaged = True
        return found
