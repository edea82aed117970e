"""Plans for moving replicas after the nodes have changed: the steps in a safe order, and how much they copy.

A step adds a replica, waits until it has caught up, and only then removes the replica that it replaces. So
no shard ever has fewer replicas than before. Shards with the most missing replicas come first. The other
steps alternate between the receiving nodes, so that no node receives everything at once. The order depends
only on the arguments.
"""

from collections.abc import Collection, Mapping, Sequence
from itertools import accumulate, product

import msgspec

from quoit.base.check import invariant
from quoit.base.ids import NodeId, ShardId
from quoit.placement.moves import moves_between, moves_lost, moves_min
from quoit.placement.ring import NodeInfo
from quoit.placement.shard_map import ShardMap

__all__ = ["Plan", "Step", "crosses_zones", "plan", "revert"]


class Step(msgspec.Struct, frozen=True):
    """Add `add` to the shard, wait until it has caught up, then remove `remove`.

    add     A node, or 0 if the shard only loses a replica.
    remove  A node, or 0 if the shard only gains a replica.
    bytes   Number of bytes to copy, or 0 without `add`.
    """

    shard: ShardId
    add: NodeId
    remove: NodeId
    bytes: int


class Plan(msgspec.Struct, frozen=True):
    """The steps from one map to another.

    steps       in an order that never removes a replica before another has replaced it
    leaders     shard -> new preferred leader, if it changes; this copies no data
    copies      number of replicas to copy
    copies_min  lower bound of `copies` for any map that keeps these nodes within their bounds
    bytes       number of bytes to copy
    bytes_min   lower bound of `bytes`, like `copies_min`
    """

    before: ShardMap
    after: ShardMap
    steps: tuple[Step, ...]
    leaders: dict[ShardId, NodeId]
    copies: int
    copies_min: int
    bytes: int
    bytes_min: int


def plan(
    before: ShardMap,
    nodes: Sequence[NodeInfo],
    replication_factor: int,
    sizes: Mapping[ShardId, int],
    leaving: Sequence[NodeId] = (),
    full: Collection[NodeId] = (),
    away: Collection[NodeId] = (),
    zones: Mapping[NodeId, str] | None = None,
) -> Plan:
    """The plan that adapts the map `before` to `nodes`.

    A node with weight 0 is being drained, so it is alive but must give away all its replicas. So must the
    nodes in `leaving`, which are not listed. The replicas of all other nodes are lost, and are replaced
    first. `sizes` contains the size of a replica of each shard in bytes. Shards that are not in it count as
    empty. `avoid_full` explains `full` and `away`. `zones` has the zones of nodes that are not listed.
    """
    after = before.rebalance(nodes, replication_factor, full, away)
    alive = {node.id for node in nodes}
    least = moves_min(before, nodes, replication_factor)
    lost = moves_lost(before, nodes, replication_factor)
    forced = sum(count * sizes.get(shard, 0) for shard, count in lost.items())
    per_replica = sorted(
        sizes.get(shard.id, 0) for shard in before.shards for _ in range(replication_factor)
    )
    zones = {**(zones or {}), **{node.id: node.zone for node in nodes}}
    steps = _steps(before, after, alive | set(leaving), sizes, zones, full, away)
    copies, size = sum(1 for step in steps if step.add), sum(step.bytes for step in steps)
    # A plan that avoids full nodes may leave the bounds, and copy less.
    return Plan(
        before,
        after,
        steps,
        _leaders(before, after),
        copies,
        min(copies, least),
        size,
        min(size, max(forced, sum(per_replica[:least]))),
    )


def revert(
    done: Plan,
    current: ShardMap,
    alive: Sequence[NodeId],
    sizes: Mapping[ShardId, int],
    zones: Mapping[NodeId, str] | None = None,
) -> Plan:
    """The plan that returns from the `current` map to the one before `done`, which may be only partly
    complete.

    All nodes of the earlier map must be in `alive`. The lower bounds equal `copies` and `bytes`, because the
    resulting map is fixed.
    """
    wanted = {node for shard in done.before.shards for node in shard.replicas}
    invariant(wanted <= set(alive), "the nodes to go back to are alive", gone=wanted - set(alive))
    after = ShardMap.of(done.before.shards, current.epoch + 1)
    steps = _steps(current, after, set(alive), sizes, zones or {})
    copies = sum(1 for step in steps if step.add)
    size = sum(step.bytes for step in steps)
    return Plan(current, after, steps, _leaders(current, after), copies, copies, size, size)


def _leaders(before: ShardMap, after: ShardMap) -> dict[ShardId, NodeId]:
    pairs = zip(before.shards, after.shards, strict=True)
    return {new.id: new.replicas[0] for old, new in pairs if old.replicas[0] != new.replicas[0]}


def _steps(
    before: ShardMap,
    after: ShardMap,
    alive: set[NodeId],
    sizes: Mapping[ShardId, int],
    zones: Mapping[NodeId, str],
    full: Collection[NodeId] = (),
    away: Collection[NodeId] = (),
) -> tuple[Step, ...]:
    """The moves as steps in their order. Within a shard, replicas on dead nodes are replaced first, and nodes
    that are `away` or `full` get theirs last. If that allows it, a replica replaces one in its zone."""
    adds: dict[ShardId, list[NodeId]] = {}
    removes: dict[ShardId, list[NodeId]] = {}
    for move in moves_between(before, after):
        adds.setdefault(move.shard, [])
        removes.setdefault(move.shard, [])
        if move.target:
            adds[move.shard].append(move.target)
        if move.source:
            removes[move.shard].append(move.source)
    keyed: list[tuple[tuple[int, int, int, ShardId], Step]] = []
    received: dict[NodeId, int] = {}
    for old, new in zip(before.shards, after.shards, strict=True):
        come, gone = adds.get(new.id, []), sorted(removes.get(new.id, []))
        living = sum(node in alive for node in old.replicas)
        places, steps = [], []
        for number in range(max(len(come), len(gone))):
            ranks = {
                (add, remove): (
                    add in full, add in away, remove in alive, crosses_zones(add, remove, come, gone, zones),
                )
                for add, remove in product(come or [0], gone or [0])
            }  # fmt: skip
            add, remove = min(ranks, key=ranks.__getitem__)
            come = [node for node in come if node != add]
            gone = [node for node in gone if node != remove]
            missing = max(0, len(new.replicas) - living) if add else 0
            living += bool(add) - (remove in alive)
            # Steps that only remove a replica come last, after everything has been added.
            turn = received.get(add, 0) if add else len(before.shards)
            received[add] = turn + 1
            places.append((-missing, turn, number, new.id))
            steps.append(Step(new.id, add, remove, sizes.get(new.id, 0) if add else 0))
        # A shard's steps run one after the other, so one that has to wait must not overtake the others.
        keyed += zip(accumulate(places, max), steps, strict=True)
    return tuple(step for _, step in sorted(keyed, key=lambda pair: pair[0]))


def crosses_zones(
    add: NodeId, remove: NodeId, come: list[NodeId], gone: list[NodeId], zones: Mapping[NodeId, str]
) -> bool:
    """Whether the step pairs two zones although one of its nodes has a partner in its own. That zone would
    have a replica too many until the shard's next step, and its failure could take the quorum."""
    to, source = zones.get(add), zones.get(remove)
    return to != source and (to in map(zones.get, gone) or source in map(zones.get, come))
