"""The node's log: the entries and hard states of all its shards, in one sequence of segment files.

A `Write` is one record, written with one `pwrite` and one sync for any number of shards (group commit). It
passes through four steps:

    prepare   on the event loop: encode the record and choose its place, without I/O
    commit    on the log thread: write and sync, without access to data that the event loop uses
    note      on the log thread: do the work that no acknowledgement has to wait for
              (for most writes, the kernel does both instead: see `appends`)
    publish   on the event loop: make the entries readable

After a failed write or sync the log refuses all further work. The data may or may not be on the disk, and a
repeated sync could report success although they are lost (fsyncgate).
"""

from array import array
from collections.abc import Mapping

import msgspec

from quoit.base import limits
from quoit.base.check import invariant
from quoit.base.errors import Corruption, DataLost, DiskFault
from quoit.base.ids import Index, ShardId, Term
from quoit.base.seams import Disk, File
from quoit.quorum.agreement import GIVE, TAKE, Entry, HardState
from quoit.storage import log_format as form
from quoit.storage.api import Recovery, ShardRecovery, ShardUpdate
from quoit.storage.entry_reader import EntryFiles, ShardReader
from quoit.storage.history import OldSegments
from quoit.storage.history_files import Chores
from quoit.storage.mark import MarkBuilder, MarkFile
from quoit.storage.recovery import Found, emptied_segment, recover
from quoit.storage.salvage import Sole, salvage
from quoit.storage.segments import Segments, size_of
from quoit.storage.shard_scan import ShardScan
from quoit.storage.tight import make_room_for_unproven
from quoit.storage.unheard import end_unheard, known_sequence, note_unheard, renew_unheard

__all__ = ["Log", "Write"]


Place = tuple[File, int]
"""A file, and an offset in it."""
_MERGES = (GIVE, TAKE)


class Write(msgspec.Struct, gc=False):
    """A prepared record."""

    data: bytes
    segment: int
    offset: int
    new_segment: bool
    sequence: int
    updates: list[ShardUpdate]
    locations: list[tuple[ShardId, Index, int]]
    """(shard, index, segment << 32 | offset) of each entry, in order."""
    mark: bytes
    promises: bool
    """Whether the mark must be synced too, because a hard state changes or a segment begins."""
    removals: list[int]
    """Segments that are no longer needed."""
    chores: Chores | None = None
    """Changes of the history's files."""


class _Shard:
    """The log's state of one shard.

    base        locations[0] is the location of entry base + 1
    compacted   (index, term) of the durable compaction point
    given_up    the history has got the entries up to here, or will never get them
    last_index  index of the last entry, including the write that was prepared last
    chosen      Paxos: entries up to here are known to be chosen
    damaged     (must_reach, must_term) while the shard is damaged, else None (see ShardRecovery)
    keeps_promises  whether it lacks only entries then
    """

    __slots__ = (
        "base", "chosen", "compacted", "damaged", "given_up", "hard_state", "keeps_promises", "last_index",
        "locations",
    )  # fmt: skip

    def __init__(self, scan: ShardScan | None = None) -> None:
        self.base: Index = scan.base if scan else 0
        self.compacted: tuple[Index, Term] = scan.compacted if scan else (0, 0)
        self.given_up: Index = self.compacted[0]
        self.hard_state = scan.hard_state if scan else HardState()
        self.locations = scan.locations if scan else array("Q")
        self.last_index: Index = scan.last_index if scan else 0
        self.chosen: Index = scan.chosen if scan else 0
        self.damaged = (scan.must_reach, scan.must_term) if scan and scan.damaged else None
        self.keeps_promises = scan.keeps_promises if scan else False

    def needs(self, highest: Index) -> bool:
        """Whether the shard may need a segment that has its entries up to `highest`. Those beyond the last
        index were cut off, and an idle shard may not reach their indexes again for a long time."""
        return min(highest, self.last_index) > self.compacted[0]


