"""What the node's own records say about a damaged engine, and how a salvage corrects them.

They are compared with the log, taken from the spare copy if a gap has them, and marked incomplete where peers
can send the data again.
"""

import contextlib
from collections.abc import Iterable
from pathlib import Path

import structlog

from quoit.base.errors import DiskFault, EngineDamaged
from quoit.base.seams import Disk
from quoit.base.slots import META_SHARD
from quoit.data.keys import shard_ranges
from quoit.quorum.agreement import CONFIG, SPLIT
from quoit.quorum.members import Members, decode_members
from quoit.runtime.disk import lacks_room, patiently
from quoit.runtime.gaps import Gap, overlap, without
from quoit.runtime.manifest import check_manifest
from quoit.runtime.old_states import are_held, has_ended, held_slots, latest_voters
from quoit.runtime.spares import OWN_RANGES, forget_options, read_own
from quoit.shard.intents import transactions_range
from quoit.shard.receipts import receipts_range
from quoit.shard.splitting import decode_split
from quoit.shard.state import ShardState, decode_state, encode_state, state_key
from quoit.storage.api import Engine, Recovery
from quoit.storage.engine import RocksEngine
from quoit.storage.recovery import look_at

__all__ = [
    "drop_copies",
    "is_behind",
    "keep_incomplete",
    "keep_new_history",
    "log_has_all",
    "may_lack_sole_replica",
    "newest_own",
    "read_log",
    "report_outcomes",
    "restore_own",
    "voters_of",
]


logger = structlog.get_logger("quoit")


def newest_own(data: Path) -> dict[bytes, bytes]:
    """The node's own records from the spare copy, with the state records of the damaged engine where these
    are newer. The copy is not renewed while the disk is nearly full. Raises Shortage, and DiskFault for a
    lack of room, because an outdated copy would let an older log pass for complete."""
    own = read_own(data)

    def read() -> None:
        forget_options(data)
        with contextlib.closing(RocksEngine(str(data), read_only=True)) as source:
            for key, raw in source.scan(*OWN_RANGES[0]):
                if decode_state(raw).applied_index > decode_state(own.get(key)).applied_index:
                    own[key] = raw

    try:
        check_manifest(data)
        patiently(read)
    except DiskFault as error:
        if lacks_room(error):
            raise
    except (EngineDamaged, OSError):
        pass
    return own


def is_behind(recovery: Recovery, own: dict[bytes, bytes]) -> bool:
    """Whether the log of a shard ends before an entry that these records of the node count as applied."""
    for key, state in _states(own.items()).items():
        log = recovery.shards.get(int.from_bytes(key[1:], "big"))
        if log is not None and log.compacted[0] + len(log.entries) < state.applied_index:
            return True
    return False


def restore_own(data: Path, target: Engine, gaps: list[Gap]) -> None:
    """If a gap took records of the node itself, take them from the spare copy. They are older than the
    data, so the node applies a part of its log again, which leads to the same result."""
    if not overlap(gaps, OWN_RANGES):
        return
    own: dict[bytes, bytes | None] = dict(read_own(data))
    if all(target.get(key) is not None for key in own):
        return
    states = _states(target.scan(*OWN_RANGES[0]))
    has_all = not overlap(gaps, OWN_RANGES[:1])
    has_new_slots = any(
        one.epoch != decode_state(own.get(key)).epoch for key, one in states.items()
    )
    for key, _ in target.scan(*OWN_RANGES[0]):
        # An older record would take a removed replica or half a snapshot for whole, or replay old writes over
        # another shard.
        lacks_data = key not in states or states[key].incomplete
        if key != state_key(META_SHARD) and (lacks_data or (has_all and has_new_slots)):
            own.pop(key, None)
    target.write([([], own)])


