"""Copies everything that can still be read from a damaged engine into a new one.

This is for a node whose data nobody else has. RocksDB itself cannot go on with a bad block: sooner or later,
compaction needs the block, and then no write succeeds any more.

1. The spare copies (spares.py) repair the files on which other data depend.
2. A scan copies all records. Where it meets a bad block, it goes on behind it. What lies between is a *gap*.
3. Other tables may have keys in the gap as well. For each of them, a read shows whether its newest value was
   in the bad block: the filter of a table knows which keys the table has.

If the damage is only in the newest tables, and the log still has all that is in them, these tables are left
out instead, and nothing is lost. After a power cut, disks that ignore syncs have such damage. If the log is
older than the newest table, that is done only if the table is of no use any more.

The damaged files stay where they are, because they know which reads need a bad block (lost.py).
"""

import contextlib
import shutil
from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import chain, islice
from pathlib import Path
from typing import TypeVar

import structlog

from quoit.base.errors import DiskFault, EngineDamaged
from quoit.base.limits import SLOTS
from quoit.base.seams import Disk
from quoit.base.slots import META_SHARD
from quoit.data.effects import index_keys
from quoit.data.keys import MAIN, PREFIXES, shard_ranges
from quoit.runtime.disk import RealDisk, fault, is_io_error, patiently
from quoit.runtime.manifest import check_manifest, cut_torn_tail, without_tables
from quoit.runtime.old_states import advance_states, are_held, held_slots, latest_voters
from quoit.runtime.spares import OWN_RANGES, forget_options, mend, read_own
from quoit.runtime.table_end import find_sessions, renew_ends
from quoit.shard.intents import transactions_range
from quoit.shard.receipts import receipts_range
from quoit.shard.state import ShardState, decode_state, encode_state, state_key
from quoit.storage.api import LOSSES, Engine, Recovery
from quoit.storage.engine import RocksEngine
from quoit.storage.recovery import look_at

__all__ = [
    "INDEX_RANGE",
    "USER_RANGES",
    "Gap",
    "is_behind",
    "is_complete",
    "leave_out_newest",
    "log_has_all",
    "newest_own",
    "read_log",
    "salvage",
    "voters_of",
    "without",
]

Gap = tuple[bytes, bytes]
"""(low, high): no key with low <= key < high could be copied by a scan."""

_T = TypeVar("_T")
_END = b"\xff"
"""Greater than all engine keys, whose first bytes are letters or punctuation."""
_EDGE_BYTES = 64
"""How many bytes of a key the search for the end of a bad block distinguishes at first."""
_EDGE_BYTES_MAX = 1024
"""It looks at more of them if it has to, but not at more than these."""
_CLOSE = 1 << 8 * (_EDGE_BYTES - 18)
"""No block fits between positions that are so close, because keys differ within 17 bytes (data/keys.py)."""
_RECORDS_AT_ONCE = 10_000
_BYTES_AT_ONCE = 16 * 1024 * 1024
INDEX_RANGE = (b"x", b"y")
_UNFINISHED = LOSSES[0]
"""An engine has this key while a salvage fills it. Its applied indexes say nothing about its data then."""
USER_RANGES: list[Gap] = [(prefix, bytes([prefix[0] + 1])) for prefix in PREFIXES]

logger = structlog.get_logger("quoit")


