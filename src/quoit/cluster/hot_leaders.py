"""Moves leaderships away from overloaded nodes."""

from quoit.cluster.changes import (
    PlaceShards,
)
from quoit.cluster.decision import Decision
from quoit.cluster.observed import (
    Observed,
)
from quoit.cluster.state import (
    LIVE,
    ClusterState,
)
from quoit.placement.shard_map import ShardRange

__all__ = ["relieve_hot_leader"]

HOT_US = 10_000_000
"""How long a node must be overloaded before a leadership moves away from it."""


def relieve_hot_leader(state: ClusterState, seen: Observed, out: Decision) -> None:
    """If a node is overloaded, prefer another leader for its busiest shard, on a node well below the
    limit. Only one shard moves at a time, so that its effect can be seen before the next."""
    if out.change is not None or not seen.may_cool:
        return
    limit = state.settings.rebalance_latency_ms * 1000
    live = {node.id for node in state.nodes if node.state == LIVE}
    leads: dict[int, float] = dict.fromkeys(live, 0.0)
    for report in seen.shards.values():
        leads[report.leader] = leads.get(report.leader, 0.0) + report.ops
    calm = {
        node
        for node in live & seen.connected
        if (load := seen.loads.get(node)) is not None
        and 2 * load.worst_us < limit
        and not load.is_full
    }
    for hot, since in sorted(seen.hot_us.items(), key=lambda pair: -pair[1]):
        if since < HOT_US:
            continue
        led = [
            shard
            for shard in state.shards
            if (known := seen.shards.get(shard.id)) is not None
            and known.leader == hot
            and shard.id not in seen.silent
            and shard.id not in seen.cooled
            and known.operation is None
        ]
        for shard in sorted(led, key=lambda shard: -seen.shards[shard.id].ops):
            voters = seen.shards[shard.id].members.voters
            order = [node for node in shard.replicas if node in voters and node in live]
            if not state.in_lead_zones.isdisjoint(voters):
                order = [node for node in order if node in state.in_lead_zones]
            if candidates := [node for node in order if node in calm]:
                # Naming the preferred leader again changes nothing, and it may have to wait for minutes.
                leader = min(candidates, key=lambda node: (node == order[0], leads[node], node))
                out.cooled = shard.id
                out.propose(state, PlaceShards(_preferring(state.shards, shard.id, leader)))
                return


def _preferring(
    shards: tuple[ShardRange, ...], which: int, leader: int
) -> tuple[ShardRange, ...]:  # fmt: skip
    def order(shard: ShardRange) -> ShardRange:
        if shard.id != which:
            return shard
        rest = tuple(node for node in shard.replicas if node != leader)
        return ShardRange(shard.id, shard.slot_low, shard.slot_high, (leader, *rest))

    return tuple(order(shard) for shard in shards)
