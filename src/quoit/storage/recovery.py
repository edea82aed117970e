"""Reads the log after a start. There are three possible results:

    clean      All records are valid.
    torn tail  The end of the log is invalid, no valid record follows, and the mark does not cover it. So it
               was never synced and never acknowledged, and recovery cuts it off.
    damage     Something invalid precedes a valid record or is covered by the mark, so it had been synced.
               So had a record of which the disk has spoiled a sector while it wrote the next one.
               Recovery keeps the records before it and reports every shard as damaged. A damaged replica does
               not vote, lead or acknowledge until a leader has brought it past everything that it may have
               promised.

Even a valid last record may not be on the disk: after a failed sync, the page cache can return bytes that
were never written (fsyncgate). Unless something proves that the record was synced, it is `unproven`, and
`Log.open` writes it again at another place.

After damage, a shard's replica must reach the greatest index and term that it may have acknowledged. They
come from valid records behind the damage and from the mark. Where the mark may be older than the damage, the
number of entries that the lost bytes can have held is added. A snapshot among them skips any number of
indexes, but it reaches the engine before the log. So they count from the engine's index if that is greater.
An engine beyond even that number may also mean that the log was cut off, and then nothing limits the loss.
The goal stays below such an engine, which tells this start and later ones not to trust it.

Every start begins a new segment, whose first record says where the kept records end. Bytes behind that place
never count again. A process appends nothing to the segments of an earlier one, and no segment number is used
twice.
"""

from collections.abc import Mapping

import msgspec

from quoit.base.ids import Index, ShardId, Term
from quoit.base.seams import Disk
from quoit.quorum.agreement import Entry, HardState
from quoit.storage import log_format as form
from quoit.storage.mark import Mark, MarkFile
from quoit.storage.segment_reader import Record, SegmentReader
from quoit.storage.shard_scan import ShardScan

__all__ = [
    "VOID",
    "Found",
    "emptied_segment",
    "look_at",
    "newer",
    "origin_of",
    "recover",
    "segment_limits",
    "segment_numbers",
]

VOID = -1
"""In `segment_limits`: nothing in the segment counts."""


class Found(msgspec.Struct):
    """The result of `recover`."""

    scans: dict[ShardId, ShardScan]
    """Without the unproven items. `finish` must still be called."""
    sequence: int
    """No sequence number that was ever used is greater."""
    end_segment: int
    end_offset: int
    """The end of the records that are kept, which excludes the unproven one."""
    unproven: list[form.Item]
    """The items of the last record if nothing proves that it was synced."""
    highest: dict[int, dict[ShardId, Index]]
    """Segment on disk -> shard -> greatest index of an entry in the segment."""
    damaged: bool
    amnesia: bool
    torn_bytes: int
    notes: list[str]
    slack: int = 0
    """How many entries the lost bytes can have held, if the mark does not say what was lost."""
    last: tuple[int, int] = (0, 0)
    """(segment, offset): the end of all valid records, also of the unproven one."""
    mended: str = ""
    """What was damaged, if this node has mended its log without the help of others (salvage.py)."""


def recover(disk: Disk, mark: Mark, applied: Mapping[ShardId, Index] | None = None) -> Found:
    """Read all segments of the log in `disk`. `applied` says how far the engine has each shard. Without it,
    `must_reach` can be too low."""
    return _Recovery(disk, mark, segment_numbers(disk), applied or {}).run()


def look_at(disk: Disk, applied: Mapping[ShardId, Index] | None = None) -> Found:
    """Read the log in `disk` without opening it. The scans are finished, and include the unproven items."""
    mark_file, mark = MarkFile.open(disk)
    mark_file.close()
    found = recover(disk, mark, applied)
    for item in found.unproven:
        kind, entry_kind, shard, index, term, data, at = item
        if kind == form.ENTRY:
            scan = found.scans.setdefault(shard, ShardScan())
            scan.entry(Entry(index, term, entry_kind, data), found.last[0] << 32 | at)
        elif kind not in (form.ORIGIN, form.AMNESIA):
            found.scans.setdefault(shard, ShardScan()).take(item)
    for scan in found.scans.values():
        scan.finish()
    return found


