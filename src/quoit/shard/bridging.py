"""Keeps the writes behind a gap in the log of a shard that has no other replica.

Entries contain physical effects, so a later entry is right about every record that it writes or deletes. But
it has only the pages that it changed, and only the differences of the counts. So the entries between two
gaps, a *run*, are replaced by new ones that lead from the data before the gap to sound data:

    keys          get the newest record of the run.
    collections   get the run's pages if the result is valid (data/collections/soundness.py). Otherwise they
                  are *set back* to what they were before the gap. The function libraries count as one.
    generations   have one owner. A key whose pages another key has taken was renamed in the gap, and is
                  deleted. So are pages without an owner.
    transactions  whose intent no readable entry ends are committed if their decision is known, and aborted
                  otherwise. That happens before the next gap, because they locked their keys until then.
    receipts      are kept.
    counts        are computed from the records. The expiry index follows when the new entries are applied.

The new entries have no moments (new_history.py). Nothing here writes to the engine.
"""

from collections.abc import Callable, Iterator
from typing import Any

import msgspec

from quoit.base import limits
from quoit.base.ids import ShardId
from quoit.data.collections.soundness import unused_pages
from quoit.data.effects import (
    HEAD_BYTES_MAX,
    ITEM_HEAD_BYTES_MAX,
    Effects,
    decode_effects,
    encode_effects,
)
from quoit.data.keys import MAIN, PAGE, generation_prefix, split_physical
from quoit.data.record import (
    CHUNK_BYTES,
    EXPIRES,
    STRING,
    TYPE,
    decode_record,
    generation_of,
    version_of,
)
from quoit.data.scripts.library import Contract, FunctionEntry, Library, libraries_range
from quoit.data.tally import EXPIRING, EXPIRY_S, expiry_s
from quoit.data.view import View
from quoit.quorum.agreement import EFFECTS, Entry
from quoit.shard import intents
from quoit.shard.state import ShardState
from quoit.storage.api import Engine, dropped_range
from quoit.storage.salvage import Remains

__all__ = ["Bridged", "bridge"]

_Items = dict[bytes, bytes | None]
_GENERATION_BYTES = len(generation_prefix(bytes(8), 0))
_SLOT_END = 4
"""Length of the prefix, the database and the slot in an engine key."""


class Bridged(msgspec.Struct):
    """The collections with pages that were changed after a gap, as (database, key)."""

    set_back: list[intents.Key] = []
    """They are as they were before the gap. One that was created in the gap does not exist."""
    merged: list[intents.Key] = []
    """They are valid and have their later changes. If they were also changed in the gap, some of their
    elements may be as they were before it."""
    libraries_set_back: bool = False


def bridge(
    engine: Engine,
    states: dict[ShardId, ShardState],
    remains: dict[ShardId, Remains],
    report: Bridged,
) -> dict[ShardId, list[bytes]]:
    """For each shard with entries behind a gap, the encoded effects that replace them. `states` say how far
    the engine is, and which slots the shards have. Adds to `report`."""
    decided = {
        intents.split_key(key)
        for shard, one in remains.items()
        for key in _transaction_keys(engine, shard, one)
        if not intents.is_intent(key)
    }
    found = {}
    for shard, one in remains.items():
        if one.later:
            mender = _Mender(engine, shard, states[shard], decided)
            found[shard] = mender.mend(one)
            report.set_back += map(split_physical, mender.set_back)
            report.merged += map(split_physical, mender.merged)
            report.libraries_set_back |= mender.libraries_set_back
    return found


def _effects(entries: list[Entry]) -> Iterator[Effects]:
    return (decode_effects(entry.data) for entry in entries if entry.kind == EFFECTS)


def _transaction_keys(engine: Engine, shard: ShardId, remains: Remains) -> Iterator[bytes]:
    """The engine keys of all intents and decisions of which anything is known."""
    for key, _ in engine.scan(*intents.transactions_range(shard)):
        yield key
    for effects in _effects(remains.entries + remains.later):
        yield from effects.transactions


def _runs(entries: list[Entry]) -> list[list[Entry]]:
    runs: list[list[Entry]] = []
    for entry in entries:
        if not runs or entry.index != runs[-1][-1].index + 1:
            runs.append([])
        runs[-1].append(entry)
    return runs