class _MendedEngine(RocksEngine):
    """Reads files in which `mend` has replaced all that the disk could not read.

    A new error of the disk may pass. It must not make a gap, because lost.py would then find no damage, and
    the keys would be missing in silence. So reads are repeated, and then raise DiskFault. If the error stays,
    `mend` handles it at the next start."""

    def __init__(self, path: Path) -> None:
        _insist(partial(super().__init__, str(path), read_only=True))

    def get(self, key: bytes) -> bytes | None:
        """See Engine."""
        return _insist(partial(super().get, key))

    def scan(
        self, low: bytes, high: bytes, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """See Engine."""
        scan = partial(super().scan, reverse=reverse)

        def begin() -> Iterator[tuple[bytes, bytes]]:
            pairs = scan(low, high)
            return chain(list(islice(pairs, 1)), pairs)

        while True:
            try:
                for key, value in _insist(begin):
                    yield key, value
                    low, high = (low, key) if reverse else (key + b"\0", high)
                return
            except EngineDamaged as error:
                if not is_io_error(error):
                    raise


def _insist(read: Callable[[], _T]) -> _T:
    """Like `patiently`, but an error of the disk that stays raises DiskFault."""
    try:
        return patiently(read)
    except EngineDamaged as error:
        if not is_io_error(error):
            raise
        raise DiskFault(
            f"{error}; the node stops, so that its salvage leaves nothing out: check the disk, then "
            "start it again"
        ) from error


def open_damaged(data: Path) -> RocksEngine:
    """Open a damaged engine to read what is left. Raises EngineDamaged if not even that is possible."""
    try:
        forget_options(data)
        sessions = find_sessions(data)
        mended = mend(data)
        cut_torn_tail(data)
        check_manifest(data)
        mended += renew_ends(data, sessions)
    except OSError as error:
        raise EngineDamaged(f"the data in {data} cannot be repaired: {error}") from error
    if mended:
        logger.warning("engine_files_repaired", files=mended)
    return _MendedEngine(data)


def salvage(
    data: Path,
    fresh: Path,
    node: int,
    marks: bytes,
    *,
    knows_ends: bool = True,
    recovery: Recovery | None = None,
    log: Disk | None = None,
    shards: int = 0,
) -> tuple[list[Gap], bool]:
    """Copy the engine in `data` into a new one in `fresh`. `marks` is the prefix of the loss (see lost.py).
    `knows_ends` is False if the expiry index may have outdated entries. Then lost keys do not expire.
    `recovery` is what the `log` has, which shows how members and slots have changed since the last flush.
    `shards` is the number of shards with which the cluster began.

    Returns the gaps in data of which `node` has the only copy, and whether it has to get other data from its
    peers. Raises EngineDamaged if nothing can be read, and DiskFault."""
    source = open_damaged(data)
    RealDisk(str(fresh))  # RocksDB would create a directory that all users can read.
    target = RocksEngine(str(fresh))
    try:
        gaps: list[Gap] = []
        rebuilt = False
        target.write([([], {_UNFINISHED: b""})])
        for pairs in _batches(_readable(source, gaps)):
            if not knows_ends:
                pairs.update({key: b"" for key in pairs if key.startswith(INDEX_RANGE[0])})
            target.write([([], pairs)])
        if gaps:
            _fill_gaps(data, source, target, gaps)
            _restore_own(data, target, gaps)
            if log is not None and recovery is not None and _overlap(gaps, OWN_RANGES[:1]):
                advance_states(target, node, log, recovery, shards)
            if _overlap(gaps, [INDEX_RANGE]):
                _index_again(target)
            rebuilt = _drop_copies(target, gaps, node, recovery)
            _report_outcomes(target, gaps)
            parts = [
                (max(low, start), min(high, end))
                for low, high in gaps
                for start, end in USER_RANGES
            ]
            # No key can be in what a dropped copy leaves of a gap before the first slot or behind the last.
            used = [*shard_ranges(0, SLOTS - 1), *OWN_RANGES]
            gaps = [gap for gap in parts if gap[0] < gap[1] and _overlap([gap], used)]
        states = {marks + key: state for key, state in target.scan(*OWN_RANGES[0])}
        # With a key behind all others, the last table overlaps all earlier ones. So none of these still
        # counts as new after RocksDB has merged the last one.
        ends = dict.fromkeys((_UNFINISHED, INDEX_RANGE[1]))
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
        with contextlib.closing(_MendedEngine(fresh)) as copy:
            return copy.get(_UNFINISHED) is None and any(copy.scan(marks, marks + b"\xff"))
    except (EngineDamaged, DiskFault):
        return False


def leave_out_newest(data: Path, recovery: Recovery) -> Path | None:
    """A directory in `data` with the same engine as it was before some of the last flushes. It has no damage,
    and the log goes on from there. None if there is no such state, or if the newest table still has changes
    that the log lacks. Raises EngineDamaged if nothing can be read, and DiskFault."""
    source = open_damaged(data)
    new = _dispensable(source)
    tables = {name: (first, last) for name, first, last in source.tables()}
    is_of_use = bool(new) and any(_can_get(source, key) for key in tables[new[0]])
    source.close()
    if is_of_use and is_behind(recovery, newest_own(data)):
        return None
    older = data / "older"
    shutil.rmtree(older, ignore_errors=True)
    try:
        older.mkdir()
        _link(data, list(tables), older)
        most = 0
        for count in range(1, len(new) + 1):
            with (
                contextlib.suppress(EngineDamaged),
                _opened_without(data, older, new[:count]) as one,
            ):
                if one.get(_UNFINISHED) is not None:
                    break
                if not _log_has_rest(recovery, dict(one.scan(*OWN_RANGES[0]))):
                    break
                most = count
        if most:
            with _opened_without(data, older, new[:most]) as one:
                for _ in one.scan(b"", _END):
                    pass
            return older
    except (EngineDamaged, OSError) as error:
        if isinstance(error, OSError) and is_io_error(error):
            raise fault(f"filling {older}", error) from error
        logger.warning("older_data_damaged", reason=str(error))
    shutil.rmtree(older, ignore_errors=True)
    return None


def _can_get(source: Engine, key: bytes) -> bool:
    try:
        source.get(key)
    except EngineDamaged:
        return False
    return True


def newest_own(data: Path) -> dict[bytes, bytes]:
    """The node's own records from the spare copy, with the state records of the damaged engine where these
    are newer. The copy is not renewed while the disk is nearly full."""
    own = read_own(data)
    with contextlib.suppress(EngineDamaged, DiskFault, OSError):
        forget_options(data)
        check_manifest(data)
        with contextlib.closing(RocksEngine(str(data), read_only=True)) as source:
            for key, raw in source.scan(*OWN_RANGES[0]):
                if decode_state(raw).applied_index > decode_state(own.get(key)).applied_index:
                    own[key] = raw
    return own


def is_behind(recovery: Recovery, own: dict[bytes, bytes]) -> bool:
    """Whether the log of a shard ends before an entry that these records of the node count as applied."""
    for key, state in _states(own.items()).items():
        log = recovery.shards.get(int.from_bytes(key[1:], "big"))
        if log is not None and log.compacted[0] + len(log.entries) < state.applied_index:
            return True
    return False


def _dispensable(source: RocksEngine) -> list[str]:
    """The new tables, newest first, without those whose data a merged state record may count as applied.

    RocksDB merges a table before older ones that it does not overlap. So the oldest new tables may have been
    passed over if they have no state records, and a table with such records was made after them. Only older
    releases allowed that (storage/engine.py)."""
    new = source.new_tables()
    with_states = [name for name, first, _ in source.tables() if first < OWN_RANGES[0][1]]
    merged = max((int(Path(name).stem) for name in with_states if name not in new), default=0)
    while new and new[-1] not in with_states and int(Path(new[-1]).stem) < merged:
        new.pop()
    return new


def _link(data: Path, tables: list[str], place: Path) -> None:
    """Let the directory `place` have these tables, too, except for those that are missing. They are copied
    if the file system has no hard links. Raises OSError."""
    for name in tables:
        with contextlib.suppress(FileNotFoundError):
            try:
                (place / name).hardlink_to(data / name)
            except OSError:
                shutil.copyfile(data / name, place / name)


@contextlib.contextmanager
def _opened_without(
    data: Path, older: Path, names: list[str], levels: dict[str, int] | None = None
) -> Iterator[Engine]:
    """The engine in `older`, which has the tables of `data` except for these. Raises EngineDamaged."""
    manifest, content = without_tables(data, names, levels)
    (older / manifest).write_bytes(content)
    (older / "CURRENT").write_text(f"{manifest}\n")
    engine = _MendedEngine(older)
    try:
        yield engine
    finally:
        engine.close()


def _log_has_rest(recovery: Recovery, own: dict[bytes, bytes]) -> bool:
    """Whether the log has all entries that an engine with these records of the node lacks."""
    states = {int.from_bytes(key[1:], "big"): decode_state(raw) for key, raw in own.items()}
    if recovery.damaged or recovery.amnesia or states.keys() != recovery.shards.keys():
        return False
    for shard, state in states.items():
        log = recovery.shards[shard]
        first, term = log.compacted
        has_rest = first <= state.applied_index <= first + len(log.entries)
        # The log of a removed replica ends without a term, unless the shard has returned since.
        is_gone = state.removed and not (term or log.entries)
        if log.damaged or state.incomplete or not (has_rest or is_gone):
            return False
    return bool(states)


def _overlap(gaps: Iterable[Gap], ranges: Iterable[Gap]) -> bool:
    ranges = list(ranges)
    return any(low < end and start < high for low, high in gaps for start, end in ranges)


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


def _readable(source: Engine, gaps: list[Gap]) -> Iterator[tuple[bytes, bytes]]:
    """All pairs that a scan can reach. Adds the gaps between them to `gaps`."""
    low = b""
    while True:
        try:
            for key, value in source.scan(low, _END):
                yield key, value
                low = key + b"\0"
            return
        except EngineDamaged as error:
            logger.warning("data_lost", reason=str(error))
        high = next_readable(source, low)
        # Some pairs with very long keys may be in front of this one.
        first = high
        try:
            for key, value in source.scan(low, high, reverse=True):
                yield key, value
                first = key
        except EngineDamaged:
            pass
        gaps.append((low, first))
        if high >= _END:
            return  # Not even an empty scan succeeds while the index of a table is damaged.
        low = high


def next_readable(source: Engine, low: bytes) -> bytes:
    """The first key behind the damage at `low` from which a scan can go on. Keys of more than _EDGE_BYTES_MAX
    bytes may be in front of it."""
    size = _EDGE_BYTES
    bad, good = _first_good(source, *_pass_bad_blocks(source, low), size)
    while size < _EDGE_BYTES_MAX:
        start = bad.to_bytes(size, "big")
        if not _can_seek(source, start + b"\xff" * size):
            break
        # Some keys that begin like this can be read, and others cannot.
        size *= 2
        bad = max(_padded(start, size), _padded(low, size))
        good = int.from_bytes(start.ljust(size, b"\xff"), "big")
        bad, good = _first_good(source, bad, good, size)
    key = good.to_bytes(size, "big")
    while key[-1] == 0 and key[:-1] > low and _can_seek(source, key[:-1]):
        key = key[:-1]
    return key


def _pass_bad_blocks(source: Engine, low: bytes) -> tuple[int, int]:
    """Two close positions between which the damage at `low` ends. Passes one bad block at a time, because
    a longer step could also pass the good blocks between two bad ones. Each error names its block."""
    last = (1 << 8 * _EDGE_BYTES) - 1
    bad, error = _padded(low, _EDGE_BYTES), _seek_error(source, low)
    close = _CLOSE
    while True:
        start, good = bad, last
        while good - bad > close:
            middle = (good + bad) // 2
            if error and _seek_error(source, middle.to_bytes(_EDGE_BYTES, "big")) == error:
                bad = middle
            else:
                good = middle
        error = _seek_error(source, good.to_bytes(_EDGE_BYTES, "big"))
        if good == last or not error:
            return bad, good
        # The search must also end if a disk returns other garbage each time.
        close = 2 * close if bad == start else _CLOSE
        bad = good


def _padded(key: bytes, size: int) -> int:
    return int.from_bytes(key[:size].ljust(size, b"\0"), "big")


def _first_good(source: Engine, bad: int, good: int, size: int) -> tuple[int, int]:
    """The two neighbours between `bad` and `good` from the second of which a scan can go on."""
    while good - bad > 1:
        middle = (good + bad) // 2
        if _can_seek(source, middle.to_bytes(size, "big")):
            good = middle
        else:
            bad = middle
    return bad, good


def _can_seek(source: Engine, key: bytes) -> bool:
    return not _seek_error(source, key)


def _seek_error(source: Engine, key: bytes) -> str:
    """Why a scan cannot begin at `key`, or ""."""
    try:
        next(source.scan(key, _END), None)
    except EngineDamaged as error:
        return str(error)
    return ""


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
    second = _MendedEngine(data)
    try:
        for name in tables:
            readable = _keys_of(data, beside, name, levels)
            in_gaps = (key for key in readable if _is_in(key, gaps))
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
        _link(data, [name], place)
        with (
            contextlib.suppress(EngineDamaged),
            _opened_without(data, place, others, levels) as table,
        ):
            yield from (key for key, _ in _readable(table, []))
    except OSError as error:
        raise fault(f"filling {place}", error) from error


def _is_in(key: bytes, gaps: list[Gap]) -> bool:
    """Whether `key` is in one of these gaps, which are in order."""
    at = bisect_right(gaps, key, key=lambda gap: gap[0])
    return at > 0 and key < gaps[at - 1][1]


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


def _restore_own(data: Path, target: Engine, gaps: list[Gap]) -> None:
    """If a gap took records of the node itself, take them from the spare copy. They are older than the
    data, so the node applies a part of its log again, which leads to the same result."""
    if not _overlap(gaps, OWN_RANGES):
        return
    own: dict[bytes, bytes | None] = dict(read_own(data))
    if all(target.get(key) is not None for key in own):
        return
    states = _states(target.scan(*OWN_RANGES[0]))
    has_all = not _overlap(gaps, OWN_RANGES[:1])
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


def read_log(disk: Disk) -> Recovery:
    """What the log has. Changes nothing in it, because only the engine shows whether damage to the log
    matters (storage/salvage.py)."""
    found = look_at(disk)
    shards = {shard: scan.result(shard) for shard, scan in found.scans.items()}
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


def _voters(key: bytes, state: ShardState, recovery: Recovery | None) -> tuple[int, ...] | None:
    """The same for the shard whose state record has this key. None if they are unknown."""
    log = recovery.shards.get(int.from_bytes(key[1:], "big")) if recovery is not None else None
    return latest_voters(state, log)


def _drop_copies(target: Engine, gaps: list[Gap], node: int, recovery: Recovery | None) -> bool:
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
            halves or is_merged or _overlap(gaps, ranges)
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


def _report_outcomes(target: Engine, gaps: list[Gap]) -> None:
    """Name the shards that may have lost receipts, intents or decisions. No read will notice that."""
    shards = [int.from_bytes(key[1:], "big") for key in _states(target.scan(*OWN_RANGES[0]))]
    hit = [one for one in shards if _overlap(gaps, [transactions_range(one), receipts_range(one)])]
    if hit:
        logger.error(
            "outcomes_lost", shards=hit,
            meaning="a write that was under way may run twice, or in only some of its shards",
        )  # fmt: skip


def without(gap: Gap, low: bytes, high: bytes) -> list[Gap]:
    """The parts of a gap outside of a range."""
    parts = [(gap[0], min(gap[1], low)), (max(gap[0], high), gap[1])]
    return [(start, end) for start, end in parts if start < end]


def _index_again(target: Engine) -> None:
    """Derive the expiry index from the records."""
    for pairs in _batches(target.scan(MAIN, bytes([MAIN[0] + 1]))):
        target.write([([], index_keys(pairs))])
