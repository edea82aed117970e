"""Mends a damaged log on a node without which its shards have no other voter.

Elsewhere a damaged replica waits until a leader has brought it up to date (recovery.py). The only voter of a
shard would wait for ever, but it need not wait either, because nobody can contradict it. What counts is only
whether an acknowledged entry is missing. The engine has all entries up to its applied index, so damage
before that does no harm. Entries after it are taken from all records that can be read, also from those
behind the damage.

    nothing is missing    The log begins anew with one record that contains these entries. The old segments
                          count until that record is durable, so a crash changes nothing.
    something is missing  `salvage` raises DataLost, and no file is changed. If the loss was accepted, the
                          node keeps the entries before the first missing one. Later ones rest on data that
                          it lacks, so it keeps only what `Sole.bridge` makes of them.

The same happens if the log is sound, but has shed entries that the engine lacks. Copies of a running store
can be like that. And if a log that once had records has none, nobody knows how many entries are missing.
"""

from collections.abc import Callable, Iterable

import msgspec

from quoit.base.errors import DataLost
from quoit.base.ids import Index, NodeId, ShardId, Term
from quoit.base.seams import Disk
from quoit.quorum.agreement import CONFIG, EFFECTS, GIVE, SPLIT, TAKE, Entry, HardState
from quoit.quorum.members import decode_members
from quoit.storage import log_format as form
from quoit.storage.mark import Mark, MarkFile
from quoit.storage.recovery import (
    VOID,
    Found,
    look_at,
    newer,
    origin_of,
    segment_limits,
    segment_numbers,
)
from quoit.storage.segment_reader import Record, SegmentReader
from quoit.storage.shard_scan import ShardScan

__all__ = ["Remains", "Sole", "entries_after", "salvage"]


class Remains(msgspec.Struct):
    """What can be read of a shard's entries that the engine lacks."""

    entries: list[Entry]
    """Those before the first missing one."""
    later: list[Entry]
    """The others, in order, if they can be used. There may be more gaps between them."""
    missing: int
    """How many other entries there may have been."""
    has_end: bool
    """Whether the newest entry is certainly among the readable ones."""


class Sole(msgspec.Struct):
    """What the engine of a node has whose replicas are the only voters of their shards."""

    node: NodeId
    applied: dict[ShardId, tuple[Index, Term]]
    """Shard -> the last entry whose changes the engine has."""
    removed: frozenset[ShardId] = frozenset()
    """The shards whose replicas were removed from this node."""
    shared: set[ShardId] = set()
    """The shards that had other voters when the engine was saved. They must have left since."""
    has_peers: bool = False
    """Whether there are other nodes. One of them could have become a member in an entry that is missing, so
    no loss can be accepted."""
    is_write_all: bool = False
    """Whether every voter must accept each write. Then any one of them can elect itself."""
    had_log: bool = False
    """Whether something outside the log proves that it once had a record."""
    accept_loss: bool = False
    """Whether to go on without the entries that are missing."""
    bridge: Callable[[dict[ShardId, Remains]], dict[ShardId, list[bytes]]] | None = None
    """Returns the effects that replace the later entries of each shard. Without it, these are given up."""
    last_effects: Callable[[ShardId, list[Entry]], list[bytes]] = lambda shard, entries: []
    """Returns effects to add behind the entries that a shard keeps after a loss."""
    end_history: Callable[[list[Entry]], None] = lambda entries: None
    """Gets all readable entries when a loss is accepted, before the log changes."""
    carry_over: Callable[[Entry], Entry] = lambda entry: entry
    """Returns what the new log has instead of an entry that is kept after a loss."""
    child_of: Callable[[bytes], ShardId] = lambda data: 0
    """Returns the shard that a split creates, from the data of its entry."""
    lost: int = 0
    """Set by `salvage`: how many entries there may be from the first missing one of each shard on."""
    remains: dict[ShardId, Remains] = {}
    """Set by `salvage` if entries are missing."""
    is_gone: bool = False
    """Set by `salvage`: whether nothing is left of the log. Then `lost` only says that it is not zero."""


