"""Corrects a placement that gives missing replicas to nodes that are away or whose disks are full.

Such a node takes no copy, so the shard would have too few replicas until it returns or has room. Balance
matters less than that, but the rule for zones still holds. A complete shard can wait for the node,
unless it still has a replica on a node that is dead or leaves. Callers count a disk that hangs as full.
"""

from collections import Counter
from collections.abc import Collection, Sequence

from quoit.base.ids import NodeId
from quoit.placement.ring import NodeInfo
from quoit.placement.shares import Shares

__all__ = ["avoid_full"]

Replicas = tuple[NodeId, ...]


def avoid_full(
    before: Sequence[Replicas],
    placed: Sequence[Replicas],
    nodes: Sequence[NodeInfo],
    full: Collection[NodeId],
    away: Collection[NodeId],
) -> list[Replicas]:
    """The replicas in `placed`, which `assign` has made from those in `before`, with substitutes for the new
    ones on nodes that are `full` or `away`. A substitute has the shard already, or else is not full and has
    the fewest replicas for its weight. One that is away stands in only for a full node, and as the last
    choice: it returns, or its death causes a new plan."""
    if not full and not away:
        return list(placed)
    shares = Shares.of(nodes, len(placed), len(placed[0]))
    zone_of = shares.zone_of
    weights = {node.id: node.weight for node in nodes}
    held = Counter(node for replicas in placed for node in replicas)

    def substitute(node: NodeId, old: Replicas, new: list[NodeId]) -> NodeId:
        zones = Counter(zone_of[other] for other in new if other != node)
        able = [
            (other in away, other not in old, (held[other] + 1) / weights[other], other)
            for other, zone in zone_of.items()
            if other not in new
            and (other in old or other not in full)
            and (node in full or other not in away)
            and zones[zone] < shares.zone_max[zone]
        ]
        return min(able)[-1] if able else node

    result = []
    for old, new in zip(before, placed, strict=True):
        is_urgent = len(old) < len(new) or any(node not in zone_of for node in old)
        chosen = list(new)
        for place, node in enumerate(new):
            if is_urgent and (node in full or node in away) and node not in old:
                chosen[place] = substitute(node, old, chosen)
                held[chosen[place]] += 1
        result.append(tuple(chosen))
    return result
