"""Completes the cluster's record from record.json when a repair accepts a loss (alone.py)."""

from collections.abc import Iterable

from msgspec.structs import replace

from quoit.base.ids import NodeId, ShardId
from quoit.base.slots import META_DB, META_SHARD
from quoit.cluster.command import RECORD_KEY, record_in
from quoit.cluster.state import REMOVED, ClusterState, decode_cluster, encode_cluster
from quoit.data.effects import Effects, decode_effects, encode_effects
from quoit.data.record import STRING, encode_record
from quoit.node.config import NodeConfig
from quoit.node.first_placement import first_places, first_shards
from quoit.placement.shard_map import ShardRange
from quoit.quorum.agreement import EFFECTS, GIVE, SPLIT, TAKE, Entry
from quoit.shard.state import ShardState, decode_state, state_key
from quoit.storage.api import Engine
from quoit.storage.salvage import Sole

__all__ = ["record_from_copy"]


def record_from_copy(
    config: NodeConfig,
    engine: Engine,
    sole: Sole,
    states: dict[ShardId, ShardState],
    copy: ClusterState,
    shard: ShardId,
    entries: list[Entry],
) -> list[bytes]:
    """Effects that complete the record from `copy`, if the meta shard would have an older one or none after
    `entries`. With an older one, users would be lost. With none, the node would go by its copy, and could
    never change it."""
    if shard != META_SHARD:
        return []
    state, raw = decode_state(engine.get(state_key(shard))), engine.get(RECORD_KEY)
    stamp_ms, seq = state.stamp_ms, state.seq
    for effects in (decode_effects(one.data) for one in entries if one.kind == EFFECTS):
        stamp_ms, seq, raw = effects.stamp_ms, effects.seq, effects.items.get(RECORD_KEY, raw)
    if data := record_in(raw):
        old = decode_cluster(data)
        new = _updated(old, copy, config.node_id)
        is_reshaped = _slots(old.shards) != _slots(first_shards(config))
        if is_reshaped and _is_alone(old, config) and _leaves_first_shards(config, sole, states):
            new = _with_first_shards(new or replace(old, version=old.version + 1), config)
    else:
        new = _rebuilt(config, sole, states, copy)
    if new is None:
        return []
    record = encode_record(STRING, seq + 1, 0, encode_cluster(new))
    counts = {} if raw else {META_DB: 1}
    return [encode_effects(Effects(stamp_ms, seq + 1, counts, [], {RECORD_KEY: record}, False))]


def _updated(record: ClusterState, copy: ClusterState, node: NodeId) -> ClusterState | None:
    """The record with the users and settings of `copy`, if that is a newer one of the same store. It keeps
    its own shards, because the repair may undo the splits and merges that `copy` shows."""
    own, copied = record.node(node), copy.node(node)
    # A record does not name its store, but two stores hardly begin in the same millisecond.
    if not (own and copied and own.since_ms == copied.since_ms) or record.version >= copy.version:
        return None
    return replace(record, version=copy.version, users=copy.users, settings=copy.settings)


def _rebuilt(
    config: NodeConfig, sole: Sole, states: dict[ShardId, ShardState], copy: ClusterState
) -> ClusterState | None:
    """What stands in for a record of which nothing is left, or None if `copy` has other nodes. If the repair
    leaves only the first shards, it lists these."""
    if not _is_alone(copy, config):
        return None
    return _with_first_shards(copy, config) if _leaves_first_shards(config, sole, states) else copy


def _is_alone(record: ClusterState, config: NodeConfig) -> bool:
    return [node.id for node in record.nodes if node.state != REMOVED] == [config.node_id]


def _leaves_first_shards(config: NodeConfig, sole: Sole, states: dict[ShardId, ShardState]) -> bool:
    """Whether the node has exactly its first shards after the repair."""
    slots = {shard: (one.slot_low, one.slot_high) for shard, one in states.items()}
    kinds = {entry.kind for one in sole.remains.values() for entry in one.entries}
    return slots == _slots(first_places(config)) and not kinds & {SPLIT, GIVE, TAKE}


def _with_first_shards(record: ClusterState, config: NodeConfig) -> ClusterState:
    return replace(record, shards=first_shards(config), splits=(), merges=(), merge_epochs={})


def _slots(places: Iterable[ShardRange]) -> dict[ShardId, tuple[int, int]]:
    return {place.id: (place.slot_low, place.slot_high) for place in places}
