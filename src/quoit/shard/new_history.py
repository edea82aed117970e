"""Lets a store begin a new history when a repair gives up entries, as a restored store does.

Consumers of changes and backups may have seen the entries that are lost, so they must not go on where they
were. Both notice a new origin (state.py). The shards therefore forget theirs, and get the next one from their
first write. The entries that the repair keeps lose their moments, so they count as data from before the
history, and the feed gives them no IDs.
"""

from msgspec.structs import replace

from quoit.base.ids import ShardId
from quoit.base.slots import META_SHARD
from quoit.data.effects import decode_effects, encode_effects
from quoit.quorum.agreement import EFFECTS, Entry
from quoit.shard.state import ShardState, encode_state, state_key
from quoit.storage.api import Engine

__all__ = ["end_history", "without_moment"]

_UNREAD_MOMENTS = 1_000_000
"""Room for the moments of entries that are lost at the end of the log. The clock has usually passed them by
the next write. If it is behind the known moments, each of these entries has added only one."""


def end_history(engine: Engine, states: dict[ShardId, ShardState], entries: list[Entry]) -> None:
    """Durably give the users' shards no origin, and a moment after those of `states` and `entries`.

    Call it before the log is mended. If the repair is interrupted in between, the node still does not start,
    and the next repair does this again."""
    moments = [decode_effects(entry.data).moment for entry in entries if entry.kind == EFFECTS]
    latest = max([0, *moments, *(state.moment for state in states.values())])
    if not latest:
        return  # The store may be below the level that allows moments.
    records: dict[bytes, bytes | None] = {
        state_key(shard): encode_state(replace(state, origin=0, moment=latest + _UNREAD_MOMENTS))
        for shard, state in states.items()
        if shard != META_SHARD
    }
    engine.write([([], records)])
    engine.flush()


def without_moment(entry: Entry) -> Entry:
    """The entry with the same changes, but without a place in the history."""
    if entry.kind == EFFECTS and (effects := decode_effects(entry.data)).moment:
        return replace(entry, data=encode_effects(replace(effects, moment=0)))
    return entry