def keep_new_history(target: Engine, newest: dict[bytes, bytes]) -> None:
    """End the old history again if `target` lacks the table in which a repair has ended it, as the `newest`
    records of the node show (shard/new_history.py). No entry of the log repeats that step."""
    for key, state in _states(target.scan(*OWN_RANGES[0])).items():
        later = decode_state(newest.get(key))
        if state.origin not in (0, later.origin) and later.moment > state.moment:
            state.origin = 0
            if not later.origin:
                # Otherwise the log has later moments, and its replay finds the new origin among them.
                state.moment = later.moment
            target.write([([], {key: encode_state(state)})])


def keep_incomplete(
    target: Engine, newest: dict[bytes, bytes], node: int, recovery: Recovery | None
) -> None:
    """Mark the replicas as incomplete that are so in the `newest` records of the node, if they have other
    voters. A digest marks wrong data in this way, and no entry of the log repeats that."""
    for key, state in _states(target.scan(*OWN_RANGES[0])).items():
        later = decode_state(newest.get(key))
        is_marked = later.incomplete and later.applied_index >= state.applied_index
        if is_marked and _voters(key, state, recovery) not in (None, (node,)):
            state.incomplete = True
            target.write([([], {key: encode_state(state)})])


def read_log(disk: Disk) -> Recovery:
    """What the log has. Changes nothing in it, because only the engine shows whether damage to the log
    matters (storage/salvage.py)."""
    found = look_at(disk)
    shards = {shard: scan.result(shard) for shard, scan in found.scans.items()}
    for shard, scan in found.scans.items():
        shards[shard].compacted_config = scan.compacted_config
    return Recovery(shards, found.damaged, amnesia=found.amnesia)


def log_has_all(recovery: Recovery, shards: int, own: dict[bytes, bytes]) -> bool:
    """Whether the log still has everything since the cluster began with this number of shards, so that it can
    fill an empty engine. `own` are the node's own records at the last flush."""
    first = (*range(shards), META_SHARD)
    found = _states(own.items())
    states = found.values()
    ends = {shard: one.compacted[0] + len(one.entries) for shard, one in recovery.shards.items()}
    return (
        bool(states)
        and not (recovery.damaged or recovery.amnesia)
        # The log may be gone, or an older copy.
        and all(
            state.applied_index <= ends.get(int.from_bytes(key[1:], "big"), -1)
            for key, state in found.items()
        )
        # A shard that has split or merged needs more than its own log.
        and all(state.epoch == 0 and not state.incomplete for state in states)
        and all(shard in first for shard in recovery.shards)
        and all(not one.damaged and one.compacted[0] == 0 for one in recovery.shards.values())
    )


def _states(pairs: Iterable[tuple[bytes, bytes]]) -> dict[bytes, ShardState]:
    """The state records of the replicas here, under their engine keys."""
    states = {key: decode_state(raw) for key, raw in pairs if key[:1] == b"!"}
    return {key: state for key, state in states.items() if not state.removed}


def voters_of(own: dict[bytes, bytes], recovery: Recovery | None = None) -> list[tuple[int, ...]]:
    """The voters of each shard of which this node has a replica, according to its own records and to later
    entries of the log."""
    found = (_voters(key, state, recovery) for key, state in _states(own.items()).items())
    return [voters for voters in found if voters is not None]


def may_lack_sole_replica(own: dict[bytes, bytes], recovery: Recovery, node: int) -> bool:
    """Whether the log has a replica that is newer than these records, and shows no other voter of it."""
    inherited = _inherited_members(own, recovery)
    return any(
        latest_voters(ShardState(members=inherited.get(shard)), log) in (None, (node,))
        for shard, log in recovery.shards.items()
        if state_key(shard) not in own and not has_ended(log)
    )