def salvage(disk: Disk, mark: Mark, found: Found, sole: Sole) -> Found:
    """The result of `recover`, mended if necessary and possible. Raises DataLost if entries are missing."""
    sole.is_gone = sole.had_log and not found.sequence and not sole.has_peers
    if not (sole.is_gone or _is_needed(disk, found, sole)):
        return found
    slack = found.slack or int(sole.is_gone)
    tails = _Salvage(disk, mark, found, sole).run()
    kept = sole.applied.keys() | sole.removed | _begin_halves(tails, sole)
    if any(tail.has_voters() for tail in tails.values()):
        return found
    sole.lost = sum(tail.lost for tail in tails.values()) + slack
    if sole.lost:
        if sole.has_peers:
            return found
        sole.remains = _remains(tails, sole, slack)
        if not sole.accept_loss:
            raise DataLost(f"up to {sole.lost} of the newest changes are missing")
        for shard, effects in (sole.bridge(sole.remains) if sole.bridge else {}).items():
            tails[shard].extend(effects)
        for shard in sole.applied:
            tails[shard].extend(sole.last_effects(shard, tails[shard].entries))
        sole.end_history([entry for tail in tails.values() for entry in tail.entries + tail.later])
        for tail in tails.values():
            tail.entries = [sole.carry_over(entry) for entry in tail.entries]
        # The engine is older than the splits that created the other shards. If the log knew them, they
        # would wait for ever for a leader to send their data, instead of beginning with their splits.
        tails = {one: tails[one] for one in tails if one in kept}
    scans: dict[ShardId, ShardScan] = {}
    unproven: list[form.Item] = []
    for shard, tail in sorted(tails.items()):
        scan = scans[shard] = ShardScan()
        scan.hard_state = tail.hard_state
        scan.base, _ = scan.compacted = tail.applied
        scan.chosen = scan.base
        unproven += [
            (form.ENTRY, entry.kind, shard, entry.index, entry.term, entry.data, 0)
            for entry in tail.entries
        ]
        if (chosen := tail.known_chosen()) > scan.base:
            unproven.append((form.CHOSEN, 0, shard, chosen, 0, b"", 0))
    mended = (
        f"the log was damaged, and up to {sole.lost} of the newest changes were given up"
        if sole.lost
        else "the log was damaged, but nothing is missing, so this node went on by itself"
    )
    return Found(
        scans, found.sequence, 0, 0, unproven, {number: {} for number in found.highest}, False,
        found.amnesia and sole.has_peers, 0, [mended], mended=mended,
    )  # fmt: skip


def entries_after(
    disk: Disk, node: NodeId, applied: dict[ShardId, tuple[Index, Term]], shards: Iterable[ShardId]
) -> dict[ShardId, list[Entry]]:
    """The entries that a mended log would have behind these ones. They include compacted entries that are
    still in a segment. `shards` are all that the log has. Changes nothing."""
    if not applied:
        return {}
    mark_file, mark = MarkFile.open(disk)
    mark_file.close()
    # A recovery would only add how many entries are missing.
    found = Found({}, 0, 0, 0, [], {}, False, False, 0, [])
    # The entries of the other shards need no memory.
    ends = dict.fromkeys(shards, (1 << 62, 0))
    tails = _Salvage(disk, mark, found, Sole(node, ends | applied)).run()
    return {shard: tails[shard].entries for shard in applied}


def _begin_halves(tails: dict[ShardId, "_Tail"], sole: Sole) -> set[ShardId]:
    """Let the new halves that the engine lacks keep their entries if their splits are kept, and return them.
    None does so after a merge or with other voters, because its entries could then rest on missing ones."""
    entries = [entry for tail in tails.values() for entry in tail.entries + tail.later]
    if sole.has_peers or sole.shared or any(one.kind in (CONFIG, GIVE, TAKE) for one in entries):
        return set()
    unknown = tails.keys() - sole.applied.keys() - sole.removed
    halves = set()
    for shard in sorted(tails):  # A half has a greater id than its parent.
        if shard in sole.applied or shard in halves:
            splits = [entry for entry in tails[shard].entries if entry.kind == SPLIT]
            for half in unknown & {sole.child_of(entry.data) for entry in splits}:
                tails[half].begin_half()
                halves.add(half)
    return halves


