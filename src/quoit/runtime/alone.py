"""Opens the log of a node. If there are no others with its data, it goes on without them after damage
(storage/salvage.py)."""

import shlex
from collections.abc import Iterable
from datetime import UTC, datetime
from functools import partial

from quoit.base import limits
from quoit.base.errors import DataLost
from quoit.base.ids import ShardId
from quoit.base.seams import Disk
from quoit.base.slots import META_SHARD
from quoit.cluster.command import RECORD_KEY
from quoit.cluster.state import ClusterState
from quoit.data.effects import decode_effects
from quoit.node.config import NodeConfig
from quoit.node.first_placement import first_places
from quoit.node.inventory import applied_indexes, stored_states
from quoit.quorum.agreement import EFFECTS, Entry
from quoit.runtime.repaired_record import record_after_loss
from quoit.shard.bridging import Bridged, bridge
from quoit.shard.new_history import end_history, without_moment
from quoit.shard.splitting import decode_split
from quoit.shard.state import ShardState, decode_state, state_key
from quoit.storage.api import Engine, Recovery
from quoit.storage.log import Log
from quoit.storage.salvage import Remains, Sole

__all__ = ["open_log"]


def open_log(
    disk: Disk,
    config: NodeConfig,
    engine: Engine,
    path: str,
    segment_bytes: int = limits.LOG_SEGMENT_BYTES,
    *,
    has_run: bool = False,
    accept_loss: bool = False,
    bridged: Bridged | None = None,
    copy: ClusterState | None = None,
) -> tuple[Log, Recovery]:
    """Open the log in `disk`, which belongs to the data directory `path`. Open the engine first: its lock
    keeps other processes away from the log. Raises DataLost if acknowledged writes are missing that no other
    node has, unless the loss is accepted. Then the store begins a new history, and the writes behind the
    missing ones are given up as well, unless `bridged` is given, which gets the names of the collections that
    are in doubt. `has_run` says that the directory's other files show that its node has run, and so has
    written a log. `copy` is the content of record.json, which completes the record after a loss."""
    sole = _sole(config, engine)
    applied = applied_indexes(engine)
    if sole is None:
        return Log.open(disk, segment_bytes, None, applied)
    sole.had_log = has_run or any(index for index, _ in sole.applied.values())
    sole.accept_loss = accept_loss
    sole.child_of = lambda data: decode_split(data).child
    if accept_loss:
        states = _states(config, engine, sole)
        sole.end_history = partial(end_history, engine, states)
        sole.carry_over = without_moment
        sole.last_effects = partial(record_after_loss, config.node_id, engine, sole, states, copy)
        if bridged is not None:
            sole.bridge = partial(bridge, engine, states, report=bridged)
    try:
        log, recovery = Log.open(disk, segment_bytes, sole, applied)
    except DataLost:
        text = (
            f"the log is damaged or incomplete: {_loss(sole, engine, keep_later=True)}. No other node has "
            "them, so the node does not start, and nothing was changed. If this is a copy, make another one. "
            f"To go on without these changes: quoit repair {shlex.quote(path)} --accept-loss"
        )
        if later := _later(sole):
            text += (
                f" (this keeps the {later:,} later changes; with --stop-at-gap, it gives up all from the "
                f"first missing one on, which are up to {sole.lost:,} of the newest)"
            )
        raise DataLost(text) from None
    if sole.lost and recovery.mended:
        later = _later(sole) if bridged is not None else 0
        loss = _loss(sole, engine, keep_later=bool(later))
        kept = f", and {later:,} later changes were kept" if later else ""
        recovery.mended = f"the log was damaged: {loss}; somebody accepted that{kept}"
        # Each change of the cluster's record writes all of it, so only the newest one matters.
        record = sole.remains.get(META_SHARD)
        if record is not None and not _keeps_newest_record(record, keep_later=bool(later)):
            recovery.mended += "; users, passwords and settings may be older now, so check them"
        recovery.notes = [recovery.mended]
        recovery.lost = sole.lost - later
    return log, recovery


