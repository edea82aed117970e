"""Where the shards were placed when the cluster was created. Each node computes this from its settings."""

from functools import lru_cache

from quoit.base.slots import META_SHARD, META_SLOT
from quoit.node.config import NodeConfig
from quoit.placement.ring import NodeInfo
from quoit.placement.shard_map import ShardMap, ShardRange

__all__ = ["first_places", "first_shards"]


def first_places(config: NodeConfig) -> tuple[ShardRange, ...]:
    """Where the shards were placed when the cluster was created, including the meta shard."""
    first = first_shards(config)
    return (*first, _meta_range(config, first)) if config.meta_shard else first


def first_shards(config: NodeConfig) -> tuple[ShardRange, ...]:
    """The first placement. Every node computes the same one from the founders and their zones at creation.
    Nodes that joined later do not affect it, because they get replicas through changes of members."""
    founders = config.founders or tuple(node.id for node in config.nodes)
    return _place(config.shards, founders, config.founder_zones, config.replication_factor)


# A node needs this several times when it starts, and simulations and tests start thousands of nodes.
@lru_cache(maxsize=16)
def _place(
    count: int, founders: tuple[int, ...], founder_zones: tuple[str, ...], factor: int
) -> tuple[ShardRange, ...]:
    zones = dict(zip(founders, founder_zones, strict=False))
    # The real names are not used, because a node may not know those of other nodes.
    nodes = [
        NodeInfo(number, f"n{number}", zones.get(number) or f"n{number}")
        for number in sorted(founders)
    ]
    return ShardMap.create(count, nodes, min(factor, len(nodes))).shards


def _meta_range(config: NodeConfig, shards: tuple[ShardRange, ...]) -> ShardRange:
    """The first placement of the meta shard. The founders with the lowest ids have it."""
    founders = sorted(config.founders or [node.id for node in config.nodes])
    count = len(shards[0].replicas)
    return ShardRange(META_SHARD, META_SLOT, META_SLOT, tuple(founders[:count]))
