"""Copies everything that can still be read from a damaged engine into a new one.

This is for a node whose data nobody else has. RocksDB itself cannot go on with a bad block: sooner or later,
compaction needs the block, and then no write succeeds any more.

1. The spare copies (spares.py) repair the files on which other data depend.
2. A scan copies all records. Where it meets a bad block, it goes on behind it. What lies between is a *gap*
   (gaps.py).
3. Other tables may have keys in the gap as well. For each of them, a read shows whether its newest value was
   in the bad block: the filter of a table knows which keys the table has.
4. The log may still have the newest values of the others (logged_records.py).
5. The state records of the replicas are made to fit what is left (own_records.py).

The damaged files stay where they are, because they know which reads need a bad block (lost.py).
"""

import contextlib
import shutil
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from quoit.base.errors import DiskFault, EngineDamaged
from quoit.base.limits import SLOTS
from quoit.base.seams import Disk
from quoit.data.effects import index_keys
from quoit.data.keys import MAIN, PREFIXES, shard_ranges
from quoit.placement.shard_map import ShardRange
from quoit.runtime.damaged_engine import (
    UNFINISHED,
    MendedEngine,
    link_tables,
    open_damaged,
    opened_without,
)
from quoit.runtime.disk import RealDisk, fault, patiently
from quoit.runtime.gaps import Gap, common, is_in, overlap, readable_pairs
from quoit.runtime.logged_records import logged_records
from quoit.runtime.old_states import advance_states
from quoit.runtime.own_records import (
    drop_copies,
    keep_incomplete,
    keep_new_history,
    report_outcomes,
    restore_own,
)
from quoit.runtime.spares import OWN_RANGES
from quoit.runtime.table_end import keys_behind_damage
from quoit.storage.api import Engine, Recovery
from quoit.storage.engine import RocksEngine

__all__ = ["INDEX_RANGE", "USER_RANGES", "is_complete", "salvage"]

_RECORDS_AT_ONCE = 10_000
_BYTES_AT_ONCE = 16 * 1024 * 1024
INDEX_RANGE = (b"x", b"y")
USER_RANGES: list[Gap] = [(prefix, bytes([prefix[0] + 1])) for prefix in PREFIXES]


def salvage(
    data: Path,
    fresh: Path,
    node: int,
    marks: bytes,
    *,
    knows_ends: bool = True,
    recovery: Recovery | None = None,
    log: Disk | None = None,
    first: Sequence[ShardRange] = (),
    newest: dict[bytes, bytes] | None = None,
) -> tuple[list[Gap], bool]:
    """Copy the engine in `data` into a new one in `fresh`. `marks` is the prefix of the loss (see lost.py).
    `knows_ends` is False if the expiry index may have outdated entries. Then lost keys do not expire.
    `recovery` is what the `log` has, which shows how members and slots have changed since the last flush.
    `first` are the shards with which the cluster began. `newest` are the node's latest own records, if `data`
    is an engine from which tables were left out (newest_tables.py).

    Returns the gaps in data of which `node` has the only copy, and whether it has to get other data from its
    peers. Raises EngineDamaged if nothing can be read, and DiskFault."""
    source = open_damaged(data)
    RealDisk(str(fresh))  # RocksDB would create a directory that all users can read.
    target = RocksEngine(str(fresh))
    try:
        gaps: list[Gap] = []
        rebuilt = False
        target.write([([], {UNFINISHED: b""})])
        for pairs in _batches(readable_pairs(source, gaps)):
            if not knows_ends:
                pairs.update({key: b"" for key in pairs if key.startswith(INDEX_RANGE[0])})
            target.write([([], pairs)])
        if gaps:
            _fill_gaps(data, source, target, gaps)
            if log is not None:
                for pairs in _batches(logged_records(source, gaps, node, log)):
                    target.write([([], pairs)])
            restore_own(data, target, gaps)
            if log is not None and recovery is not None and overlap(gaps, OWN_RANGES[:1]):
                advance_states(target, node, log, recovery, first)
            if overlap(gaps, [INDEX_RANGE]):
                _index_again(target)
            rebuilt = drop_copies(target, gaps, node, recovery)
            report_outcomes(target, gaps)
            # No key can be in what a dropped copy leaves of a gap before the first slot or behind the last.
            used = [*shard_ranges(0, SLOTS - 1), *OWN_RANGES]
            gaps = [gap for gap in common(gaps, USER_RANGES) if overlap([gap], used)]
        if newest:
            keep_new_history(target, newest)
            keep_incomplete(target, newest, node, recovery)
        states = {marks + key: state for key, state in target.scan(*OWN_RANGES[0])}
        # With a key behind all others, the last table overlaps all earlier ones. So none of these still
        # counts as new after RocksDB has merged the last one.
        ends = dict.fromkeys((UNFINISHED, INDEX_RANGE[1]))
        target.write([([(marks, marks + b"\xff")], {**states, **ends})])
        target.flush()
    finally:
        source.close()
        target.close()
    return gaps, rebuilt