def _sole(config: NodeConfig, engine: Engine) -> Sole | None:
    """What the engine has, or None if it has nothing of a shard that needs peers, or a shard waits for a
    snapshot. A shard may have lost its other voters since the last flush; only the log can say that."""
    own = (config.node_id,)
    places = {place.id: place.replicas for place in first_places(config)}
    sole = Sole(config.node_id, {}, has_peers=len(config.nodes) > 1)
    sole.is_write_all = config.quorum == "all"
    removed = []
    for shard, state in stored_states(engine).items():
        replicas = places.pop(shard, ())
        if state.removed:
            removed.append(shard)
            continue
        voters = state.members.voters if state.members is not None else replicas
        if state.incomplete:
            return None
        if tuple(voters) != own:
            sole.shared.add(shard)
        sole.applied[shard] = (state.applied_index, state.applied_term)
    for shard, replicas in places.items():
        if config.node_id in replicas:
            if tuple(replicas) != own:
                if sole.has_peers:
                    return None
                sole.shared.add(shard)
            sole.applied[shard] = (0, 0)
    sole.removed = frozenset(removed)
    return sole


def _states(config: NodeConfig, engine: Engine, sole: Sole) -> dict[ShardId, ShardState]:
    """The state records of the shards. One that the engine lacks gets the shard's first slots."""
    states = {shard: decode_state(engine.get(state_key(shard))) for shard in sole.applied}
    for place in first_places(config):
        if place.id in states and engine.get(state_key(place.id)) is None:
            states[place.id] = ShardState(slot_low=place.slot_low, slot_high=place.slot_high)
    return states


def _keeps_newest_record(meta: Remains, *, keep_later: bool) -> bool:
    """Whether the last change of the cluster's record is among the entries that the repair keeps."""
    if not (meta.has_end and meta.later):
        return meta.has_end
    effects = (decode_effects(one.data) for one in _last_run(meta.later) if one.kind == EFFECTS)
    return keep_later and any(RECORD_KEY in one.items for one in effects)


def _later(sole: Sole) -> int:
    """How many entries behind a gap can be kept."""
    return sum(len(one.later) for one in sole.remains.values())


def _loss(sole: Sole, engine: Engine, *, keep_later: bool) -> str:
    """What is missing, in words."""
    later = _later(sole) if keep_later else 0
    gaps = {shard: one for shard, one in sole.remains.items() if one.missing or not one.has_end}
    since_ms = min(
        (
            _first_stamp(reversed(one.entries))
            or decode_state(engine.get(state_key(shard))).stamp_ms
            for shard, one in gaps.items()
        ),
        default=0,
    )
    # An entry of the log contains all writes that arrived together.
    many = "(a change can have many writes)"
    if sole.is_gone:
        if not since_ms:
            return "nothing is left of it, so perhaps all data are missing"
        return f"nothing is left of it, so any changes later than {_time(since_ms)} may be missing"
    if not later:
        text = f"up to {sole.lost:,} of the newest changes are missing"
        if not since_ms:
            return f"{text}, perhaps all data"
        return f"{text}, all later than {_time(since_ms)} {many}"
    ends = [_first_stamp(_last_run(one.later)) if one.has_end else 0 for one in gaps.values()]
    start = _time(since_ms) if since_ms else "the store's first start"
    end = _time(max(ends) + 999) if all(ends) else "the node's last stop"
    changes = "1 change is" if sole.lost - later == 1 else f"{sole.lost - later:,} changes are"
    return f"up to {changes} missing, all between {start} and {end} {many}"


def _first_stamp(entries: Iterable[Entry]) -> int:
    """The time of the first write among `entries`, or 0."""
    return next((decode_effects(one.data).stamp_ms for one in entries if one.kind == EFFECTS), 0)


def _last_run(entries: list[Entry]) -> list[Entry]:
    """The entries behind the last gap."""
    return [
        one for at, one in enumerate(entries) if entries[-1].index - one.index < len(entries) - at
    ]


def _time(unix_ms: int) -> str:
    return f"{datetime.fromtimestamp(unix_ms // 1000, UTC):%Y-%m-%d %H:%M:%S} UTC"