def _prefix(physical: bytes, raw: bytes | None) -> bytes:
    """The prefix of a record's pages, or b"" if it has none."""
    generation = generation_of(raw) if raw is not None else 0
    return generation_prefix(physical, generation) if generation else b""


def _end(prefix: bytes) -> bytes:
    return (int.from_bytes(prefix, "big") + 1).to_bytes(len(prefix), "big")


def _length(raw: bytes) -> int:
    """The length of a string with pages."""
    return int.from_bytes(decode_record(raw).payload[8:], "big")


def _seq_before_intents(effects: Effects) -> int:
    """The write counter of an entry that writes no records, less the generations that its intents have just
    taken. An older generation is never next to these, because its record's version lies in between."""
    generations = {
        generation_of(raw)
        for key, record in effects.transactions.items()
        if record is not None and intents.is_intent(key)
        for physical, raw in intents.decode_intent(record).items.items()
        if raw and physical[:1] == MAIN
    }
    seq = effects.seq
    while seq and seq in generations:
        seq -= 1
    return seq


class _Layer:
    """Changes of users' data over older data.

    records  engine key -> record, or None if it was deleted
    written  prefix of a generation -> its changed pages
    dropped  the prefixes of the generations that were deleted
    ranges   the ranges that were deleted. They contain whole generations
    """

    def __init__(
        self, get: Callable[[bytes], bytes | None], pages: Callable[[bytes], dict[bytes, bytes]]
    ) -> None:
        self._get, self._pages = get, pages
        self.records: _Items = {}
        self.written: dict[bytes, _Items] = {}
        self.dropped: dict[bytes, None] = {}
        self.ranges: dict[tuple[bytes, bytes], None] = {}

    def hides(self, key: bytes) -> bool:
        """Whether an older record or generation no longer counts."""
        if key in self.records or key in self.dropped:
            return True
        return any(low <= key < high for low, high in self.ranges)

    def get(self, physical: bytes) -> bytes | None:
        return self.records.get(physical) if self.hides(physical) else self._get(physical)

    def pages(self, prefix: bytes) -> dict[bytes, bytes]:
        older = {} if self.hides(prefix) else self._pages(prefix)
        pages = {**older, **self.written.get(prefix, {})}
        return {address: page for address, page in pages.items() if page is not None}

    def write(self, ranges: list[tuple[bytes, bytes]], items: _Items) -> None:
        for low, high in ranges:
            self.ranges[low, high] = None
            self.records = {k: v for k, v in self.records.items() if not low <= k < high}
            self.written = {k: v for k, v in self.written.items() if not low <= k < high}
        for key, raw in items.items():
            if key[:1] == MAIN:
                self.records[key] = raw
            elif raw is None and dropped_range(key):
                self.dropped[key] = None
                self.written.pop(key, None)
            else:
                self.written.setdefault(key[:_GENERATION_BYTES], {})[key] = raw


class _Run(_Layer):
    """What the entries between two gaps have changed.

    first    prefix of a generation -> its first record in the run
    gap_seq  no generation that began before the run is greater than this
    others   intents, decisions and receipts, in the order of their last changes
    """

    def __init__(self, below: _Layer) -> None:
        super().__init__(below.get, below.pages)
        self.first: dict[bytes, bytes] = {}
        self.gap_seq: int | None = None
        self.others: _Items = {}

    def take(self, effects: Effects) -> None:
        self.write(effects.ranges, effects.items)
        records = {key: raw for key, raw in effects.items.items() if raw and key[:1] == MAIN}
        if self.gap_seq is None:
            # A collection gets its generation before its record gets a version.
            versions = [version_of(raw) for raw in records.values()]
            self.gap_seq = min(versions) - 2 if versions else _seq_before_intents(effects)
        for physical, raw in records.items():
            self.first.setdefault(_prefix(physical, raw), raw)
        for key, record in (effects.transactions | effects.receipts).items():
            self.others.pop(key, None)
            self.others[key] = record