def is_complete(fresh: Path, marks: bytes) -> bool:
    """Whether the salvage with these `marks` has filled the engine in `fresh` to the end. False if that
    cannot be read."""
    try:
        with contextlib.closing(MendedEngine(fresh)) as copy:
            return copy.get(UNFINISHED) is None and any(copy.scan(marks, marks + b"\xff"))
    except (EngineDamaged, DiskFault):
        return False


def _batches(pairs: Iterator[tuple[bytes, bytes]]) -> Iterator[dict[bytes, bytes | None]]:
    batch: dict[bytes, bytes | None] = {}
    size = 0
    for key, value in pairs:
        batch[key] = value
        size += len(value)
        if len(batch) == _RECORDS_AT_ONCE or size >= _BYTES_AT_ONCE:
            yield batch
            batch, size = {}, 0
    if batch:
        yield batch


def _fill_gaps(data: Path, source: RocksEngine, target: Engine, gaps: list[Gap]) -> None:
    """Copy the keys in the gaps whose newest value is in an undamaged block. Even a single table can have
    some, because the bad block may be the first one of a table behind the gap.

    Each table is read by itself. RocksDB's own repair would guess their order and their bounds, and an old
    range deletion could then hide newer keys."""
    tables = [
        name
        for name, first, last in source.tables()
        if any(first < high and low <= last for low, high in gaps)
    ]
    beside, levels = data / "beside", source.levels()
    second = MendedEngine(data)
    try:
        for name in tables:
            readable = _keys_of(data, beside, name, levels)
            in_gaps = (key for key in readable if is_in(key, gaps))
            for pairs in _batches(_each((source, second), in_gaps)):
                target.write([([], pairs)])
    finally:
        shutil.rmtree(beside, ignore_errors=True)
        second.close()


def _keys_of(data: Path, place: Path, name: str, levels: dict[str, int]) -> Iterator[bytes]:
    """The keys that can be read in one table. It is opened by itself in the directory `place`."""
    shutil.rmtree(place, ignore_errors=True)
    others = [one for one in levels if one != name]
    try:
        place.mkdir()
        link_tables(data, [name], place)
        with (
            contextlib.suppress(EngineDamaged),
            opened_without(data, place, others, levels) as table,
        ):
            yield from (key for key, _ in readable_pairs(table, []))
        with contextlib.suppress(FileNotFoundError):
            yield from keys_behind_damage(patiently((place / name).read_bytes))
    except OSError as error:
        raise fault(f"filling {place}", error) from error


def _each(sources: tuple[Engine, ...], keys: Iterable[bytes]) -> Iterator[tuple[bytes, bytes]]:
    """The pairs that one of these engines can read. All have opened the same files.

    If RocksDB fails to read the filter of a table, it silently does without it. Keys of older tables then
    seem to be in the bad block. lost.py would later find that they are not, and take them for deleted."""
    for key in keys:
        for source in sources:
            try:
                value = source.get(key)
            except EngineDamaged:
                continue
            if value is not None:
                yield key, value
            break


def _index_again(target: Engine) -> None:
    """Derive the expiry index from the records."""
    for pairs in _batches(target.scan(MAIN, bytes([MAIN[0] + 1]))):
        target.write([([], index_keys(pairs))])
