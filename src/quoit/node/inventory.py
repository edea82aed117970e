"""Which replicas a node has when it starts, and which slots each of them has.

A state record in the engine decides. If the engine has lost it or had not flushed it, the slots come from the
node's copy of the cluster's record, or from the first placement. Both may be outdated.
"""

from collections.abc import Container, Sequence

from quoit.node.config import NodeConfig
from quoit.node.first_placement import first_places
from quoit.placement.shard_map import ShardRange
from quoit.shard.state import ShardState, decode_state, state_key
from quoit.storage.api import Engine

__all__ = ["applied_indexes", "find_replicas", "has_place", "stored_states"]


def stored_states(engine: Engine) -> dict[int, ShardState]:
    """Shard -> its state record."""
    records = engine.scan(state_key(0), state_key((1 << 32) - 1))
    return {int.from_bytes(key[1:], "big"): decode_state(record) for key, record in records}


def applied_indexes(engine: Engine) -> dict[int, int]:
    """Shard -> the last entry that the engine has, for the replicas that were not removed."""
    states = stored_states(engine).items()
    return {shard: state.applied_index for shard, state in states if not state.removed}


def has_place(state: ShardState) -> bool:
    """Whether the record says which slots its shard has. One that was merged with another one has none."""
    return state.slot_high >= state.slot_low or state.given is not None or state.removed


def find_replicas(
    config: NodeConfig,
    stored: dict[int, ShardState],
    logged: Container[int],
    recorded: Sequence[ShardRange],
    split: Container[int],
) -> list[tuple[ShardRange, ShardState]]:
    """The place and state of each replica, also of removed ones.

    logged    the shards that the log knows
    recorded  the shards in this node's copy of the cluster's record
    split     the shards whose logs contain a split
    """
    places = {place.id: place for place in first_places(config)}
    cuts = {place.slot_low for place in recorded if place.id not in places}
    without_data = set()
    # Without peers, nobody would send the data. The log repeats the splits instead.
    has_peers = len(config.nodes) > 1
    for place in recorded if has_peers else ():
        # A shard that has grown can replay its log, because the entry of a merge has the data.
        is_whole = place.id in places and places[place.id].slot_high <= place.slot_high
        if place.id in split and place.slot_high + 1 in cuts and len(place.replicas) > 1:
            # It may have been wider in between. To repeat that merge, the node would remove its replica of
            # the upper half, which may need this node's vote (Shards.make_free).
            is_whole = False
        if not is_whole and place.id not in stored and place.id in logged:
            # The engine was lost, and the shard has split or comes from a split, so its log alone cannot
            # bring the data back. By now it may have fewer slots than recorded, but not more.
            places[place.id] = place
            without_data.add(place.id)
    for shard, state in stored.items():
        # A replica that began after its shard had given its slots away has none, and no gift yet. With the
        # shard's first slots instead, it would delete what other shards have given away there.
        if has_place(state) or (state.incomplete and state.epoch):
            voters = state.members.voters if state.members is not None else ()
            replicas = places[shard].replicas if shard in places else voters
            places[shard] = ShardRange(shard, state.slot_low, state.slot_high, replicas)
    lows = [state.slot_low for state in stored.values() if has_place(state) and not state.removed]
    found = []
    for shard, place in places.items():
        is_member = config.node_id in place.replicas
        if shard in stored:
            found.append((place, stored[shard]))
        elif is_member or shard in logged:
            narrow = _narrow(place, lows) if has_peers else place
            # If the log cannot bring the data back, it still has the replica's promises.
            is_lost = not is_member or shard in without_data or narrow is not place
            found.append((narrow, ShardState(incomplete=is_lost, unbound=is_lost)))
    return found


def _narrow(shard: ShardRange, stored_lows: list[int]) -> ShardRange:
    """The slots of a replica without a state record. If another replica here begins inside them, the shard
    has split, even if this node's copy of the cluster's record does not say so. It must then neither claim
    the other one's slots nor replay its log over them."""
    inside = [low for low in stored_lows if shard.slot_low < low <= shard.slot_high]
    if not inside:
        return shard
    return ShardRange(shard.id, shard.slot_low, min(inside) - 1, shard.replicas)
