"""Who needs the data of each slot on this node.

The engine stores data by slot, not by shard. So before a shard writes to slots that are new to it, and before
anybody deletes a range, this module says whether another shard still needs what is there:

    a replica        has the slots in its state record. While a snapshot arrives, these are the snapshot's
    an unborn shard  has the slots that a split gave it, until its replica begins. In the turn in which its
                     parent applies the split, it is among the parent's `children`
    a gift           data that a replica has given away in a merge. They stay here until their taker has them

Whenever slots change hands, their epoch rises (shard/state.py). If a shard has slots in a later epoch than a
gift, the taker must have received it, and nobody needs the gift any more.
"""

from collections.abc import Container, Mapping

from quoit.data.keys import shard_ranges
from quoit.placement.shard_map import ShardRange
from quoit.shard.intents import transactions_range
from quoit.shard.receipts import receipts_range
from quoit.shard.replica import Replica

__all__ = ["Holdings"]

Slots = tuple[int, int]
"""The first and the last one. There are none if the last one is lower."""


class Holdings:
    """replicas  shard -> this node's replica
    unborn    the shards that have got slots here, but have no replica yet
    """

    def __init__(self, replicas: Mapping[int, Replica], unborn: Mapping[int, ShardRange]) -> None:
        self.replicas = replicas
        self.unborn = unborn

    def are_free(self, slots: Slots, epoch: int, shard: int) -> bool:
        """Whether `shard`, which has these slots since `epoch`, may replace their data. If not, another
        replica here must first learn how it lost them."""
        return self.unneeded(slots, epoch, shard) == ([slots] if slots[0] <= slots[1] else [])

    def unneeded(self, slots: Slots, epoch: int, shard: int) -> list[Slots]:
        """The part of these slots that only `shard` needs, which has or had them since `epoch`."""
        left = [slots] if slots[0] <= slots[1] else []
        for low, high in self._needed(epoch, shard):
            parts = [
                part
                for first, last in left
                for part in ((first, min(last, low - 1)), (max(first, high + 1), last))
            ]
            left = [(first, last) for first, last in parts if first <= last]
        return left

    def abandoned(self, slots: Slots, epoch: int, shard: int) -> list[Slots]:
        """The part of these slots whose data may be deleted. Unlike `unneeded`, it includes those of
        replicas that the engine has forgotten. These wait for a snapshot, and may have fewer slots after the
        next start, so they would never delete the data themselves."""
        known = {number: one for number, one in self.replicas.items() if not _is_forgotten(one)}
        # An unborn shard that has a replica already never begins with the data of its split.
        unborn = {number: one for number, one in self.unborn.items() if number not in known}
        return Holdings(known, unborn).unneeded(slots, epoch, shard)

    def without_forgotten_halves(self, first: Container[int]) -> "Holdings":
        """The holdings that a merge has to respect. A half that the engine has forgotten has no data, and may
        itself wait for a split that follows the merge. One of the `first` shards still counts, because it may
        replay its log after the next start."""
        known = {
            number: one
            for number, one in self.replicas.items()
            if number in first or not _lacks_record(one)
        }
        return Holdings(known, self.unborn)

    def erasable(self, slots: list[Slots], epoch: int, shard: int) -> list[tuple[bytes, bytes]]:
        """The engine's ranges with a shard's transactions, its receipts, and its data in the `abandoned` part
        of these slots."""
        ranges = [transactions_range(shard), receipts_range(shard)]
        for one in slots:
            for low, high in self.abandoned(one, epoch, shard):
                ranges += shard_ranges(low, high)
        return ranges

    def has_gift(self, replica: Replica) -> bool:
        """Whether the data that the replica has given away are still here."""
        state = replica.state
        if state.given is None:
            return False
        # A replica that the engine has forgotten may claim slots which it lost long ago.
        others = {
            shard: other
            for shard, other in self.replicas.items()
            if other.state.epoch >= state.epoch or not other.core.incomplete
        }
        return Holdings(others, self.unborn).are_free(state.given[1:], state.epoch, replica.id)

    def in_later_epoch(self, slots: Slots, epoch: int) -> list[int]:
        """The shards that have, or have given away, some of these slots in a later epoch."""
        return [
            replica.id
            for replica in self.replicas.values()
            if replica.state.epoch > epoch
            and any(max(low, slots[0]) <= min(high, slots[1]) for low, high in _held(replica))
        ]

    def _needed(self, epoch: int, shard: int) -> list[Slots]:
        """The slots that other shards need."""
        found = [(one.slot_low, one.slot_high) for one in self.unborn.values() if one.id != shard]
        for replica in self.replicas.values():
            children = [child.place for child in replica.children]
            found += [(one.slot_low, one.slot_high) for one in children if one.id != shard]
            if replica.id != shard:
                own, *gift = _held(replica)
                found += [own, *gift] if replica.state.epoch >= epoch else [own]
        return [(low, high) for low, high in found if low <= high]


def _is_forgotten(replica: Replica) -> bool:
    """Whether the replica has no state record and waits for a snapshot, which a sole voter never gets."""
    return replica.core.members.voters != (replica.core.id,) and _lacks_record(replica)


def _lacks_record(replica: Replica) -> bool:
    """Whether the replica is incomplete and has no state record. If the engine has lost keys, the record may
    be among them, and a rescue may still need the data."""
    return (
        replica.core.incomplete
        and replica.view.is_counted
        and replica.engine.get(replica.state_key) is None
    )


def _held(replica: Replica) -> list[Slots]:
    """The slots that a replica has, and those that it has given away."""
    given = replica.state.given
    own = (replica.range.slot_low, replica.range.slot_high)
    return [own] if given is None else [own, given[1:]]
