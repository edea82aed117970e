"""Finds the records of a bad block in log entries that the damaged engine had applied already.

Effects contain whole records and pages. So the last entry that wrote a key has its value, provided that all
later changes of the key are in the same shard's log. The search goes back from the applied index, and ends at
a missing entry, a merge or an earlier salvage, because the data may have changed in other ways there.
"""

import contextlib
from collections.abc import Iterator

from quoit.base.errors import Corruption, EngineDamaged
from quoit.base.seams import Disk
from quoit.base.slots import META_SHARD
from quoit.data.effects import Effects, decode_effects
from quoit.data.keys import GENERATION_BYTES, shard_ranges
from quoit.node.inventory import stored_states
from quoit.quorum.agreement import EFFECTS, TAKE, Entry
from quoit.runtime.gaps import Gap, can_get, common, is_in, without
from quoit.runtime.old_states import latest_voters
from quoit.shard.state import ShardState, decode_state, state_key
from quoit.storage.api import LOSSES, Engine, dropped_range
from quoit.storage.entry_reader import EntryFiles, ShardReader
from quoit.storage.recovery import look_at
from quoit.storage.shard_scan import ShardScan

__all__ = ["logged_records"]


def logged_records(
    source: Engine, gaps: list[Gap], node: int, log: Disk
) -> Iterator[tuple[bytes, bytes]]:
    """The records and pages that the damaged `source` cannot read but the `log` still has, in shards whose
    only voter is `node`. Raises DiskFault."""
    try:
        states, salvaged = stored_states(source), _salvaged_at(source)
    except EngineDamaged:
        return  # Nothing says for sure which entries count.
    scans = look_at(log).scans
    with contextlib.closing(EntryFiles(log)) as files:
        for shard, state in states.items():
            scan = scans.get(shard)
            if shard == META_SHARD or scan is None or scan.damaged:
                continue
            if state.removed or state.incomplete or latest_voters(state, None) != (node,):
                continue
            wanted = common(gaps, shard_ranges(state.slot_low, state.slot_high))
            changes = _last_effects(files, shard, scan, state, salvaged.get(state_key(shard), 0))
            for key, value in _newest(changes, sorted(wanted)):
                if not can_get(source, key):
                    yield key, value


def _salvaged_at(source: Engine) -> dict[bytes, int]:
    """The key of a state record -> the shard's applied index at the last salvage (lost.py). Keys lost
    then must not return, because their deletion writes no entry once the loss is accepted."""
    found: dict[bytes, int] = {}
    for mark, raw in source.scan(*LOSSES):
        key = mark[len(LOSSES[0]) + 1 :]
        if key.startswith(b"!"):
            found[key] = max(found.get(key, 0), decode_state(raw).applied_index)
    return found


def _last_effects(
    files: EntryFiles, shard: int, scan: ShardScan, state: ShardState, after: int
) -> Iterator[Effects]:
    """The effects behind the index `after` that led to this state, newest first, until one is missing."""
    with contextlib.suppress(Corruption):
        for index in range(state.applied_index, after, -1):
            entry = _entry(files, shard, scan, index)
            is_replaced = index == state.applied_index and entry.term != state.applied_term
            if is_replaced or entry.kind == TAKE:
                return
            if entry.kind == EFFECTS:
                yield decode_effects(entry.data)


def _entry(files: EntryFiles, shard: int, scan: ShardScan, index: int) -> Entry:
    """Raises Corruption if no segment has the entry."""
    if scan.base + scan.unloaded < index <= scan.last_index:
        return scan.entries[index - scan.base - 1]
    is_compacted = index <= scan.base and scan.past
    first, locations = scan.past[-1] if is_compacted else (scan.base + 1, scan.locations)
    reader = ShardReader(shard, files, lambda _: (first - 1, locations))
    return reader.entries(index, index + 1, 0)[0]


def _newest(changes: Iterator[Effects], wanted: list[Gap]) -> Iterator[tuple[bytes, bytes]]:
    """The pairs that these changes, newest first, leave in the `wanted` ranges, which are in order."""
    seen: set[bytes] = set()
    dropped: set[bytes] = set()
    while wanted and (effects := next(changes, None)) is not None:
        for key, value in reversed(effects.items.items()):
            if value is None and dropped_range(key):
                dropped.add(key)
            elif is_in(key, wanted) and key not in seen:
                seen.add(key)
                if value is not None and key[:GENERATION_BYTES] not in dropped:
                    yield key, value
        for low, high in effects.ranges:
            wanted = [part for gap in wanted for part in without(gap, low, high)]
