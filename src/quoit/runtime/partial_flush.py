"""Finds out whether the engine has a part of writes that the log lacks.

A large flush writes several tables, and only the last one has the shards' state records
(storage/buffered.py). After a crash in between, the log completes the data. But a copy of a running store
can have the first tables together with an older log. Then some keys have a greater version than any write
counter that the state records and the log know.

Even a complete flush has a part of later writes: their changes of the expiry index, which leave the buffer
whenever the node looks for expired keys.
"""

from collections.abc import Iterable
from contextlib import suppress

from quoit.base.errors import EngineDamaged
from quoit.base.ids import Slot
from quoit.base.slots import META_DB
from quoit.data.effects import decode_effects, index_keys
from quoit.data.keys import MAIN, position_of
from quoit.data.record import version_of
from quoit.placement.shard_map import ShardRange
from quoit.quorum.agreement import EFFECTS, TAKE, Entry
from quoit.shard.state import ShardState, decode_state, state_key
from quoit.storage.api import Engine, Recovery

__all__ = ["Versions", "missing_index"]

_STATES_LOW, _STATES_HIGH = state_key(0), state_key((1 << 32) - 1)
_KEYS_HIGH = MAIN + bytes([META_DB])


class Versions:
    """How new the data of an engine are.

    _states  shard -> its state record
    _newest  slot -> the greatest version of its keys
    """

    def __init__(self, records: Iterable[tuple[bytes, bytes]]) -> None:
        """Reads all `records` of the engine."""
        self._states = {}
        self._newest: dict[Slot, int] = {}
        for key, raw in records:
            if MAIN < key < _KEYS_HIGH:
                slot = position_of(key) >> 32
                self._newest[slot] = max(self._newest.get(slot, 0), version_of(raw))
            elif _STATES_LOW <= key < _STATES_HIGH:
                self._states[int.from_bytes(key[1:], "big")] = decode_state(raw)

    def are_ahead_of(self, recovery: Recovery, first: Iterable[ShardRange]) -> bool:
        """Whether a key is certainly newer than what its shard reaches when it replays this log. `first`
        has the places of the first shards, which have no state records until a flush is complete."""
        logged = {shard: _last_seq(one.entries) for shard, one in recovery.shards.items()}
        states = self._states or {
            place.id: ShardState(slot_low=place.slot_low, slot_high=place.slot_high)
            for place in first
            if place.id in logged
        }
        # After a split or a merge that only the log has, another shard may have written the keys.
        heirs = [
            logged[shard]
            for shard, one in recovery.shards.items()
            if shard not in states or any(entry.kind == TAKE for entry in one.entries)
        ]
        return any(
            self._exceeds(one.slot_low, one.slot_high, max(one.seq, logged.get(shard, 0), *heirs))
            for shard, one in states.items()
            if not (one.removed or one.incomplete or one.given)
        )

    def _exceeds(self, low: Slot, high: Slot, seq: int) -> bool:
        return any(self._newest.get(slot, 0) > seq for slot in range(low, high + 1))


def missing_index(engine: Engine) -> dict[bytes, bytes | None]:
    """The entries that the expiry index lacks. Without them, only a read would delete these keys. The search
    ends at a bad block, which must not prevent the repair of a log."""
    missing = {}
    with suppress(EngineDamaged):
        for key, raw in engine.scan(MAIN, _KEYS_HIGH):
            for entry, what in index_keys({key: raw}).items():
                if engine.get(entry) is None:
                    missing[entry] = what
    return missing


def _last_seq(entries: list[Entry]) -> int:
    """The write counter after these entries, or 0 if they have no effects. The newest have their data."""
    effects = (one.data for one in reversed(entries) if one.kind == EFFECTS and one.data)
    return next((decode_effects(data).seq for data in effects), 0)