class Log:
    """See the module's docstring.

    sequence  number of the last prepared record; Invariant: at most one prepared record is not published
    dead      why the log refuses all work, or ""
    amnesia   whether earlier damage may have erased all records of some shard
    volatile  whether it keeps nothing (volatile.py)
    old       the history, which gets the compacted entries
    _sizes    segment -> how many bytes its records take at most, unless it is the present one
    _unheard  whether no peer has heard of this process (unheard.py)
    _known    the newest record that a peer can know of until then; None while the log is being opened
    _padding_max  how many bytes a record may need to fill its last page; 0 if records may share a page
    _ends     whether the next record begins a new segment, even if it fits into the present one
    """

    volatile = False

    def __init__(
        self,
        disk: Disk,
        found: Found,
        mark: MarkFile,
        segment_bytes: int = limits.LOG_SEGMENT_BYTES,
    ) -> None:
        self._disk = disk
        self._segments = Segments(disk, segment_bytes)
        self._mark = mark
        self._builder = MarkBuilder()
        self._files = EntryFiles(disk)
        self._segment_bytes = segment_bytes
        self._highest = found.highest
        self._blocker: ShardId | None = None
        self._removals: list[int] = []
        self._segment = max([found.end_segment, *found.highest])
        # Never append to a segment of an earlier process. A full segment forces a new one.
        self._offset = segment_bytes
        self.sequence = found.sequence
        self.dead = ""
        self.amnesia = found.amnesia
        self._outstanding = False
        self._unheard = True
        self._known: int | None = None
        self._padding_max = form.PAGE + form.ITEM_HEAD if form.WHOLE_PAGES in disk.list() else 0
        self._ends = False
        self._shards: dict[ShardId, _Shard] = {}
        self._sizes: dict[int, int] = {}
        self.old = OldSegments(disk)

    @classmethod
    def open(
        cls,
        disk: Disk,
        segment_bytes: int = limits.LOG_SEGMENT_BYTES,
        sole: Sole | None = None,
        applied: Mapping[ShardId, Index] | None = None,
    ) -> tuple["Log", Recovery]:
        """Open the log in `disk`, or create it. Writes a first record before it returns, and raises DiskFault
        (DiskFull) if that fails. With `sole`, the log is mended if it is damaged, and DataLost is raised if
        that is impossible (salvage.py). For `applied`, see `recover`."""
        mark_file, mark = MarkFile.open(disk)
        found = recover(disk, mark, applied)
        if sole is not None:
            try:
                found = salvage(disk, mark, found, sole)
            except DataLost:
                mark_file.close()
                raise
        make_room_for_unproven(disk, found)
        log = cls(disk, found, mark_file, segment_bytes)
        # After a loss, the shards go on with other entries than those that a reader may have seen.
        has_lost = bool(found.mended and sole is not None and sole.lost)
        log.old.open(0 if has_lost else min(found.highest, default=0))
        recovery = log._begin(found)
        return log, recovery

    def _begin(self, found: Found) -> Recovery:
        """Write the first record. It contains the end of the recovered records, the unproven items (see
        recovery.py), and the state of every shard after them."""
        scans = found.scans
        known = known_sequence(self._disk, self._segment, found.sequence)
        emptied = emptied_segment(self._disk, found)
        segment = self._segment + 1
        for item in found.unproven:
            if item[0] not in (form.ORIGIN, form.AMNESIA):
                scans.setdefault(item[2], ShardScan())
        parts: list[bytes] = []
        offset = form.encode_item(
            parts, segment, form.RECORD_HEAD, form.ORIGIN, 0, 0, found.end_segment,
            found.end_offset, b"",
        )  # fmt: skip
        highest: dict[ShardId, Index] = {}
        for kind, entry_kind, shard, a, b, data, _ in found.unproven:
            if kind == form.ORIGIN:
                continue
            if kind == form.AMNESIA:
                self.amnesia = True
                continue
            if kind == form.LAST:
                scans[shard].take((kind, entry_kind, shard, a, b, data, offset))
                continue
            if kind == form.ENTRY:
                scans[shard].entry(Entry(a, b, entry_kind, data), segment << 32 | offset)
                highest[shard] = max(highest.get(shard, 0), a)
            else:
                scans[shard].take((kind, entry_kind, shard, a, b, data, offset))
            offset = form.encode_item(parts, segment, offset, kind, entry_kind, shard, a, b, data)
        for shard, scan in scans.items():
            scan.finish()
            self._shards[shard] = _Shard(scan)
            for first, locations in scan.past:
                self.old.take(shard, first, locations)
            for index in scan.merges:
                self.old.note_merge(shard, index)
        # In front of an unproven RESET, its compaction point would count the replaced entries as committed.
        offset = self._encode_states(parts, segment, offset)
        self._encode_ends(parts, segment, offset)
        self._segment, self._offset = segment, 0
        self._highest[segment] = highest
        write = self._seal(form.FIRST, parts, True, [], [], promises=True)
        self.commit(write)
        self.note(write)
        self.publish(write)
        note_unheard(self._disk, segment, known)
        self._known = known
        if not found.damaged and found.end_segment in self._highest:
            self._segments.cut(found.end_segment, found.end_offset)
            if emptied:
                self._segments.cut(emptied, 0)
        for number in self._highest:
            self._sizes[number] = size_of(self._disk, form.segment_name(number))
        shards = {shard: scan.result(shard) for shard, scan in sorted(scans.items())}
        return Recovery(
            shards, found.damaged, found.torn_bytes, found.notes, self.amnesia, known,
            found.mended,
        )  # fmt: skip

    def heard(self) -> None:
        """From now on, peers learn how far the log is. Blocks at the first call. Raises DiskFault."""
        if self._unheard:
            end_unheard(self._disk)
            self._unheard = False

    # The steps of a write

    def prepare(self, updates: list[ShardUpdate]) -> Write:
        """The record that will make `updates` durable together. Does no I/O."""
        invariant(not self._outstanding, "one log write at a time")
        if self.dead:
            raise DiskFault(self.dead)
        offset = self._offset + form.RECORD_HEAD
        parts: list[bytes] = []
        end = offset + _size(updates) + self._padding_max
        fresh = self._ends or end > self._segments.capacity
        if fresh:
            self._ends = False
            self._segments.end()
            self._sizes[self._segment] = self._offset
            self._segment += 1
            self._offset = 0
            self._highest[self._segment] = {}
            offset = self._encode_states(parts, self._segment, form.RECORD_HEAD)
            offset = self._encode_ends(parts, self._segment, offset)
        locations: list[tuple[ShardId, Index, int]] = []
        promises = self._encode(updates, parts, offset, locations)
        return self._seal(form.ORDINARY, parts, fresh, updates, locations, promises=promises)

    def _seal(
        self,
        kind: int,
        parts: list[bytes],
        fresh: bool,
        updates: list[ShardUpdate],
        locations: list[tuple[ShardId, Index, int]],
        *,
        promises: bool,
    ) -> Write:
        self.sequence += 1
        segment, offset = self._segment, self._offset
        if self._padding_max and self._shards:
            self._pad(parts)
        data = form.encode_record(segment, offset, kind, self.sequence, b"".join(parts))
        removals, self._removals = self._removals, []
        self._offset = offset + len(data)
        self._outstanding = True
        return Write(
            data, segment, offset, fresh, self.sequence, updates, locations,
            self._builder.encode(self.sequence), promises or fresh, removals, self.old.take_chores(),
        )  # fmt: skip

    def _pad(self, parts: list[bytes]) -> None:
        """Let the record end with its page, by an item that tells older releases nothing new."""
        offset = self._offset + form.RECORD_HEAD + sum(map(len, parts))
        zeros = bytes(form.PAGE - (offset + form.ITEM_HEAD) % form.PAGE)
        shard, known = next(iter(self._shards.items()))
        form.encode_item(
            parts, self._segment, offset, form.LAST, 0, shard, known.last_index, 0, zeros
        )

    def _encode(
        self,
        updates: list[ShardUpdate],
        parts: list[bytes],
        offset: int,
        locations: list[tuple[ShardId, Index, int]],
    ) -> bool:
        """Encode the items of `updates`, and return whether a hard state is among them. Hard states and
        entries share one record, so that a crash keeps both or neither."""
        item = form.encode_item
        segment = self._segment
        place = segment << 32
        highest = self._highest[segment]
        promises = False
        for update in updates:
            shard = update.shard
            known = self._shards.get(shard)
            if known is None:
                known = self._shards[shard] = _Shard()
                if self.amnesia:
                    known.damaged = (0, 0)
                    offset = item(parts, segment, offset, form.DAMAGED, 0, shard, 0, 0, b"")
            if update.reset is not None:
                index, term = update.reset.index, update.reset.term
                known.last_index = index
                offset = item(parts, segment, offset, form.RESET, 0, shard, index, term, b"")
            state = update.hard_state
            if state is not None:
                promises = True
                known.hard_state = state
                offset = item(
                    parts, segment, offset, form.HARD, 0, shard, state.term, state.vote, b""
                )
            index = 0
            for entry in update.entries:
                index = entry.index
                locations.append((shard, index, place | offset))
                if entry.kind in _MERGES:
                    self.old.note_merge(shard, index)
                offset = item(
                    parts, segment, offset, form.ENTRY, entry.kind, shard, index, entry.term,
                    entry.data,
                )  # fmt: skip
            if index:
                known.last_index = index
                if index > highest.get(shard, 0):
                    highest[shard] = index
            if update.chosen:
                known.chosen = update.chosen
                offset = item(parts, segment, offset, form.CHOSEN, 0, shard, update.chosen, 0, b"")
            if update.compacted is not None:
                index, term = update.compacted
                offset = item(parts, segment, offset, form.COMPACTED, 0, shard, index, term, b"")
            if update.damaged is not None:
                known.damaged = update.damaged
                known.keeps_promises = update.keeps_promises
                reach, term = update.damaged
                keeps = int(update.keeps_promises)
                offset = item(parts, segment, offset, form.DAMAGED, keeps, shard, reach, term, b"")
            if update.healed:
                known.damaged = None
                offset = item(parts, segment, offset, form.HEALED, 0, shard, 0, 0, b"")
            self._update_mark(shard, known)
        return promises

    def _update_mark(self, shard: ShardId, known: _Shard) -> None:
        """Update the shard in the mark. After earlier damage, the mark must also remember `must_reach`."""
        state, last = known.hard_state, known.last_index
        if known.damaged is not None:
            last = max(last, known.damaged[0])
        self._builder.put(shard, state.term, state.vote, last)

    def _encode_states(self, parts: list[bytes], segment: int, offset: int) -> int:
        """Encode the hard state and compaction point of every shard for a new segment."""
        item = form.encode_item
        for shard, known in self._shards.items():
            state = known.hard_state
            offset = item(parts, segment, offset, form.HARD, 0, shard, state.term, state.vote, b"")
            index, term = known.compacted
            offset = item(parts, segment, offset, form.COMPACTED, 0, shard, index, term, b"")
        return offset

    def _encode_ends(self, parts: list[bytes], segment: int, offset: int) -> int:
        """Encode the last index and any damage of every shard for a new segment."""
        item = form.encode_item
        for shard, known in self._shards.items():
            offset = item(parts, segment, offset, form.LAST, 0, shard, known.last_index, 0, b"")
            if known.damaged is not None:
                reach, term = known.damaged
                keeps = int(known.keeps_promises)
                offset = item(parts, segment, offset, form.DAMAGED, keeps, shard, reach, term, b"")
            self._update_mark(shard, known)
        if self.amnesia:
            offset = item(parts, segment, offset, form.AMNESIA, 0, 0, 0, 0, b"")
        return offset

    def can_begin(self, write: Write) -> bool:
        """Whether the disk has room for the new segment that `write` begins. If not, `commit` would fail."""
        return self._segments.can_begin(len(write.data))

    def commit(self, write: Write) -> None:
        """Write and sync a record, on the log thread. After a DiskFault the log is dead. Call `note` next."""
        if self.dead:
            raise DiskFault(self.dead)
        segments = self._segments
        try:
            if write.new_segment:
                segments.begin(write.segment, len(write.data))
            segments.write(write.offset, write.data)
            if write.promises:
                self._mark.write(write.mark, sync=True)
        except DiskFault as error:
            self.dead = f"the log could not be written and synced: {error}"
            raise

    def note(self, write: Write) -> None:
        """Do the work that acknowledgements need not wait for: write the mark, remove old segments and
        reserve the next one. Call it on the log thread after `commit`. Raises DiskFault as `commit`
        does."""
        if self.dead:
            return
        if write.new_segment and self._unheard and self._known is not None:
            renew_unheard(self._disk, write.segment, self._known)
        segments = self._segments
        try:
            if not write.promises:
                self._mark.write(write.mark, sync=False)
            if write.chores is not None:
                write.chores.tidy(self._disk)
            if write.removals:
                segments.remove(write.removals, write.chores)
            segments.look_ahead(write.offset + len(write.data))
        except DiskFault as error:
            self.dead = f"the log's files could not be maintained: {error}"
            raise

    def appends(self, write: Write) -> tuple[Place, Place] | None:
        """Where the record and its mark belong, if `commit` and `note` would only write them. The caller
        then does that instead: it writes and syncs the record, and afterwards writes the mark. Otherwise
        None."""
        if self.dead or write.new_segment or write.promises or write.removals or write.chores:
            return None
        file = self._segments.file_for(write.offset + len(write.data))
        return None if file is None else ((file, write.offset), self._mark.place(sync=False))

    def give_up(self, error: DiskFault) -> None:
        """Refuse all further work, because the caller of `appends` could not write."""
        self.dead = f"the log could not be written and synced: {error}"

    def publish(self, write: Write) -> None:
        """Make the entries of a durable write readable."""
        self._outstanding = False
        shards = self._shards
        for update in write.updates:
            if update.reset is not None:
                shard = shards[update.shard]
                # Entries of this write might replace some whose locations are still here.
                if all(one[0] != update.shard for one in write.locations):
                    self._hand_over(update.shard, shard)
                shard.base = shard.given_up = update.reset.index
                shard.compacted = (update.reset.index, update.reset.term)
                shard.locations = array("Q")
            if update.compacted is not None:
                shard = shards[update.shard]
                shard.compacted = max(shard.compacted, update.compacted)
            if update.moved:
                for number, highest in self._highest.items():
                    if number < write.segment:
                        highest.pop(update.shard, None)
        for shard_id, index, location in write.locations:
            shard = shards[shard_id]
            locations = shard.locations
            keep = index - shard.base - 1
            if keep != len(locations):
                if 0 <= keep < len(locations):
                    del locations[keep:]
                else:
                    shard.base = index - 1
                    shard.locations = locations = array("Q")
            locations.append(location)
        for update in write.updates:
            if update.compacted is not None:
                shard = shards[update.shard]
                self._hand_over(update.shard, shard)
                drop = min(max(0, shard.compacted[0] - shard.base), len(shard.locations))
                del shard.locations[:drop]
                shard.base += drop

    def _hand_over(self, number: ShardId, shard: _Shard) -> None:
        """Hand the entries that were compacted since the last call over to the history."""
        after, last = max(shard.given_up, shard.base), shard.compacted[0]
        if last > after:
            self.old.take(
                number, after + 1, shard.locations[after - shard.base : last - shard.base]
            )
            shard.given_up = last

    # Reading entries

    def reader(self, shard: ShardId) -> ShardReader:
        """A reader for the entries of one shard."""
        return ShardReader(shard, self._files, self._located)

    def _located(self, shard: ShardId) -> "tuple[Index, array[int]]":
        known = self._shards.get(shard)
        return (known.base, known.locations) if known else (0, array("Q"))

    # Removing old segments

    def end_segment(self) -> None:
        """Let the next record begin a new segment. Each round of erasure calls this, so that write also
        removes what a fault has left of the history."""
        self._ends = True
        self.old.tidy_again()

    def release(self) -> int:
        """Release the segments whose entries are all compacted, and return how many. The next write removes
        their files. This is cheap enough to be called after each write."""
        released = 0
        while True:
            number = min(self._highest)
            if number >= self._segment:
                break
            blocker = self._blocking(self._highest[number])
            if blocker is not None:
                self._blocker = blocker
                break
            self._files.forget(number)
            self._removals.append(number)
            self.old.release(number, self._sizes.pop(number))
            del self._highest[number]
            released += 1
        return released

    def _blocking(self, highest: dict[ShardId, Index]) -> ShardId | None:
        """A shard that still needs an entry of a segment, or None. Checks the previous blocker first."""
        shards, last = self._shards, self._blocker
        if last is not None and shards[last].needs(highest.get(last, 0)):
            return last
        for shard, index in highest.items():
            if shards[shard].needs(index):
                return shard
        return None

    def remembered(self, shard: ShardId) -> ShardRecovery | None:
        """The promises of this node's earlier replica of the shard, without its entries. `must_reach` is the
        greatest index that it may have acknowledged. None if there was no replica."""
        known = self._shards.get(shard)
        if known is None:
            if not self.amnesia:
                return None
            known = _Shard()
            known.damaged = (0, 0)
        reach, term = known.damaged or (0, 0)
        reach = max(reach, known.last_index)
        damaged = known.damaged is not None
        return ShardRecovery(
            shard, known.hard_state, (0, 0), [], damaged, reach, term,
            keeps_promises=damaged and known.keeps_promises,
        )  # fmt: skip

    def last_indexes(self) -> dict[ShardId, Index]:
        """Shard -> the index of its last entry."""
        return {shard: known.last_index for shard, known in self._shards.items()}

    def reach(self, shard: ShardId) -> Index:
        """The greatest index of the shard in any segment, or 0."""
        return max((highest.get(shard, 0) for highest in self._highest.values()), default=0)

    def holding(self, keep: int) -> list[ShardId]:
        """The shards that still need entries in segments older than the newest `keep`."""
        held: dict[ShardId, None] = {}
        for number in sorted(self._highest)[:-keep]:
            for shard, index in self._highest[number].items():
                if self._shards[shard].needs(index):
                    held[shard] = None
        return list(held)

    def aged(self, size_bytes: int) -> dict[ShardId, Index]:
        """Shard -> its last entry in the segments that at least `size_bytes` of log have followed."""
        found: dict[ShardId, Index] = {}
        for number in sorted(self._highest)[: -size_bytes // self._segment_bytes - 1]:
            found.update(self._highest[number])
        return found

    def move(self, shard: ShardId, bytes_max: int) -> ShardUpdate | None:
        """An update that writes the shard's entries again, into the newest segment. None if there are no
        entries, or more than `bytes_max`, or if one cannot be read. Blocks. The update must come first in the
        next write, which may not reset the shard."""
        known = self._shards[shard]
        first, end = known.compacted[0] + 1, known.last_index + 1
        try:
            entries = self.reader(shard).entries(first, end, bytes_max)
        except Corruption:
            return None
        if not entries or len(entries) < end - first:
            return None
        return ShardUpdate(shard, None, entries, None, None, chosen=known.chosen, moved=True)

    @property
    def segment(self) -> int:
        """The number of the segment with the last prepared record."""
        return self._segment

    @property
    def segments(self) -> int:
        """Number of segment files."""
        return len(self._highest)

    def has_segment(self, number: int) -> bool:
        """Whether the log has begun this segment, and has not released it."""
        return number in self._highest

    def is_long(self, bytes_max: int) -> bool:
        """Whether the segments before the present one have `bytes_max` or more, or are too many."""
        sizes = [size for number, size in self._sizes.items() if number < self._segment]
        return sum(sizes) >= bytes_max or self.segments > limits.LOG_FILES_MAX

    @property
    def has_room(self) -> bool:
        """Whether the disk had room to reserve a useful next segment. If not, the log fails with DiskFull
        once it has used what it has (`left_bytes`), so the node should refuse new writes and call `reserve`
        when it `can_grow`."""
        return self._segments.room

    @property
    def can_grow(self) -> bool:
        """Whether another write would find or make more room, because it also removes old segments."""
        return bool(self._removals) or (not self.has_room and self._segments.can_grow)

    @property
    def left_bytes(self) -> int:
        """How many bytes the next record can have if the disk gets no more room."""
        return self._segments.left(self._offset)

    @property
    def spare_bytes(self) -> int:
        """How many bytes are reserved for the next segment."""
        return self._segments.spare_bytes

    @property
    def scarce_bytes(self) -> int:
        """The log needs so many of its last bytes for elections and the like."""
        return self._segment_bytes // 64

    @property
    def is_scarce(self) -> bool:
        """Whether no more than those are left."""
        return self.left_bytes < self.scarce_bytes

    def free_bytes(self, keep: int) -> int:
        """The free space on the log's disk. The log leaves `keep` bytes of it to others from now on."""
        self._segments.keep_free = keep
        return self._segments.free_bytes

    def reserve(self) -> bool:
        """Try again to reserve the next segment. False: no room. Blocks. Not allowed during a commit."""
        return self._segments.reserve()

    def close(self) -> None:
        """Close all files. Idempotent."""
        self.dead = self.dead or "the log is closed"
        self._segments.close()
        self._files.close()
        self._mark.close()


def _size(updates: list[ShardUpdate]) -> int:
    """An upper bound of the encoded size of the updates."""
    head = form.ITEM_HEAD
    size = 0
    for update in updates:
        size += head * (7 + len(update.entries))
        for entry in update.entries:
            size += len(entry.data)
    return size
