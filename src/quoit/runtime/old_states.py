"""Keeps a shard's only voter from replaying its log over another shard after a salvage.

A state record from the spare copy can be older than a split or a merge. If a newer record shows that another
shard has got the slots here, the engine has all writes up to that change, and that shard will not repeat its
later ones. So the old record has to pass these entries without their data being written again.
"""

from collections.abc import Iterable, Sequence
from types import SimpleNamespace
from typing import cast

from quoit.base.seams import Disk
from quoit.base.slots import META_SHARD
from quoit.node.inventory import stored_states
from quoit.placement.shard_map import ShardRange
from quoit.quorum.agreement import CONFIG, GIVE, SPLIT, TAKE, Agreement, Entry
from quoit.quorum.members import Members, decode_members
from quoit.shard.state import ShardState, encode_state, state_key
from quoit.shard.state_machine import StateMachine
from quoit.storage.api import Engine, Group, Recovery, ShardRecovery
from quoit.storage.memory import MemoryEngine
from quoit.storage.salvage import entries_after

__all__ = ["advance_states", "are_held", "has_ended", "held_slots", "latest_voters"]


class _DryRun(StateMachine):
    """Applies entries to an engine of its own, which keeps only state records."""

    def __init__(self, shard: int, state: ShardState) -> None:
        engine = MemoryEngine()
        engine.write([([], {state_key(shard): encode_state(state)})])
        place = ShardRange(shard, state.slot_low, state.slot_high, ())
        core = cast(Agreement, SimpleNamespace(applied_to=lambda index: None))
        super().__init__(place, core, engine, {}, lambda *slots: True)

    def own_effects(self, entry: Entry) -> None:
        """See StateMachine."""

    def is_idle(self) -> bool:
        """See StateMachine."""
        return True

    def apply(self, entry: Entry) -> None:
        """Apply the next entry."""
        groups: list[Group] = []
        self._apply([entry], groups)
        states = {key: raw for _, items in groups for key, raw in items.items() if key[:1] == b"!"}
        self.engine.write([([], states)])


def advance_states(
    engine: Engine, node: int, log: Disk, recovery: Recovery, first: Sequence[ShardRange]
) -> None:
    """Advance the records of the shards whose only voter is `node`. `recovery` is what the `log` has. The
    cluster began with the `first` shards."""
    _note_ended_halves(engine, recovery, first)
    givers = _note_givers(engine, recovery, first)
    # A record that has passed a split or a merge can show that another one is old, too.
    while True:
        stored = stored_states(engine)
        whole = _whole(stored)
        sole = {}
        for shard, found in recovery.shards.items():
            state = stored.get(shard) or _first_state(shard, first, whole)
            if state is None or state.removed or state.incomplete:
                continue
            may_be_old = any(one.epoch > state.epoch for one in whole)
            if may_be_old and latest_voters(state, found) == (node,):
                sole[shard] = state
        applied = {shard: (one.applied_index, one.applied_term) for shard, one in sole.items()}
        new: dict[bytes, bytes | None] = {
            state_key(one): encode_state(state)
            for shard, entries in entries_after(log, node, applied, recovery.shards).items()
            for one, state in _advanced(shard, sole[shard], entries, whole, node).items()
            if one == shard or not (one in stored or has_ended(recovery.shards.get(one)))
        }
        if not new:
            break
        engine.write([([], new)])
    # The log does not lead on from these first records, so a start would take their entries for lost.
    useless = [one for one in givers if one in sole and not stored[one].applied_index]
    engine.write([([], dict.fromkeys(map(state_key, useless)))])


def _whole(stored: dict[int, ShardState]) -> list[ShardState]:
    """An incomplete replica may claim slots that it lost long ago."""
    return [one for one in stored.values() if not (one.removed or one.incomplete)]


