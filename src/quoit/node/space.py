"""Keeps account of the free space on a node's disk, and decides which log entries still fit.

The engine cannot do without free space. Its data have to be written before the log can be shortened, and it
gives the room of deleted data back only after it has written what is left. So new writes must end before the
disk is full.
"""

from quoit.base import limits
from quoit.data.effects import HEAD_BYTES_MAX
from quoit.node.compaction import Compaction
from quoit.shard.replica import Replica
from quoit.storage.api import Engine
from quoit.storage.log import Log

__all__ = ["Space"]

_END_SHARE = 2
"""An entry that ends a transaction takes at most this part of the log's room, so that followers take it."""
_HISTORY_SHARE = 4
"""The history takes at most this part of the room that the node does not need."""


class Space:
    """has_room     whether the disk has room for new writes
    can_delete   whether it has at least room for commands that only delete
    can_renew    whether changes of expiry times would leave enough of that room
    is_ample     whether the log certainly has room for a whole segment, and so for any single entry
    _claimed     how many bytes of the room for the log belong to entries that are not in a log write yet, or
                 in one whose new segment may not exist yet
    _owed        the size of the COMMITs that prepared transactions still have to write. It includes those
                 that have ended since the last `measure`, but not those that did not fit then
    _most_free   the most free space that the disk has had since the start
    _growth      how many bytes the log's next segment can have besides those that are reserved for it
    _spare       the room that the node does not need, with that of the history
    """

    __slots__ = (
        "_claimed", "_growth", "_most_free", "_owed", "_spare", "can_delete", "can_renew", "compaction",
        "engine", "has_room", "is_ample", "log",
    )  # fmt: skip

    def __init__(self, log: Log, engine: Engine, compaction: Compaction) -> None:
        self.log = log
        self.engine = engine
        self.compaction = compaction
        self.has_room = self.can_delete = self.can_renew = self.is_ample = True
        self._claimed = self._owed = 0
        self._growth = 1 << 62
        self._most_free = 0
        self._spare = 1 << 62

    def measure(self, replicas: dict[int, Replica]) -> int:
        """Bring the account up to date, and return the disk's free bytes. Discards the history if new writes
        need its room."""
        keep = self.engine_bytes
        free = self.log.free_bytes(keep)
        self._most_free = max(self._most_free, free)
        # Without a second reserve, the node would refuse and take writes in turns. A disk of 64 MB never has
        # room for the whole one.
        more = min(limits.DISK_RESERVE_BYTES, self._most_free // 8)
        needed = keep if self.has_room else keep + more
        if not self.log.volatile:
            if free < needed and self.log.old.discard():
                free = self.log.free_bytes(keep)
            self._spare = max(0, free + self.log.old.bytes_used - 2 * keep)
        self.has_room = self.log.has_room and free >= needed
        self.can_delete = self.has_room or not self.log.is_scarce
        self.can_renew = self.has_room or self.log.left_bytes >= 3 * self.log.scarce_bytes
        self._measure_growth(free, keep)
        self.is_ample = self.has_room and self._left >= limits.LOG_SEGMENT_BYTES
        self._count_owed(replicas)
        return free

    def _measure_growth(self, free: int, keep: int) -> None:
        """A write that begins a new segment cannot use the rest of the present one. It may take what the log
        leaves to the engine instead, but never more than the disk has."""
        unusable = self.log.left_bytes - self.log.spare_bytes
        self._growth = max(0, free - max(keep, unusable)) if self.has_room else 0

    def _count_owed(self, replicas: dict[int, Replica]) -> None:
        """Keep no room for a COMMIT that does not fit anyway. It would hold back all shards of this node,
        and even the deletions that could make room for it."""
        size_max = self._left // _END_SHARE - HEAD_BYTES_MAX
        active = [one.locks for one in replicas.values() if one.locks.active]
        self._owed = sum([locks.owed_bytes(size_max) for locks in active])

    def takes(self, size: int, *, elects: bool = False) -> bool:
        """Whether the log can take entries of so many bytes, which are then claimed. If it cannot take a
        leader's, treat them as lost on their way. The leader sends them again, and this node does not have to
        stop. If they end with the entry that a new leader needs before it serves reads, they may use the last
        room."""
        left = self._unclaimed
        # This must be more than the share that a leader takes, or it would wait for ever.
        kept = 0 if self.has_room or elects else self.log.scarce_bytes // 4
        if not self._fits_any_entry(left) and size > max(0, left - kept) * 3 // 4:
            return False
        self.claim(size)
        return True

    @property
    def _left(self) -> int:
        """How many bytes the next log write can have for certain."""
        return self.log.left_bytes + self._growth

    @property
    def engine_bytes(self) -> int:
        """The free space that the log leaves to the engine."""
        unflushed = self.compaction.unflushed_bytes
        return unflushed + limits.DISK_RESERVE_BYTES + self.engine.reserve_bytes

    @property
    def _unclaimed(self) -> int:
        """The room for further entries of all shards. What the log takes from the free space counts twice,
        because the engine then needs as much."""
        return self._left - self._claimed - min(self._claimed, self._growth)

    def _fits_any_entry(self, left: int) -> bool:
        return self.is_ample and left >= limits.LOG_SEGMENT_BYTES

    def reserve_commit(self, size: int) -> bool:
        """Keep room for a COMMIT of so many bytes, without which its keys would stay locked. Returns False,
        and keeps nothing, if that would take more than half of the room that other commands have."""
        if 2 * _END_SHARE * size > self._unclaimed - _END_SHARE * self._owed:
            return False
        self._owed += size
        return True

    def claim(self, size: int) -> None:
        """Note that the next log writes will contain an entry of so many bytes."""
        self._claimed += size

    def end_claims(self) -> None:
        """Note that all claimed entries go into the log now, which then counts them itself."""
        self._claimed = 0

    def segment_written(self, size: int) -> None:
        """Note that a new segment with so many claimed bytes has taken free space. More entries may come
        before the next `measure`."""
        keep = self.engine_bytes
        self._measure_growth(self.log.free_bytes(keep), keep)
        self._claimed -= size

    def entry_bytes_max(self, *, ends: bool) -> int:
        """How large the next entry that a replica proposes may be. On a disk that is small or full, the log
        must have room for it here and on the followers, and then for more deletions. If the entry `ends` a
        transaction, it may have twice as much, and may use the room that `reserve_commit` has kept."""
        left = self._unclaimed - (0 if ends else _END_SHARE * self._owed)
        if self._fits_any_entry(left):
            return limits.ENTRY_BYTES_MAX
        if ends:
            return min(max(0, left) // _END_SHARE, limits.ENTRY_BYTES_MAX)
        # Commands that were let in earlier must leave room for elections, too.
        kept = 0 if self.has_room else self.log.scarce_bytes // 2
        return min(max(0, left - kept) // 4, limits.ENTRY_BYTES_MAX // 2)

    def fits_merge(self, size: int) -> bool:
        """Whether a replica may propose an entry of this size with the data of its neighbour. Nobody serves
        these meanwhile, so the largest such entry must fit into the smallest spare segment of a disk that has
        room. It still takes a smaller share than followers accept, and leaves the room for COMMITs."""
        if size <= self.entry_bytes_max(ends=False):
            return True
        left = self._unclaimed
        rest = left - size - min(size, self._growth)
        return self.has_room and size <= left * 2 // 3 and rest >= _END_SHARE * self._owed

    @property
    def history_bytes_max(self) -> int:
        """How much room the history may take."""
        return self._spare // _HISTORY_SHARE
