"""A log that stores nothing, for a node whose data exist only as long as its process."""

from quoit.base.errors import DiskFault
from quoit.base.ids import Index, ShardId
from quoit.quorum.agreement import Entry
from quoit.storage.api import ShardRecovery, ShardUpdate
from quoit.storage.log import Write

__all__ = ["VolatileLog"]


class VolatileLog:
    """A replacement for `quoit.storage.log.Log` that reports every write as durable at once."""

    has_room = True
    is_scarce = False
    left_bytes = spare_bytes = 1 << 62
    dead = ""
    amnesia = False
    volatile = True
    segments = 1

    def __init__(self) -> None:
        self.sequence = 0

    def heard(self) -> None:
        """See Log. There is no disk that could be set back."""

    def free_bytes(self, keep: int) -> int:
        """See Log. It needs no disk."""
        return 1 << 62

    def prepare(self, updates: list[ShardUpdate]) -> Write:
        """See Log."""
        self.sequence += 1
        return Write(b"", 0, 0, False, self.sequence, updates, [], b"", False, [])

    def publish(self, write: Write) -> None:
        """See Log."""

    def release(self) -> None:
        """See Log. There are no segments."""

    def last_indexes(self) -> dict[ShardId, Index]:
        """See Log. No earlier process has left entries."""
        return {}

    def holding(self, keep: int) -> list[ShardId]:
        """See Log. There are no segments."""
        return []

    def aged(self, size_bytes: int) -> dict[ShardId, Index]:
        """See Log. There are no segments."""
        return {}

    def move(self, shard: ShardId, bytes_max: int) -> ShardUpdate | None:
        """See Log. There are no segments."""
        return None

    def reach(self, shard: ShardId) -> int:
        """See Log. There are no entries."""
        return 0

    def remembered(self, shard: ShardId) -> ShardRecovery | None:
        """See Log. There was no earlier replica."""
        return None

    def reader(self, shard: ShardId) -> "VolatileLog":
        """See Log. It is never used, because only a replica with followers reads entries."""
        return self

    def entries(self, low: int, high: int, bytes_max: int) -> list[Entry]:
        """Always raises DiskFault."""
        raise DiskFault(f"entries {low} to {high} were not kept")