def _remains(tails: dict[ShardId, "_Tail"], sole: Sole, slack: int) -> dict[ShardId, Remains]:
    """Later entries are useless if slots or members were changing, because nothing can stand in for the
    missing steps of that."""
    is_steady = not any(
        (tail.reach and shard not in sole.applied and shard not in sole.removed)
        or any(entry.kind in (SPLIT, GIVE, TAKE) for entry in tail.entries + tail.later)
        or any(entry.kind == CONFIG for entry in tail.later)
        for shard, tail in tails.items()
    )
    found = {}
    for shard, tail in sorted(tails.items()):
        later = tail.later if is_steady else []
        newest = later[-1].index if later else tail.last
        has_end = not slack and newest >= tail.last + tail.lost
        found[shard] = Remains(list(tail.entries), later, tail.lost - len(later), has_end)
    return found


def _is_needed(disk: Disk, found: Found, sole: Sole) -> bool:
    if found.damaged:
        return True
    if sole.has_peers and sole.shared:
        return False  # Replicas that wait for a leader are common here.
    for kind, _, shard, index, *_ in found.unproven:
        if kind == form.COMPACTED and shard in sole.applied and index > sole.applied[shard][0]:
            return True
    if found.unproven and not found.scans:
        # Only the unproven record can show that the segments before it are missing.
        scans = look_at(disk).scans
        if any(scan.damaged for shard, scan in scans.items() if shard in sole.applied):
            return True
    return _has_shed_new_shard(found, sole) or any(
        scan.damaged or scan.compacted[0] < scan.base or scan.compacted[0] > sole.applied[shard][0]
        for shard, scan in found.scans.items()
        if shard in sole.applied
    )


def _has_shed_new_shard(found: Found, sole: Sole) -> bool:
    """Whether the engine is older than a split, and the log has shed entries of a shard that the engine does
    not know. Repeating the split would bring back only the first data of that shard, at index 1."""
    points = [(shard, *scan.compacted) for shard, scan in found.scans.items()]
    points += [item[2:5] for item in found.unproven if item[0] == form.COMPACTED]
    # The log of a shard that was merged with another one ends without a term.
    shed = {shard for shard, index, term in points if index > 1 and term}
    unknown = shed - sole.applied.keys() - sole.removed
    if sole.has_peers or not unknown:
        return False
    # Ids only grow, so a shard with a lower id than the split's child cannot come from it. The log may keep
    # one that ended while the engine was lost. An entry whose data are not loaded may have any child.
    return any(
        entry.kind == SPLIT
        and entry.index > sole.applied[shard][0]
        and (not entry.data or sole.child_of(entry.data) <= max(unknown))
        for shard, scan in found.scans.items()
        if shard in sole.applied
        for entry in scan.entries
    )


