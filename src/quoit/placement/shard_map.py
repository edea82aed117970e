"""The shard map: which slots belong to each shard, and which nodes hold its replicas."""

from collections.abc import Collection, Sequence
from functools import lru_cache

import msgspec

from quoit.base.check import invariant
from quoit.base.ids import NodeId, ShardId, Slot
from quoit.base.limits import SLOTS
from quoit.placement.assign import assign
from quoit.placement.full import avoid_full
from quoit.placement.ring import NodeInfo

__all__ = ["ShardMap", "ShardRange", "shard_name"]


class ShardRange(msgspec.Struct, frozen=True):
    """A shard with its slots, `slot_high` included, and its nodes, the preferred leader first."""

    id: ShardId
    slot_low: Slot
    slot_high: Slot
    replicas: tuple[NodeId, ...]


class ShardMap(msgspec.Struct, frozen=True):
    """All shards in the order of their slots. Invariant: every slot belongs to exactly one shard.

    slot_to_shard  the shard id of each of the 16384 slots
    epoch          the version of the map; later maps have greater ones
    """

    shards: tuple[ShardRange, ...]
    slot_to_shard: list[ShardId]
    epoch: int = 1

    @classmethod
    def of(cls, shards: tuple[ShardRange, ...], epoch: int = 1) -> "ShardMap":
        """The map with these shards. Checks the invariant."""
        slot_to_shard: list[ShardId] = []
        ids: set[ShardId] = set()
        for shard in shards:
            invariant(shard.id not in ids, "each shard has its own id", id=shard.id)
            ids.add(shard.id)
            invariant(shard.replicas, "a shard has replicas", id=shard.id)
            distinct = len(set(shard.replicas)) == len(shard.replicas)
            invariant(distinct, "a node holds a shard once", id=shard.id)
            invariant(shard.slot_low == len(slot_to_shard), "shards follow one another")
            invariant(shard.slot_high >= shard.slot_low, "a shard has slots")
            slot_to_shard.extend([shard.id] * (shard.slot_high - shard.slot_low + 1))
        invariant(len(slot_to_shard) == SLOTS, "every slot has a shard")
        return cls(shards, slot_to_shard, epoch)

    @classmethod
    def create(cls, count: int, nodes: Sequence[NodeInfo], replication_factor: int) -> "ShardMap":
        """A new map with `count` shards on `nodes`. Their numbers of slots differ by at most one."""
        invariant(1 <= count <= SLOTS, "between one shard and one per slot", count=count)
        edges = [number * SLOTS // count for number in range(count + 1)]
        names = [shard_name(number) for number in range(count)]
        replicas = assign(names, nodes, replication_factor)
        return cls.of(
            tuple(
                ShardRange(number, edges[number], edges[number + 1] - 1, replicas[number])
                for number in range(count)
            )
        )

    def rebalance(
        self,
        nodes: Sequence[NodeInfo],
        replication_factor: int,
        full: Collection[NodeId] = (),
        away: Collection[NodeId] = (),
    ) -> "ShardMap":
        """The next map for a changed list of nodes. It has the same shards and moves as few replicas as
        possible.

        Nodes that are not listed lose their replicas. Returns the map itself if nothing needs to change.
        `avoid_full` explains `full` and `away`.
        """
        previous = [shard.replicas for shard in self.shards]
        balanced = _balanced(self.shards, tuple(nodes), replication_factor)
        replicas = avoid_full(previous, balanced, nodes, full, away)
        if replicas == previous:
            return self
        shards = tuple(
            ShardRange(shard.id, shard.slot_low, shard.slot_high, chosen)
            for shard, chosen in zip(self.shards, replicas, strict=True)
        )
        return ShardMap.of(shards, self.epoch + 1)

    def split(self, shard_id: ShardId, at: Slot, new_id: ShardId) -> "ShardMap":
        """The map after a split. The slots from `at` on form the shard `new_id` with the same replicas."""
        shards: list[ShardRange] = []
        for shard in self.shards:
            if shard.id != shard_id:
                shards.append(shard)
                continue
            invariant(shard.slot_low < at <= shard.slot_high, "both halves have slots", at=at)
            shards.append(ShardRange(shard.id, shard.slot_low, at - 1, shard.replicas))
            shards.append(ShardRange(new_id, at, shard.slot_high, shard.replicas))
        invariant(len(shards) > len(self.shards), "the shard to split exists", id=shard_id)
        return ShardMap.of(tuple(shards), self.epoch + 1)


@lru_cache(maxsize=4)
def _balanced(
    shards: tuple[ShardRange, ...], nodes: tuple[NodeInfo, ...], replication_factor: int
) -> tuple[tuple[NodeId, ...], ...]:
    """The replicas that the shards should have on `nodes`. This can take seconds, and the rebalancer asks
    again and again until its job has begun. So does a command that waits for the job."""
    names = [shard_name(shard.id) for shard in shards]
    return tuple(assign(names, nodes, replication_factor, [shard.replicas for shard in shards]))


def shard_name(shard: ShardId) -> str:
    """The name that determines the shard's position on the ring. It never changes."""
    return f"shard/{shard}"
