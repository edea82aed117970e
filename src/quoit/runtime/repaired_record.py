"""Corrects the cluster's record when a repair accepts a loss (alone.py). The record gets the users and
settings of record.json if these are newer, and the shards that the repair leaves."""

from msgspec.structs import replace

from quoit.base.ids import NodeId, ShardId
from quoit.base.limits import SLOTS
from quoit.base.slots import META_DB, META_SHARD
from quoit.cluster.command import RECORD_KEY, record_in
from quoit.cluster.state import REMOVED, ClusterState, decode_cluster, encode_cluster
from quoit.data.effects import Effects, decode_effects, encode_effects
from quoit.data.record import STRING, encode_record
from quoit.placement.shard_map import ShardRange
from quoit.quorum.agreement import EFFECTS, GIVE, SPLIT, TAKE, Entry
from quoit.shard.splitting import decode_split
from quoit.shard.state import ShardState, decode_state, state_key
from quoit.storage.api import Engine
from quoit.storage.salvage import Sole

__all__ = ["record_after_loss"]

_Slots = dict[ShardId, tuple[int, int]]
"""Shard -> its first and last slot."""


def record_after_loss(
    node: NodeId,
    engine: Engine,
    sole: Sole,
    states: dict[ShardId, ShardState],
    copy: ClusterState | None,
    shard: ShardId,
    entries: list[Entry],
) -> list[bytes]:
    """Effects that correct the record which the meta shard would have after `entries`. `copy` is the content
    of record.json. With an older record, users would be lost. With none, the node would go by its copy, and
    could never change it."""
    if shard != META_SHARD:
        return []
    state, raw = decode_state(engine.get(state_key(shard))), engine.get(RECORD_KEY)
    stamp_ms, seq = state.stamp_ms, state.seq
    for effects in (decode_effects(one.data) for one in entries if one.kind == EFFECTS):
        stamp_ms, seq, raw = effects.stamp_ms, effects.seq, effects.items.get(RECORD_KEY, raw)
    old = decode_cluster(data) if (data := record_in(raw)) else None
    if old is not None:
        new = _updated(old, copy, node) if copy else old
    elif copy is not None and _is_alone(copy, node):
        new = copy
    else:
        return []
    if _is_alone(new, node) and (slots := _slots_after(sole, states)):
        new = _with_slots(new, copy or new, slots, node)
    if new is old:
        return []
    record = encode_record(STRING, seq + 1, 0, encode_cluster(new))
    counts = {} if raw else {META_DB: 1}
    return [encode_effects(Effects(stamp_ms, seq + 1, counts, [], {RECORD_KEY: record}, False))]


def _updated(record: ClusterState, copy: ClusterState, node: NodeId) -> ClusterState:
    """The record with the users and settings of `copy`, if that is a newer one of the same store."""
    own, copied = record.node(node), copy.node(node)
    # A record does not name its store, but two stores hardly begin in the same millisecond.
    if not (own and copied and own.since_ms == copied.since_ms) or record.version >= copy.version:
        return record
    return replace(record, version=copy.version, users=copy.users, settings=copy.settings)


def _is_alone(record: ClusterState, node: NodeId) -> bool:
    return [one.id for one in record.nodes if one.state != REMOVED] == [node]


def _slots_after(sole: Sole, states: dict[ShardId, ShardState]) -> _Slots | None:
    """The slots of the shards after the entries that the repair keeps. None if a merge is among these or
    under way, or if some slots have no shard."""
    if any(state.given is not None for state in states.values()):
        return None
    slots = {shard: (one.slot_low, one.slot_high) for shard, one in states.items()}
    slots.pop(META_SHARD, None)
    for shard, remains in sorted(sole.remains.items()):  # A half has a greater id than its parent.
        for entry in remains.entries:
            if entry.kind in (GIVE, TAKE):
                return None
            if entry.kind == SPLIT and shard in slots:
                split, (low, high) = decode_split(entry.data), slots[shard]
                slots[shard] = (low, split.at - 1)
                slots.setdefault(split.child, (split.at, high))
    ranges = sorted(slots.values())
    is_whole = [low for low, _ in ranges] + [SLOTS] == [0] + [high + 1 for _, high in ranges]
    return slots if is_whole else None


def _with_slots(
    record: ClusterState, copy: ClusterState, slots: _Slots, node: NodeId
) -> ClusterState:
    """The record with these shards. Otherwise a later split could never end, or take the id of a shard."""
    if slots == {one.id: (one.slot_low, one.slot_high) for one in record.shards}:
        return record
    shards = [ShardRange(shard, low, high, (node,)) for shard, (low, high) in slots.items()]
    return replace(
        record,
        version=max(record.version, copy.version) + 1,
        epoch=max(record.epoch, copy.epoch) + 1,
        shards=tuple(sorted(shards, key=lambda one: one.slot_low)),
        next_shard=max(record.next_shard, max(slots) + 1),
        splits=(),
        merges=(),
        merge_epochs={},
        jobs=tuple(replace(job, before=()) for job in record.jobs),
    )