def _note_ended_halves(engine: Engine, recovery: Recovery, first: Sequence[ShardRange]) -> None:
    """Record again that the replica of a split's half was removed, if only its log still shows that.
    Otherwise a start would report the entries of that log as missing."""
    stored = stored_states(engine)
    # The index of the removal is unknown, so any announcement may create the replica again.
    removed = encode_state(ShardState(config_index=-1, removed=True))
    for shard, log in recovery.shards.items():
        is_half = len(first) <= shard < META_SHARD
        # The log of a replica that waits for its first copy has no term either, but it begins at 0.
        if is_half and shard not in stored and has_ended(log) and log.compacted[0]:
            engine.write([([], {state_key(shard): removed})])


def _note_givers(engine: Engine, recovery: Recovery, first: Sequence[ShardRange]) -> list[int]:
    """Give a first shard without any record its first one, if a merge has passed its slots on. It is then
    treated like any other old record, with or without peers. A merge needs shards with the same members.
    Returns these shards."""
    stored = stored_states(engine)
    for shard, log in recovery.shards.items():
        if shard >= len(first) or shard in stored or has_ended(log):
            continue
        low, high = first[shard].slot_low, first[shard].slot_high
        for taker in _whole(stored):
            if are_held([taker], low, low, 1):
                state = ShardState(members=taker.members, slot_low=low, slot_high=high)
                engine.write([([], {state_key(shard): encode_state(state)})])
    return [shard for shard in stored_states(engine) if shard not in stored]


def _first_state(
    shard: int, first: Sequence[ShardRange], others: list[ShardState]
) -> ShardState | None:
    """How a first shard without any record began, with the members that a split has passed on to one of the
    `others`, or else with its first ones. None if there is no such shard."""
    if shard >= len(first):
        return None
    low, high = first[shard].slot_low, first[shard].slot_high
    for one in others:
        if low < one.slot_low <= high and not one.config_index:
            return ShardState(members=one.members, slot_low=low, slot_high=high)
    return ShardState(members=Members(first[shard].replicas), slot_low=low, slot_high=high)


def has_ended(log: ShardRecovery | None) -> bool:
    """The log of a removed replica ends without a term."""
    return log is not None and not (log.compacted[1] or log.entries)


def _advanced(
    shard: int, state: ShardState, entries: list[Entry], others: list[ShardState], node: int
) -> dict[int, ShardState]:
    """The shard's record after the last entry that passed on slots which one of the `others` has now, and
    the first records of its children until then. Empty if there is no such entry."""
    while entries and entries[-1].kind not in (SPLIT, GIVE):
        entries.pop()
    found: dict[int, ShardState] = {}
    run = _DryRun(shard, state)
    state = run.state
    for entry in entries:
        if entry.kind == TAKE and latest_voters(state, None) != (node,):
            # A follower can wait here while a later owner of the new slots has a replica already. But nobody
            # gets the follower's own slots while it waits.
            if not are_held(others, state.slot_low, state.slot_high, state.epoch + 1):
                break
        high = state.slot_high
        run.apply(entry)
        if state.slot_high < high and are_held(others, state.slot_high + 1, high, state.epoch):
            found = stored_states(run.engine)
    return found


def are_held(states: Iterable[ShardState], low: int, high: int, epoch: int) -> bool:
    """Whether one of these replicas has some of these slots in this epoch or a later one."""
    held = (held_slots(one) for one in states if one.epoch >= epoch)
    return any(max(first, low) <= min(last, high) for first, last in held)


def held_slots(state: ShardState) -> tuple[int, int]:
    """The first and last slot that a replica has, or has given away in a merge."""
    return (state.slot_low, state.slot_high) if state.given is None else state.given[1:]


def latest_voters(state: ShardState, log: ShardRecovery | None) -> tuple[int, ...] | None:
    """The voters according to the record and to later entries of the log. None if they are unknown."""
    members = state.members
    change = log.compacted_config if log is not None else None
    if change is not None and change.index > state.applied_index:
        # Added voters do not count. Records that are so old may lack a shard which has no others.
        later = decode_members(change.data)
        members = later if len(later.voters) == 1 else members
    for entry in log.entries if log is not None else ():
        if entry.kind == CONFIG and entry.index > state.applied_index:
            members = decode_members(entry.data)
    return None if members is None else members.voters