def _inherited_members(own: dict[bytes, bytes], recovery: Recovery) -> dict[int, Members | None]:
    """The members with which the halves of later splits began, as far as the loaded entries show that."""
    found: dict[int, Members | None] = {}
    for shard, log in sorted(recovery.shards.items()):
        state = decode_state(own.get(state_key(shard)))
        # A half begins behind index 1. Compacted entries may have changed the members.
        is_known = log.compacted[0] <= max(state.applied_index, 1)
        members = (state.members or found.get(shard)) if is_known else None
        for entry in log.entries:
            if entry.index <= state.applied_index:
                continue
            if entry.kind == CONFIG:
                members = decode_members(entry.data)
            elif entry.kind == SPLIT and entry.data:
                found[decode_split(entry.data).child] = members
    return found


def _voters(key: bytes, state: ShardState, recovery: Recovery | None) -> tuple[int, ...] | None:
    """The same for the shard whose state record has this key. None if they are unknown."""
    log = recovery.shards.get(int.from_bytes(key[1:], "big")) if recovery is not None else None
    return latest_voters(state, log)


def drop_copies(target: Engine, gaps: list[Gap], node: int, recovery: Recovery | None) -> bool:
    """Delete the incomplete data of shards that other nodes have as well. They send them again. Removes these
    shards from `gaps`, and returns whether there are any."""
    dropped = False
    states = _states(target.scan(*OWN_RANGES[0]))
    whole = [one for one in states.values() if not one.incomplete]
    for key, state in states.items():
        shard = int.from_bytes(key[1:], "big")
        # A record from the spare copy can be older than a split. The replica must then neither delete the
        # other half's data nor replay its log over them.
        halves = [one.slot_low for one in states.values() if _was_split_from(one, state)]
        state.slot_high = min(halves, default=state.slot_high + 1) - 1
        ranges = shard_ranges(state.slot_low, state.slot_high) + _gift(state, states.values())
        # The same holds for the taker's data if the record is older than a merge.
        first = state.slot_low
        is_merged = first <= state.slot_high and are_held(whole, first, first, state.epoch + 1)
        if is_merged:
            ranges = []
        ranges += [transactions_range(shard), receipts_range(shard)]
        if _voters(key, state, recovery) in (None, (node,)) or not (
            halves or is_merged or overlap(gaps, ranges)
        ):
            continue
        dropped = True
        # Without a record, the replica begins again with its first slots, and its log may be enough for that.
        # But if its slots have changed, it would overwrite the data of the shard that has them now.
        state.incomplete = True
        target.write([(ranges, {key: encode_state(state) if is_merged or state.epoch else None})])
        for low, high in ranges:
            gaps[:] = [part for gap in gaps for part in without(gap, low, high)]
    return dropped


def _was_split_from(child: ShardState, parent: ShardState) -> bool:
    """Whether `child` has got upper slots of `parent` since that record was written."""
    is_inside = parent.slot_low < child.slot_low <= min(parent.slot_high, held_slots(child)[1])
    return is_inside and child.epoch > parent.epoch


def _gift(giver: ShardState, states: Iterable[ShardState]) -> list[Gap]:
    """The ranges that a shard has given away in a merge, unless another replica here has got some of them
    since. Until then, this node may have to offer them to the taker (node/holdings.py)."""
    if giver.given is None:
        return []
    _, low, high = giver.given
    for other in states:
        first, last = other.slot_low, other.slot_high
        if other.given is not None and other.epoch > giver.epoch:
            _, first, last = other.given
        if max(first, low) <= min(last, high):
            return []
    return shard_ranges(low, high)


def report_outcomes(target: Engine, gaps: list[Gap]) -> None:
    """Name the shards that may have lost receipts, intents or decisions. No read will notice that."""
    shards = [int.from_bytes(key[1:], "big") for key in _states(target.scan(*OWN_RANGES[0]))]
    hit = [one for one in shards if overlap(gaps, [transactions_range(one), receipts_range(one)])]
    if hit:
        logger.error(
            "outcomes_lost", shards=hit,
            meaning="a write that was under way may run twice, or in only some of its shards",
        )  # fmt: skip
