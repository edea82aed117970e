"""The versions of keys that do not exist. WATCH needs them to notice that a key was created and deleted.

The version of an existing key is the shard's write counter at its last write. A key that does not exist has
the version of the last deletion in its group (`group_of`), which is never older than its own deletion. So
WATCH never misses a change, even if another release groups the keys differently. EXEC may fail because
another key of the group was deleted, but clients that use WATCH must expect failures anyway.

Every replica derives this in memory from the effects that it applies. After a start or a snapshot the past
is unknown, so any key may have been deleted at that moment.
"""

from quoit.data.effects import Effects
from quoit.data.keys import MAIN

__all__ = ["ABSENT", "Deletions", "Group", "group_of"]

_MAIN_BYTE = MAIN[0]
ABSENT = 1 << 62
"""This bit marks the version of a key that does not exist, so that it never equals a record's version."""
Group = bytes | int


def group_of(physical: bytes) -> Group:
    """The slot of a key of database 0. The other databases have only one slot each, so 14 bits of the key's
    hash take its place. These differ between databases, which often have keys with the same names."""
    db = physical[1]
    return (physical[4] << 6 | physical[5] >> 2) ^ db if db else physical[2:4]


class Deletions:
    """The last deletions of one shard, as of the applied effects.

    floor     write counter up to which any key may have been deleted
    by_group  group -> write counter after the batch with its last deletion
    """

    __slots__ = ("by_group", "floor")

    def __init__(self, seq: int) -> None:
        self.reset(seq)

    def reset(self, seq: int) -> None:
        """Assume that any key may have been deleted up to the write counter `seq`."""
        self.floor = seq
        self.by_group: dict[Group, int] = {}

    def copy(self) -> "Deletions":
        """A copy, for a shard that begins with the same data."""
        other = Deletions(self.floor)
        other.by_group = dict(self.by_group)
        return other

    def note(self, effects: Effects) -> None:
        """Record the deletions of a batch that was applied."""
        if effects.ranges:
            self.reset(effects.seq)
            return
        items = effects.items
        if None in items.values():
            seq = effects.seq
            for physical, record in items.items():
                if record is None and physical[0] == _MAIN_BYTE:
                    self.by_group[group_of(physical)] = seq

    def last(self, physical: bytes) -> int:
        """Write counter of the last deletion that may have concerned this key."""
        return self.by_group.get(group_of(physical), self.floor)
