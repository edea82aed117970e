"""Opens the log of a node. If there are no others with its data, it goes on without them after damage
(storage/salvage.py)."""

import shlex
from datetime import UTC, datetime

from quoit.base import limits
from quoit.base.errors import DataLost
from quoit.base.seams import Disk
from quoit.data.effects import decode_effects
from quoit.node.config import NodeConfig
from quoit.node.shards import first_places
from quoit.shard.state import decode_state, state_key
from quoit.storage.api import Engine, Recovery
from quoit.storage.log import Log
from quoit.storage.salvage import Sole

__all__ = ["open_log"]


def open_log(
    disk: Disk,
    config: NodeConfig,
    engine: Engine,
    path: str,
    segment_bytes: int = limits.LOG_SEGMENT_BYTES,
    *,
    accept_loss: bool = False,
) -> tuple[Log, Recovery]:
    """Open the log in `disk`, which belongs to the data directory `path`. Open the engine first: its lock
    keeps other processes away from the log. Raises DataLost if acknowledged writes are missing that no other
    node has, unless the loss is accepted."""
    sole = _sole(config, engine)
    if sole is None:
        return Log.open(disk, segment_bytes)
    sole.accept_loss = accept_loss
    try:
        log, recovery = Log.open(disk, segment_bytes, sole)
    except DataLost:
        raise DataLost(
            f"the log is damaged or incomplete: {_loss(sole, engine)}. No other node has them, so the node "
            "does not start, and nothing was changed. If this is a copy, make another one. To go on without "
            f"these changes: quoit repair {shlex.quote(path)} --accept-loss"
        ) from None
    if sole.lost and recovery.mended:
        recovery.mended = f"the log was damaged: {_loss(sole, engine)}; somebody accepted that"
        recovery.notes = [recovery.mended]
        recovery.lost = sole.lost
    return log, recovery


def _sole(config: NodeConfig, engine: Engine) -> Sole | None:
    """What the engine has, or None if a shard here has other voters, or waits for a snapshot. If there are no
    other nodes any more, the shard may have lost those voters since; only the log can say that."""
    own = (config.node_id,)
    places = {place.id: place.replicas for place in first_places(config)}
    sole = Sole(config.node_id, {}, has_peers=len(config.nodes) > 1)
    removed = []
    for key, record in engine.scan(state_key(0), state_key((1 << 32) - 1)):
        shard, state = int.from_bytes(key[1:], "big"), decode_state(record)
        replicas = places.pop(shard, ())
        if state.removed:
            removed.append(shard)
            continue
        voters = state.members.voters if state.members is not None else replicas
        if state.incomplete or (tuple(voters) != own and sole.has_peers):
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


def _loss(sole: Sole, engine: Engine) -> str:
    """What is missing, in words."""
    stamps = []
    for shard, entry in sole.last.items():
        stamp_ms = decode_state(engine.get(state_key(shard))).stamp_ms
        if entry is not None:
            stamp_ms = max(stamp_ms, decode_effects(entry.data).stamp_ms)
        stamps.append(stamp_ms)
    text = f"up to {sole.lost:,} of the newest changes are missing"
    if since_ms := min(stamps, default=0):
        since = datetime.fromtimestamp(since_ms // 1000, UTC)
        # An entry of the log contains all writes that arrived together.
        return (
            f"{text}, all later than {since:%Y-%m-%d %H:%M:%S} UTC (a change can have many writes)"
        )
    return f"{text}, perhaps all data"
