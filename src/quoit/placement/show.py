"""What each node holds and leads in a shard map, for people."""

from collections.abc import Mapping, Sequence

import msgspec

from quoit.base.ids import NodeId, ShardId
from quoit.placement.ring import NodeInfo
from quoit.placement.shard_map import ShardMap
from quoit.placement.shares import Shares

__all__ = ["NodeRow", "node_rows"]


class NodeRow(msgspec.Struct, frozen=True):
    """The load of one node.

    share     Fractional number of replicas that it should hold; 0 if its weight is 0 or it is not listed.
    replicas  Number of replicas that it holds.
    leads     Number of shards that prefer it as their leader.
    bytes     Size of its replicas.
    over      `replicas` divided by `share`, or 0 if the share is 0.
    """

    id: NodeId
    name: str
    zone: str
    weight: float
    share: float
    replicas: int
    leads: int
    bytes: int
    over: float


def node_rows(
    shard_map: ShardMap,
    nodes: Sequence[NodeInfo],
    replication_factor: int,
    sizes: Mapping[ShardId, int],
) -> list[NodeRow]:
    """A row for each node, ordered by id, including those that hold replicas but are not in `nodes`."""
    # `nodes` is empty if all remaining nodes are dead or being decommissioned.
    exact = Shares.of(nodes, len(shard_map.shards), replication_factor).exact if nodes else {}
    known = {node.id: node for node in nodes}
    holding = {node for shard in shard_map.shards for node in shard.replicas}
    rows = []
    for number in sorted(known.keys() | holding):
        node = known.get(number, NodeInfo(number, "?", "", 0.0))
        held = [shard.id for shard in shard_map.shards if number in shard.replicas]
        leads = sum(shard.replicas[0] == number for shard in shard_map.shards)
        share = float(exact.get(number, 0))
        rows.append(
            NodeRow(
                number,
                node.name,
                node.zone,
                node.weight,
                share,
                len(held),
                leads,
                sum(sizes.get(shard, 0) for shard in held),
                len(held) / share if share else 0.0,
            )
        )
    return rows