def emptied_segment(disk: Disk, found: Found) -> int:
    """The segment whose only record is the unproven one, also if interrupted starts have written that record
    again since. 0 if there is none, or if it is a FIRST record, which says which earlier segments count."""
    number = found.end_segment + 1
    if number > found.last[0] or number not in found.highest:
        return 0
    with SegmentReader(disk, number, None) as reader:
        record = reader.record(0)
        if record is None or record[0] == form.FIRST:
            return 0
        return number if reader.record(form.RECORD_HEAD + len(record[2])) is None else 0


def segment_numbers(disk: Disk) -> list[int]:
    """The numbers of the segments in `disk`, in order."""
    return sorted(n for name in disk.list() if (n := form.segment_number(name)) is not None)


class _Recovery:
    """One pass over all segments, oldest first.

    sequence  number of the last accepted record; `end` is the (segment, offset) after it
    pending   (segment, offset, payload) of that record. It is applied when a later record proves its sync
    before    the end of the records before that one, or its own beginning if there are none
    suspect   whether something invalid was found. Later records are only examined, not accepted
    spoiled   whether the disk has spoiled a sector of the last record, so that it may have been acknowledged
    hides_end whether the invalid bytes after the last valid record may have been records that are newer than
              the mark
    gap_bytes number of written bytes after the invalid place that belong to no valid record
    later     number of valid records after the invalid place; `reach`, `promised` and `hard_states` contain
              the greatest indexes, terms and hard states in them
    forgotten shard -> whether the last DAMAGED or HEALED item in those records says that it knew no term
    """

    def __init__(
        self, disk: Disk, mark: Mark, numbers: list[int], applied: Mapping[ShardId, Index]
    ) -> None:
        self.disk = disk
        self.mark = mark
        self.numbers = numbers
        self.applied = applied
        self.scans: dict[ShardId, ShardScan] = {}
        self.highest: dict[int, dict[ShardId, Index]] = {number: {} for number in numbers}
        self.sequence = 0
        self.before = self.end = (0, 0)
        self.pending: tuple[int, int, bytes] | None = None
        self.suspect = self.spoiled = self.hides_end = False
        self.damaged = False
        self.amnesia = False
        self.gap_bytes = 0
        self.later = 0
        self.later_sequence = 0
        self.reach: dict[ShardId, Index] = {}
        self.promised: dict[ShardId, Term] = {}
        self.hard_states: dict[ShardId, HardState] = {}
        self.forgotten: dict[ShardId, bool] = {}
        self.place = "the end"

    def run(self) -> Found:
        limits = segment_limits(self.disk, self.numbers)
        for number in self.numbers:
            if limits.get(number) == VOID:
                continue
            with SegmentReader(self.disk, number, limits.get(number)) as reader:
                offset = 0 if self.suspect else self._accept(reader)
                if self.suspect:
                    self._examine(reader, offset)
        self.damaged |= self.spoiled or self.later > 0 or self.mark.sequence > self.sequence
        unproven: list[form.Item] = []
        last = self.end
        if self.pending is not None:
            segment, offset, payload = self.pending
            if self.damaged or self.mark.sequence >= self.sequence:
                self._apply(segment, offset, payload)
            else:
                unproven = list(form.items(payload, offset + form.RECORD_HEAD))
                # `Log.open` writes a new FIRST record, which must still refer to the end of the earlier ones.
                # The beginning of this record's segment would not show whether those are complete.
                self.end = self.before
                if unproven and unproven[0][0] == form.ORIGIN:
                    self.end = unproven[0][3], unproven[0][4]
        torn_bytes = 0 if self.damaged else self.gap_bytes
        notes = []
        if self.damaged:
            self._mark_damaged()
            notes.append(
                f"synced records of the log are damaged or missing from {self.place} on: this node "
                "does not vote, lead or acknowledge writes until the others have brought it up to date"
            )
        elif self.suspect:
            notes.append(f"{torn_bytes} unfinished bytes were cut off the log at {self.place}")
        slack = self._slack() if self.damaged else 0
        sequence = max(self.sequence, self.later_sequence, self.mark.sequence)
        if self.damaged:
            # Peers remember the number of the newest record, and take a log that has not reached it for an
            # old copy (node/rollback_guard.py). Each lost record had an item at least. And a record counts
            # shortly before its mark is written, so the last one may have left no trace.
            sequence += max(slack, 1)
        return Found(
            self.scans, sequence, *self.end, unproven, self.highest, self.damaged,
            self.amnesia or self.damaged, torn_bytes, notes,
            slack if self.hides_end or not self.later else 0, last,
        )  # fmt: skip

    def _accept(self, reader: SegmentReader) -> int:
        """Accept records up to the first that is invalid or out of sequence, and return its offset. Sets
        `suspect` unless this is the regular end of the segment."""
        offset, size = 0, reader.size
        while offset < size:
            record = reader.record(offset)
            if record is None or not self._continues(record):
                break
            self.before = (reader.number, offset) if self.pending is None else self.end
            if self.pending is not None:
                self._apply(*self.pending)
            _, self.sequence, payload = record
            self.pending = (reader.number, offset, payload)
            offset += form.RECORD_HEAD + len(payload)
            self.end = (reader.number, offset)
        if reader.limited:
            # A later FIRST record is valid, so everything up to this limit had been written.
            self.suspect = self.damaged = offset < size
            self.end = (reader.number, offset)
        else:
            self.suspect = reader.written_end(offset) > offset
            self.spoiled = self.suspect and self._shares_pages() and reader.is_spoiled(offset)
        if self.suspect:
            self.place = f"{form.segment_name(reader.number)}, byte {offset}"
        return offset

    def _shares_pages(self) -> bool:
        """Whether a write after the accepted records can have spoiled an acknowledged one."""
        return self.pending is None or not form.is_padded(self.pending[2])

    def _continues(self, record: Record) -> bool:
        if self.sequence == 0:
            return True
        kind, sequence, _ = record
        if kind == form.FIRST:
            return sequence > self.sequence and origin_of(record) == self.end
        return sequence == self.sequence + 1

    def _apply(self, segment: int, offset: int, payload: bytes) -> None:
        scans, highest = self.scans, self.highest[segment]
        place = segment << 32
        for item in form.items(payload, offset + form.RECORD_HEAD):
            kind, entry_kind, shard, a, b, data, at = item
            if kind == form.ORIGIN:
                continue
            if kind == form.AMNESIA:
                self.amnesia = True
                continue
            scan = scans.get(shard)
            if scan is None:
                scan = scans[shard] = ShardScan()
            if kind == form.ENTRY:
                scan.entry(Entry(a, b, entry_kind, data), place | at)
                if a > highest.get(shard, 0):
                    highest[shard] = a
            else:
                scan.take(item)

    def _examine(self, reader: SegmentReader, offset: int) -> None:
        """Examine the valid records after an invalid place. They prove that the data there had been synced,
        and contain later promises."""
        end = reader.written_end(offset)
        gap = end - offset
        while (found := reader.next_record(offset)) is not None:
            at, (_, sequence, payload) = found
            offset = at + form.RECORD_HEAD + len(payload)
            if sequence <= self.sequence:
                continue
            gap -= form.RECORD_HEAD + len(payload)
            self.later += 1
            self.later_sequence = max(self.later_sequence, sequence)
            self._collect_promises(payload)
            self.hides_end = False
        self.gap_bytes += max(0, gap)
        if end > offset:
            is_marked = self.mark.sequence > self.later_sequence
            self.hides_end |= reader.unreadable > offset or (
                not reader.is_one_record(offset, end) if is_marked else reader.is_spoiled(offset)
            )

    def _collect_promises(self, payload: bytes) -> None:
        reach, promised = self.reach, self.promised
        for kind, keeps_promises, shard, a, b, _, _ in form.items(payload, 0):
            if kind in (form.DAMAGED, form.HEALED):
                self.forgotten[shard] = kind == form.DAMAGED and not (b or keeps_promises)
            if kind in (form.ENTRY, form.RESET, form.COMPACTED, form.DAMAGED, form.LAST):
                reach[shard] = max(reach.get(shard, 0), a)
                promised[shard] = max(promised.get(shard, 0), b)
            elif kind == form.HARD:
                promised[shard] = max(promised.get(shard, 0), a)
                self.hard_states[shard] = newer(self.hard_states.get(shard), HardState(a, b))

    def _slack(self) -> int:
        """How many entries the lost bytes can have held, or 0 if the mark says it exactly."""
        newest = max(self.sequence + self.spoiled, self.later_sequence)
        # If the last block of the log is unreadable or garbage, the power probably failed while it was
        # written. Then the mark may be older than several records in that block.
        exact = self.mark.sequence >= newest and not self.hides_end
        return 0 if exact else self.gap_bytes // form.ITEM_HEAD

    def _mark_damaged(self) -> None:
        """Record what each shard may have promised or acknowledged in the lost part. This is exact if the
        mark is as new as the last valid record. If not, the number of lost bytes limits the number of lost
        entries, because each needs at least the head of an item."""
        slack = self._slack()
        for shard in sorted({**self.scans, **self.reach, **self.promised, **self.mark.shards}):
            scan = self.scans.setdefault(shard, ShardScan())
            term, vote, last = self.mark.shards.get(shard, (0, 0, 0))
            state = newer(self.hard_states.get(shard), HardState(term, vote))
            scan.hard_state = newer(scan.hard_state, state)
            has_forgotten = self.forgotten.get(shard, scan.has_forgotten)
            scan.damaged, scan.keeps_promises = True, False
            known = max(scan.must_reach, self.reach.get(shard, 0), last, scan.last_index)
            scan.must_reach = known + slack
            if known < (applied := self.applied.get(shard, 0)) <= scan.must_reach:
                scan.must_reach = applied + slack
            promised = max(self.promised.get(shard, 0), scan.hard_state.term, scan.must_term)
            scan.must_term = 0 if has_forgotten else promised
            if promised > scan.hard_state.term:
                # The record of this term is lost, and with write-all no other replica need know of it. Their
                # leader reaches it only if this replica refuses lower ones.
                scan.hard_state = HardState(promised, 0)


def segment_limits(disk: Disk, numbers: list[int]) -> dict[int, int]:
    """The ends of segments according to later FIRST records: segment -> offset, or VOID for segments
    that must be ignored. Starts with the newest, because FIRST records in void segments do not
    count."""
    limits: dict[int, int] = {}
    for number in reversed(numbers):
        if limits.get(number) == VOID:
            continue
        with SegmentReader(disk, number, None) as reader:
            record = reader.record(0)
        origin = origin_of(record)
        if origin is None:
            continue
        segment, offset = origin
        for other in numbers:
            if segment < other < number:
                limits[other] = VOID
        limits[segment] = min(offset, limits.get(segment, offset))
    return limits


def newer(one: HardState | None, other: HardState) -> HardState:
    """The newer of two hard states. Terms never decrease, and a vote within a term never changes."""
    if one is None or (other.term, other.vote != 0) > (one.term, one.vote != 0):
        return other
    return one


def origin_of(record: Record | None) -> tuple[int, int] | None:
    """The end of the records before a FIRST record, or None for other records."""
    if record is None or record[0] != form.FIRST:
        return None
    item = next(form.items(record[2], 0), None)
    return (item[3], item[4]) if item is not None and item[0] == form.ORIGIN else None