class _Tail:
    """What the readable records say about one shard, in the order in which they were written.

    sole     what is known about this node
    shared   whether the shard had other voters at `applied`
    applied  the last entry that the engine has
    entries  the entries after it; Invariant: their indexes have no gaps
    later    the entries behind the first gap, in order
    reach    the greatest index that the shard's log had
    owed     the index that an earlier start found to be owed after damage, or 0
    is_guess  whether the log may have gone beyond `owed` and `reach`, because that start knew no term of the
              shard, or because the engine or the entries are beyond the limit that recovery has set
    proven   whether a record after the last gap says how far the log went
    in_doubt  whether records are missing behind `entries`, in which another leader may have replaced some
    """

    __slots__ = (
        "applied", "chosen", "entries", "hard_state", "in_doubt", "is_guess", "later", "owed", "proven",
        "reach", "shared", "sole",
    )  # fmt: skip

    def __init__(self, sole: Sole, applied: tuple[Index, Term], *, shared: bool) -> None:
        self.sole = sole
        self.shared = shared
        self.applied = applied
        self.entries: list[Entry] = []
        self.later: list[Entry] = []
        self.hard_state = HardState()
        self.reach = self.owed = self.chosen = 0
        self.proven = True
        self.in_doubt = self.is_guess = False

    @property
    def last(self) -> Index:
        """The index up to which nothing is missing."""
        return self.applied[0] + len(self.entries)

    @property
    def lost(self) -> int:
        """How many entries may be missing. If `owed` is only a guess and the node has peers, this is at least
        one, because an entry that has not arrived yet may have added other voters."""
        least = int(self.is_guess and self.sole.has_peers)
        return max(least, max(self.reach, self.owed) - self.last)

    def begin_half(self) -> None:
        """The shard's first entry stands for its data at a split, which will be applied again."""
        readable, self.entries, self.later = self.entries + self.later, [], []
        self.applied = (1, 1)
        for entry in readable:
            if entry.index > self.last:
                (self.entries if entry.index == self.last + 1 else self.later).append(entry)

    def extend(self, effects: list[bytes]) -> None:
        """Go on with these effects instead of the later entries."""
        known = self.later or self.entries
        term = known[-1].term if known else max(self.applied[1], 1)
        for data in effects:
            self.entries.append(Entry(self.last + 1, term, EFFECTS, data))

    def known_chosen(self) -> Index:
        """The index up to which the entries are chosen. Paxos waits for a removed voter unless they include
        its removal. That was chosen if there are no other nodes, even if only a lost record said so."""
        changes = [entry.index for entry in self.entries if entry.kind == CONFIG]
        removal = changes[-1] if changes and not self.sole.has_peers else 0
        return max(min(self.chosen, self.last), removal)

    def has_voters(self) -> bool:
        """Whether the shard has other voters after its entries."""
        return self._other_voters()[-1]

    def _other_voters(self, *, until_chosen: bool = False) -> list[bool]:
        """Whether the shard has other voters before its entries, and after each of them. With
        `until_chosen`, voters stay as long as their removal is not known to be chosen."""
        found = [self.shared]
        for entry in self.entries:
            has_others = found[-1]
            if entry.kind == CONFIG:
                stay = has_others and until_chosen and entry.index > self.chosen
                has_others = stay or decode_members(entry.data).voters != (self.sole.node,)
            found.append(has_others)
        return found

    def end_doubt(self, term: Term) -> None:
        """The log went on in `term` behind the missing records. Only the leader of a later term can have
        replaced entries. Even then, an entry after which this node is the only voter stays, and so do all
        before it. The others count as missing.

        That includes the entry which removes the last other voter, because a majority of two needs this node.
        With write-all, the other voter can lead without it until that entry is chosen."""
        if self.in_doubt and self.entries and self.entries[-1].term != term:
            others = self._other_voters(until_chosen=self.sole.is_write_all)
            while self.entries and others.pop():
                self.entries.pop()
        self.in_doubt = False

    def take(self, item: form.Item) -> None:
        """Apply an item."""
        kind, entry_kind, shard, a, b, data, _ = item
        if kind == form.HARD:
            self.hard_state = newer(self.hard_state, HardState(a, b))
        elif kind == form.ENTRY:
            self._end(a - 1)
            self.end_doubt(b)
            if a == self.last + 1:
                self.entries.append(Entry(a, b, entry_kind, data))
            elif a > self.last:
                self.later.append(Entry(a, b, entry_kind, data))
            self.reach = a
        elif kind in (form.LAST, form.RESET):
            self._end(a if kind == form.LAST else 0)
            self.reach = a
        elif kind == form.CHOSEN:
            # Behind missing records, this may speak of entries that have replaced these.
            self.end_doubt(self.hard_state.term)
            self.chosen = a
        elif kind == form.DAMAGED:
            self.owed = a
            # The log may name shards that have no replica here. They must not keep it from being mended.
            self.is_guess = not (b or entry_kind) and shard in self.sole.applied
        elif kind == form.HEALED:
            self.owed, self.is_guess = 0, False

    def _end(self, index: Index) -> None:
        """The log had no entry after `index` at this point."""
        del self.entries[max(0, index - self.applied[0]) :]
        while self.later and self.later[-1].index > index:
            self.later.pop()
        self.proven = True