class _Mender:
    """Replaces the later entries of one shard.

    data     the data after the entries before the first gap and `mended`
    state    its counts belong to `data`; its time and write counter are the newest that were read
    open     engine key -> intent, for the transactions that are prepared at this point
    mended   the encoded effects so far
    set_back, merged  engine keys; see Bridged
    """

    def __init__(
        self, engine: Engine, shard: ShardId, state: ShardState, decided: set[intents.Id]
    ) -> None:
        self.engine = engine
        self.shard = shard
        self.decided = decided
        self.state = msgspec.structs.replace(state, counts=dict(state.counts))
        self.data = _Layer(engine.get, lambda prefix: dict(engine.scan(prefix, _end(prefix))))
        stored = engine.scan(*intents.transactions_range(shard))
        self.open = {key: record for key, record in stored if intents.is_intent(key)}
        self.mended: list[bytes] = []
        self.set_back: dict[bytes, None] = {}
        self.merged: dict[bytes, None] = {}
        self.libraries_set_back = False

    def mend(self, remains: Remains) -> list[bytes]:
        for effects in _effects(remains.entries):
            self._note(effects)
            self.data.write(effects.ranges, effects.items)
            effects.count_into(self.state.counts)
        ended = {
            key
            for effects in _effects(remains.later)
            for key, record in effects.transactions.items()
            if record is None
        }
        # The empty run ends the transactions that are open at the first gap.
        for entries in [[], *_runs(remains.later)]:
            run = _Run(self.data)
            for effects in _effects(entries):
                self._take(run, effects)
            for key in [key for key in self.open if key not in ended]:
                self._take(run, self._end_transaction(run, key))
            items = self._reconciled(run) | run.others
            if items or run.records:
                self._emit(items)
        return self.mended

    def _note(self, effects: Effects) -> None:
        state = self.state
        state.stamp_ms = max(state.stamp_ms, effects.stamp_ms)
        state.seq = max(state.seq, effects.seq)
        for key, record in effects.transactions.items():
            if record is None:
                self.open.pop(key, None)
            elif intents.is_intent(key):
                self.open[key] = record

    def _take(self, run: _Run, effects: Effects) -> None:
        self._note(effects)
        run.take(effects)
        if effects.ranges:
            # A flush holds whatever was lost, so nothing is set back to the time before it.
            flushed = {low[1] for low, _ in effects.ranges}
            counts = self.state.counts.items()
            changes = {kind: -count for kind, count in counts if kind % EXPIRING in flushed}
            self._add(Effects(0, 0, changes, effects.ranges, {}, False))

    def _end_transaction(self, run: _Run, key: bytes) -> Effects:
        state, transaction = self.state, intents.split_key(key)
        view = View(
            run.get, lambda low, _: sorted(run.pages(low).items()), state.slot_low, state.slot_high
        )
        view.is_counted = False
        view.begin_batch(state.stamp_ms, state.seq, {})
        step: Any = intents.COMMIT if transaction in self.decided else intents.ABORT
        change = intents.Change(self.shard, transaction, intents.decode_intent(self.open[key]))
        step.handler(view, change, None)
        return view.finish() or Effects(0, 0, {}, [], {}, False, {key: None})

    def _reconciled(self, run: _Run) -> _Items:
        """The records and pages that lead from `data` to the sound part of the run."""
        used = {_prefix(*pair): None for pair in run.records.items()} | run.dropped
        replaced = {_prefix(key, self.data.get(key)): None for key in run.records}
        doubtful = {**used, **replaced, **dict.fromkeys(run.written)}
        libraries = libraries_range(self.state.slot_low)[0]
        for other in (b"", libraries):
            doubtful.pop(other, None)
        owners = self._owners(doubtful)
        items: _Items = {key: None for key, _ in owners.values() if key not in run.records}
        for physical, raw in run.records.items():
            prefix = _prefix(physical, raw)
            before = owners[prefix][1] if prefix in owners else None
            self.merged.pop(physical, None)
            self.set_back.pop(physical, None)
            if raw is not None and prefix:
                pages = self._fitting(run, physical, raw, before)
                if pages is not None:
                    items |= pages
                    if generation_of(raw) <= (run.gap_seq or 0):
                        self.merged[physical] = None
                else:
                    self.set_back[physical] = None
                    raw = before or self.data.get(physical)
                    prefix = _prefix(physical, raw)
                    if before is None and prefix and prefix in used:
                        raw, prefix = None, b""
                doubtful.pop(prefix, None)
                if raw is None and self.data.get(physical) is None:
                    continue  # A bad block may have taken the key, and a deletion would hide that.
            items[physical] = raw
        if libraries in run.written:
            if _libraries_fit(libraries, run.pages(libraries)):
                items |= run.written[libraries]
            else:
                self.libraries_set_back = True
        return items | {prefix: None for prefix in doubtful if prefix in owners}

    def _owners(self, prefixes: dict[bytes, None]) -> dict[bytes, tuple[bytes, bytes]]:
        """Prefix -> (engine key, record) of the key in `data` that has these pages."""
        slots = dict.fromkeys(MAIN + prefix[len(PAGE) : _SLOT_END] for prefix in prefixes)
        stored = (pair for slot in slots for pair in self.engine.scan(slot, _end(slot)))
        found = [
            pair for pair in stored if _prefix(*pair) in prefixes and not self.data.hides(pair[0])
        ]
        found += [(key, raw) for key, raw in self.data.records.items() if raw is not None]
        return {_prefix(*pair): pair for pair in found if _prefix(*pair) in prefixes}

    def _fitting(
        self, run: _Run, physical: bytes, raw: bytes, before: bytes | None
    ) -> _Items | None:
        """The changes of a collection's pages, or None if the result would not be sound. `before` is its
        record before the gap."""
        prefix = _prefix(physical, raw)
        written = run.written.get(prefix, {})
        if raw[0] & TYPE == STRING and generation_of(raw) <= (run.gap_seq or 0):
            # A missing chunk reads as zeros. So the run must have all chunks that the gap may have added.
            old, new = _length(before) if before else 0, _length(run.first[prefix])
            added = range(old // CHUNK_BYTES, -(-new // CHUNK_BYTES)) if new > old else ()
            if any(prefix + number.to_bytes(5, "big") not in written for number in added):
                return None
        unused = unused_pages(physical, raw, run.pages(prefix))
        return None if unused is None else written | dict.fromkeys(unused)

    def _emit(self, items: _Items) -> None:
        """Add effects that write `items`, as few as possible. Even without items, one has the time and the
        write counter."""
        effects, size = Effects(0, 0, {}, [], {}, True), HEAD_BYTES_MAX
        for key, raw in items.items():
            more = ITEM_HEAD_BYTES_MAX + len(key) + len(raw or b"")
            if size + more > limits.ENTRY_BYTES_MAX:
                self._add(effects)
                effects, size = Effects(0, 0, {}, [], {}, True), HEAD_BYTES_MAX
            size += more
            if key[:1] == MAIN:
                _count(effects.counts, key[1], self.data.get(key), -1)
                _count(effects.counts, key[1], raw, 1)
            part = {b"t": effects.transactions, b"r": effects.receipts}.get(key[:1], effects.items)
            part[key] = raw
        self._add(effects)

    def _add(self, effects: Effects) -> None:
        effects.stamp_ms, effects.seq = self.state.stamp_ms, self.state.seq
        effects.count_into(self.state.counts)
        self.data.write(effects.ranges, effects.items)
        self.mended.append(encode_effects(effects))


def _count(counts: dict[int, int], db: int, raw: bytes | None, sign: int) -> None:
    if raw is None:
        return
    expiring = {EXPIRING + db: 1, EXPIRY_S + db: expiry_s(raw)} if raw[0] & EXPIRES else {}
    for kind, amount in {db: 1, **expiring}.items():
        counts[kind] = counts.get(kind, 0) + sign * amount


def _libraries_fit(prefix: bytes, pages: dict[bytes, bytes]) -> bool:
    """Whether the functions are exactly those of the libraries (data/scripts/library.py), and each contract
    has its library."""
    stored, listed = [], []
    needed, present = set(), set()
    for address, page in pages.items():
        kind, name = address[len(prefix) : len(prefix) + 1], address[len(prefix) + 1 :]
        if kind == b"l":
            library = msgspec.msgpack.decode(page, type=Library)
            listed += [(one[0].lower(), name, library.digest) for one in library.functions]
            present.add((name, library.digest))
        elif kind == b"c":
            contracts = msgspec.msgpack.decode(page, type=list[Contract])
            needed = {(one.library, one.digest) for one in contracts}
        else:
            function = msgspec.msgpack.decode(page, type=FunctionEntry)
            stored.append((name, function.library, function.digest))
    return sorted(stored) == sorted(listed) and needed <= present
