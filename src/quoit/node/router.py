"""Finds the shards whose data a command needs.

Shards split, so the map changes. The shards' logs decide who has a slot. This node's map follows its own
replicas and the announcements of leaders; a shard's epoch rises whenever its slots change, and the highest
epoch wins. A leader refuses forwarded commands for slots that it does not have, so an old map of another node
does no harm. A node's own commands reach its replica without that check, so the map must never give a replica
of this node slots that it has lost.
"""

from collections.abc import Iterable

from quoit.base.limits import SLOTS
from quoit.base.slots import DATABASES, home_slot, slot_of
from quoit.data.table import Spec, keys_of
from quoit.placement.shard_map import ShardRange
from quoit.shard.items import Watched

__all__ = ["UNHEARD", "Router"]

UNHEARD = -1
"""Stands for the shard of slots whose owner is not known yet. It has no leader, so commands wait."""


class Router:
    """slot_to_shard  the shard of each of the 16384 slots
    home           database -> the shard of its home slot, for databases 1 to 15
    all_shards     the ids of all shards with clients' data, in the order of their slots
    changes        how many times the map has changed
    """

    __slots__ = ("_epochs", "_heard", "_ranges", "all_shards", "changes", "home", "slot_to_shard")

    def __init__(self, shards: Iterable[ShardRange]) -> None:
        self.slot_to_shard = [UNHEARD] * SLOTS
        self._epochs = [-1] * SLOTS
        self._heard: dict[int, tuple[int, int, int]] = {}
        self.changes = 0
        for shard in shards:
            self._heard[shard.id] = (shard.slot_low, shard.slot_high, 0)
            self._take(shard.id, shard.slot_low, shard.slot_high, 0)
        self._index()

    def learn(self, shard: int, slot_low: int, slot_high: int, epoch: int) -> bool:
        """The shard has these slots since `epoch`. Returns whether the map has changed."""
        # Leaders repeat this many times a second.
        heard = (slot_low, slot_high, epoch)
        known = self._heard.get(shard)
        if known == heard:
            return False
        if known is not None and epoch < known[2]:
            # This news is late, or its leader has restarted. It must not bring back slots that the shard has
            # given away, because this node's own commands reach its replica without another check.
            return False
        self._heard[shard] = heard
        taken = self._take(shard, slot_low, slot_high, epoch)
        given = self._give(shard, slot_low, slot_high, epoch)
        if taken or given:
            self.changes += 1
            self._index()
        return taken or given

    def _take(self, shard: int, slot_low: int, slot_high: int, epoch: int) -> bool:
        """Give the shard those of the slots that no other one has since a later epoch."""
        inside = slice(slot_low, slot_high + 1)
        owners, epochs = self.slot_to_shard[inside], self._epochs[inside]
        if not epochs:
            return False
        if epoch > max(epochs):
            # Usually all slots change hands together. Slices are much faster than a loop over them.
            self.slot_to_shard[inside] = [shard] * len(owners)
            self._epochs[inside] = [epoch] * len(epochs)
            return min(epochs) < 0 or owners.count(shard) < len(owners)
        changed = False
        for slot, (owner, known) in enumerate(zip(owners, epochs, strict=True), slot_low):
            if epoch > known:
                changed = changed or owner != shard or known < 0
                self.slot_to_shard[slot] = shard
                self._epochs[slot] = epoch
        return changed

    def _give(self, shard: int, slot_low: int, slot_high: int, epoch: int) -> bool:
        """Forget the owner of the slots that the shard had before `epoch` and has no more. It has given them
        to a shard of which this node has not heard."""
        changed = False
        for outside in (range(slot_low), range(slot_high + 1, SLOTS)):
            if shard in self.slot_to_shard[outside.start : outside.stop]:
                for slot in outside:
                    if self.slot_to_shard[slot] == shard and epoch > self._epochs[slot] >= 0:
                        self.slot_to_shard[slot] = UNHEARD
                        changed = True
        return changed

    def _index(self) -> None:
        """Compute what follows from `slot_to_shard`."""
        self.home = [0] + [self.slot_to_shard[home_slot(db)] for db in range(1, DATABASES)]
        self.all_shards = list(dict.fromkeys(self.slot_to_shard))
        self._ranges = self._find_ranges()

    def ranges(self) -> list[tuple[int, int, int]]:
        """(shard, first slot, last slot) of all shards, in the order of their slots."""
        return self._ranges

    def _find_ranges(self) -> list[tuple[int, int, int]]:
        last = dict(zip(self.slot_to_shard, range(SLOTS), strict=True))
        ranges = []
        first = 0
        for shard in self.all_shards:
            first = self.slot_to_shard.index(shard, first)
            ranges.append((shard, first, last[shard]))
        return ranges

    def shard(self, db: int, key: bytes) -> int:
        """The shard that has `key` of database `db`."""
        return self.slot_to_shard[slot_of(key)] if db == 0 else self.home[db]

    def shards_of(self, db: int, spec: Spec, args: list[bytes]) -> list[int]:
        """The shards of the command's keys. For a command without keys, all shards of the database."""
        if spec.first_key == 0:
            return self.database(db)
        if db:
            return [self.home[db]]
        found = dict.fromkeys([self.shard(0, key) for key in keys_of(spec, args)])
        # Commands such as EVAL may have no keys. Any shard can run them then.
        return list(found) or self.all_shards[:1]

    def database(self, db: int) -> list[int]:
        """The shards that have keys of the database."""
        return self.all_shards if db == 0 else [self.home[db]]

    def used_without_keys(self, db: int, spec: Spec) -> list[int]:
        """The shards that a command uses which has no keys among its arguments."""
        if spec.name == "SCRIPT":
            return []
        everywhere = spec.name in ("FLUSHALL", "FUNCTION", "FUNCTION.ALL")
        return self.all_shards if everywhere else self.database(db)

    def transaction(
        self, watched: Watched, commands: list[tuple[int, Spec, list[bytes]]]
    ) -> list[int]:
        """The shards that a transaction uses, including those of its watched keys.

        The first one gets its receipt. It must not depend on the watched keys, because a client that sends an
        EXEC again does not send them again."""
        found: dict[int, None] = {}
        for db, spec, args in commands:
            if spec.first_key == 0:
                found.update(dict.fromkeys(self.used_without_keys(db, spec)))
            else:
                found.update(dict.fromkeys([self.shard(db, key) for key in keys_of(spec, args)]))
        for db, key in watched:
            found[self.shard(db, key)] = None
        return list(found)

    def home_of(self, commands: list[tuple[int, Spec, list[bytes]]]) -> int:
        """The shard that keeps the receipt of a transaction, so that every node finds it when the transaction
        comes again. A client that sends an EXEC again does not know the watched keys any more, so they do not
        matter."""
        shards = self.transaction({}, commands)
        return shards[0] if shards else self.database(commands[0][0] if commands else 0)[0]