class _Salvage:
    """Reads all records that are valid.

    sequence  number of the last one; `end` is the (segment, offset) after it
    gap       number of the last record that cannot be read, or 0
    """

    def __init__(self, disk: Disk, mark: Mark, found: Found, sole: Sole) -> None:
        self.disk = disk
        self.mark = mark
        self.found = found
        self.sole = sole
        self.tails = {
            shard: _Tail(sole, applied, shared=shard in sole.shared)
            for shard, applied in sole.applied.items()
        }
        self.sequence = 0
        self.end = (0, 0)
        self.gap = 0

    def run(self) -> dict[ShardId, _Tail]:
        numbers = segment_numbers(self.disk)
        limits = segment_limits(self.disk, numbers)
        for number in numbers:
            if limits.get(number) != VOID:
                with SegmentReader(self.disk, number, limits.get(number)) as reader:
                    self._read(reader)
        self._add_mark()
        for tail in self.tails.values():
            tail.in_doubt |= self.mark.sequence > self.sequence
            tail.end_doubt(tail.hard_state.term)
        return self.tails

    def _read(self, reader: SegmentReader) -> None:
        offset = 0
        while (found := reader.next_record(offset)) is not None:
            at, record = found
            _, sequence, payload = record
            offset = at + form.RECORD_HEAD + len(payload)
            if sequence <= self.sequence:
                continue
            if not self._continues(record, at):
                self.gap = sequence - 1
                for tail in self.tails.values():
                    tail.proven, tail.in_doubt = False, True
            self.sequence = sequence
            self.end = (reader.number, offset)
            for item in form.items(payload, 0):
                if item[0] not in (form.ORIGIN, form.AMNESIA):
                    self._tail(item[2]).take(item)

    def _continues(self, record: Record, at: int) -> bool:
        """Whether no record is missing before this one. The first one of a segment repeats what matters of
        earlier segments."""
        if self.sequence == 0:
            return at == 0
        return record[1] == self.sequence + 1 or origin_of(record) == self.end

    def _tail(self, shard: ShardId) -> _Tail:
        tail = self.tails.get(shard)
        if tail is None:
            tail = self.tails[shard] = _Tail(self.sole, (0, 0), shared=False)
            tail.proven = not self.gap  # The lost records may have had all items of the shard.
        return tail

    def _add_mark(self) -> None:
        """Complete what the records say with the mark, and with what recovery knows about the lost bytes."""
        mark, found = self.mark, self.found
        for shard in {**self.sole.applied, **mark.shards, **found.scans}:
            tail = self._tail(shard)
            scan = found.scans.get(shard)
            term, vote, last = mark.shards.get(shard, (0, 0, 0))
            tail.hard_state = newer(tail.hard_state, HardState(term, vote))
            if scan is not None:
                tail.hard_state = newer(tail.hard_state, scan.hard_state)
                # The log was cut off, or its lost records had a snapshot (see Shards._reopen).
                tail.is_guess |= shard in self.sole.applied and 0 < scan.must_reach < tail.last
            if mark.sequence > self.sequence or (not tail.proven and mark.sequence >= self.gap):
                tail.reach = max(tail.reach, last)
            elif not tail.proven and scan is not None:
                tail.reach = max(tail.reach, scan.must_reach)
            elif not tail.proven and not mark.sequence:
                # Neither the mark nor a record names the shard, so the gap may have had its newest entries.
                tail.reach = max(tail.reach, tail.last + 1)
        for shard in self.sole.removed & self.tails.keys():
            # Nothing of it is needed, but the log remembers how far it went.
            tail = self.tails[shard]
            tail.applied = (max(tail.reach, tail.owed), 0)
            tail.entries, tail.later = [], []
