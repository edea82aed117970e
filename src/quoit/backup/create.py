"""Makes a backup of a running store. Nothing stops or is locked for it.

It copies each shard that is not known yet at any time, and then all logs until they have passed one moment.
The shards that splits create are found in the logs. If some slots are unknown at that moment, because a log
was compacted or a shard has ended, their shards get bases, and it begins again with a later moment.
"""

import math
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress

import msgspec

from quoit.backup.archive import OTHER_STORE, Archive, Backup, Piece, Stored, Tip
from quoit.backup.coverage import Span, covered
from quoit.backup.errors import BackupError, Conflict, Damaged, Unavailable, Unreadable
from quoit.backup.source import NO_BACKUP, Gone, Source
from quoit.base.checksum import crc32c
from quoit.base.limits import SLOTS
from quoit.data.effects import decode_effects
from quoit.node.services.history import Head, LogPart
from quoit.quorum.agreement import EFFECTS, EMPTY, GIVE, Entry
from quoit.shard.merging import Take
from quoit.shard.replay import Position, steps

__all__ = ["Progress", "create"]

Progress = Callable[[float, int], None]
"""Is told now and then which part of the work is done, from 0 to 1, and how many bytes that was."""

_OBJECT_BYTES = 4 * 1024 * 1024
_OBJECT_COST = 4096
"""Each object counts as this many bytes more than it has, so that a chain of tiny ones ends, too."""
_CHAIN_BYTES_MIN = 16 * 1024 * 1024
"""A chain ends when it has cost more than this, and more than its full backup."""
_BASES_MAX = 8
"""How often a run begins to copy one shard before it gives up."""
_CATCH_UP_S = 2.0
"""While bases are copied, the logs of the finished ones are read so often, before they are compacted."""
_WRITES_MAX = 1 << 20
"""Hardly any entry raises the write counter by more, and nearly every start of a node does."""


def create(
    source: Source,
    archive: Archive,
    *,
    full: bool = False,
    chain_s: float = math.inf,
    progress: Progress = lambda part, size: None,
    has_full: Callable[[], None] = lambda: None,
) -> Backup:
    """Make a backup and return it. It continues the newest one, unless `full` is set, or the chain is broken,
    larger than a full backup or older than `chain_s`. Raises BackupError, and what Source raises.

    It calls `has_full` when a full backup is complete, because it can still fail after that."""
    ages = archive.ages()
    if ages and not full:
        _check_readable(archive, max(ages))
    last = _to_continue(archive, ages)
    heads = source.begin()
    if last is not None:
        _check_same_store(last, heads)
    archive.claim(_origin(heads))
    if last is not None and not _has_chain(last, ages):
        last, full = None, True
    if last is not None and not last.previous:
        # Its run may have been interrupted before this step. A fault of the old chain must not stop backups.
        with suppress(Conflict, Damaged):
            _close_chain(source, archive, _before(archive, last, ages), last, heads)
    if last is not None and not full:
        is_small = last.more_bytes <= max(last.full_bytes, _CHAIN_BYTES_MIN)
        if is_small and ages[last.full_moment] < chain_s:
            return _Run(source, archive, last, progress).complete(heads)
    backup = _Run(source, archive, None, progress, reuses=not full, after=last).complete(heads)
    has_full()
    try:
        _close_chain(source, archive, last, backup, heads)
    except BackupError as error:
        raise type(error)(
            "the full backup is complete, but the changes between the last backup and this one were not "
            f"copied: {str(error).removeprefix(NO_BACKUP)}"
        ) from error
    return backup


def _check_readable(archive: Archive, newest: int) -> None:
    """Raise Unreadable if the disk cannot read the newest backup. It may be whole, and only it shows whether
    the store was set back."""
    try:
        archive.backup(newest)
    except Unreadable as error:
        raise Unreadable(f"no backup was made: {error}; if that lasts, use --full") from error
    except Damaged:
        return


def _close_chain(
    source: Source, archive: Archive, last: Backup | None, full: Backup, heads: list[Head]
) -> None:
    """Give the chain that ends with `last` the moments until the next one begins, unless it has them."""
    # The full backup may have a gap of its own, if it has used bases of an interrupted run.
    if last is not None and last.moment < (end := full.restores[-1][0] - 1):
        _check_epochs(last, heads)
        closing = _Run(source, archive, last, lambda part, size: None)
        closing.follow_all(end)
        closing.finish(end, heads)


def _before(archive: Archive, full: Backup, ages: dict[int, float]) -> Backup | None:
    """The newest backup before a full one, if it can be continued."""
    earlier = {moment: age_s for moment, age_s in ages.items() if moment < full.moment}
    last = _newest(archive, earlier)
    return last if last is not None and _has_chain(last, earlier) else None


def _newest(archive: Archive, ages: dict[int, float]) -> Backup | None:
    """The newest backup. None if it is damaged, so that the next one does not depend on it."""
    for moment in sorted(ages)[-1:]:
        with suppress(Damaged):
            return archive.backup(moment)
    return None


def _to_continue(archive: Archive, ages: dict[int, float]) -> Backup | None:
    """The newest backup, or a full one that it has overtaken. That one may replace a damaged chain."""
    last = _newest(archive, ages)
    if last is None or last.previous not in ages:
        return last
    # The run that made `last` did not see it, so it was written after the backup that this run continued.
    for moment in sorted(ages, reverse=True):
        if last.full_moment < moment and ages[moment] <= ages[last.previous]:
            with suppress(Damaged):
                if archive.backup(moment).full_moment > last.full_moment:
                    return archive.backup(moment)
    return last


def _has_chain(last: Backup, ages: dict[int, float]) -> bool:
    """False if backups that `last` needs were deleted, for instance by a rule of the bucket. This reads no
    object, so only `verify` finds other damage."""
    return last.full_moment in ages and sum(one >= last.full_moment for one in ages) >= last.length


def _lowest(heads: list[Head]) -> Head:
    """The head of the shard with slot 0, which never ends."""
    return next(head for head in heads if head.position.slot_low == 0)


def _origin(heads: list[Head]) -> int:
    """The number that tells this store from others."""
    return _lowest(heads).origin


def _check_same_store(last: Backup, heads: list[Head]) -> None:
    """Raise Conflict unless the store comes from the one in `last`. Its marks must be new entries with later
    moments then. So each log is read on from its tip, and `_Run._follow` compares the entry there."""
    marks = {head.position.shard: head.position for head in heads}
    copied = [tip.position for tip in last.tips if tip.position.shard in marks]
    is_behind = any(
        marks[at.shard].index <= at.index or marks[at.shard].moment <= at.moment for at in copied
    )
    if _origin(heads) != last.origin or is_behind:
        raise Conflict(OTHER_STORE)
    _check_epochs(last, heads)


def _check_epochs(last: Backup, heads: list[Head]) -> None:
    """Raise Conflict if some slots have a lower epoch than in `last`. The store was then set back to before a
    split or a merge. Asked for the log of a shard that it has never had, it would only answer TRYAGAIN."""
    for copied in (tip.position for tip in last.tips if tip.position.given is None):
        for at in (head.position for head in heads):
            overlaps = at.slot_low <= copied.slot_high and copied.slot_low <= at.slot_high
            if overlaps and at.epoch < copied.epoch:
                raise Conflict(OTHER_STORE)


def _check_not_replaced(earlier: list[Head], heads: list[Head]) -> None:
    """Raise BackupError if the heads cannot follow the earlier ones, because the copy may then come from two
    stores. The next run decides whether the place fits the present store."""
    indexes = {head.position.shard: head.position.index for head in earlier}
    is_behind = any(head.position.index <= indexes.get(head.position.shard, 0) for head in heads)
    if _origin(heads) != _origin(earlier) or is_behind:
        raise BackupError(f"{NO_BACKUP}the store was replaced or set back meanwhile; try again")


def _until_end(shard: int, entries: list[Entry]) -> list[Entry]:
    """The entries until the shard gives its slots away. A mark can follow, whose moment would hide when that
    was."""
    for count, entry in enumerate(entries, 1):
        if entry.kind == GIVE and int(entry.data) != shard:
            return entries[:count]
    return entries


def _may_follow(last: Entry, entry: Entry) -> bool:
    """False if the entry is probably from another past than `last`, which has the index before it.

    A store that was set back has restarted, so it has begun a term and skipped a random number of versions.
    In one log, both happen only with or after the empty entry of a new leader."""
    if entry.term != last.term:
        return entry.term > last.term and entry.kind == EMPTY
    if last.kind == entry.kind == EFFECTS:
        return 0 <= decode_effects(entry.data).seq - decode_effects(last.data).seq <= _WRITES_MAX
    return True


class _CatchUps:
    """Decides when a run that copies bases reads the logs of the finished ones.

    began_s   when the last catch-up began. The next one copies what was written since then
    paused_s  when that catch-up ended, plus the pause that follows a slow one
    """

    def __init__(self, now_s: float) -> None:
        self.began_s = self.paused_s = now_s

    def is_due(self, now_s: float) -> bool:
        """Whether the logs should be read before the next base."""
        return now_s > self.paused_s + _CATCH_UP_S

    def done(self, began_s: float, now_s: float) -> None:
        """Note a catch-up that has just ended."""
        took_s, written_s = now_s - began_s, began_s - self.began_s
        # If it took longer than the writes that it copied, its time would multiply with each shard. So the
        # bases then get as much time.
        self.paused_s = now_s + took_s if took_s > written_s else now_s
        self.began_s = began_s


class _Run:
    """The making of one backup.

    previous  the backup that it continues, or None
    reuses    whether it may use bases that an interrupted run has left. These are later than `after`
    tips      shard -> how far it is copied, for the shards whose logs can be followed
    spans     what is known of the moments after the previous backup
    untaken   shard -> the positions that it had at the ends of its spans
    takes     for each TAKE, its slots from the giver's last moment until the entry
    bases     shard -> how often a base was begun
    size      the size of the objects so far; `part` says which part of the work that is
    """

    def __init__(
        self,
        source: Source,
        archive: Archive,
        previous: Backup | None,
        progress: Progress,
        *,
        reuses: bool = True,
        after: Backup | None = None,
    ) -> None:
        self.source = source
        self.archive = archive
        self.previous = previous
        self.progress = progress
        self.reuses = reuses
        after = after or previous
        self.after = after.moment if after else 0
        self.tips = {tip.position.shard: tip for tip in previous.tips} if previous else {}
        self.spans = list(previous.spans) if previous else []
        self.untaken: dict[int, list[Position]] = {}
        self.takes: list[Span] = []
        self.pieces: list[Piece] = []
        self.bases: Counter[int] = Counter()
        self.size = 0
        self.part = 0.0

    def complete(self, heads: list[Head]) -> Backup:
        """Copy until a moment is complete that is not before any of these heads."""
        end_s = time.monotonic() + self.source.wait_s
        while True:
            moment = max(head.position.moment for head in heads)
            self.follow_all(moment)
            if covered(self._all_spans(), moment, moment):
                backup = self.finish(moment, heads)
                if backup is not None:
                    return backup
            missing = [head for head in heads if head.position.shard not in self.tips]
            if missing:
                self._copy_bases(missing)
                end_s = time.monotonic() + self.source.wait_s
            else:
                self.source.pause(end_s, "the shards change too fast")
            earlier, heads = heads, self.source.heads()
            _check_not_replaced(earlier, heads)

    def finish(self, moment: int, heads: list[Head]) -> Backup | None:
        """Write the backup with this moment, unless it could restore nothing or needs a later moment. Raises
        BackupError if the store is no longer the one that gave these heads."""
        previous, spans = self.previous, self._all_spans()
        restores = covered(spans, previous.moment + 1 if previous else 1, moment)
        if not restores:
            return None
        record = self.source.record()
        if self.source.may_be_replaced:
            # Only a mark can tell. It needs a leader, without which the backup could otherwise end.
            _check_not_replaced(heads, [self.source.mark(_lowest(heads).position.shard)])
        cost = sum(piece.size + _OBJECT_COST * len(piece.objects) for piece in self.pieces)
        backup = Backup(
            moment=moment,
            previous=previous.moment if previous else 0,
            full_moment=previous.full_moment if previous else moment,
            length=previous.length + 1 if previous else 1,
            origin=_origin(heads),
            restores=restores,
            pieces=self.pieces,
            tips=[tip for tip in self.tips.values() if not self._has_ended(tip.position, moment)],
            spans=[span for span in spans if span.last >= moment],
            full_bytes=previous.full_bytes if previous else cost,
            more_bytes=previous.more_bytes + cost if previous else 0,
            users=record.users,
            settings=record.settings,
        )
        if not self.archive.add(backup):
            return None
        self.progress(1.0, self.size)
        return backup

    # What is known

    def _know(self, at: Position, first: int, last: int) -> None:
        """The slots that the shard has at `at` are known from the moment `first` to `last`."""
        if at.given is None:
            self.spans.append(Span(at.slot_low, at.slot_high, first, last))
        self.untaken.setdefault(at.shard, []).append(msgspec.structs.replace(at, moment=last))

    def _all_spans(self) -> list[Span]:
        """`spans`, and those of slots that were given away. These stay as they are until they are taken."""
        spans = list(self.spans)
        for take in sorted(self.takes, key=lambda span: span.first):
            # The giver's log may be gone, but that does not matter if it has had no more effects.
            if any(span.has_start_of(take) for span in spans):
                spans.append(take)
        for tip in self.tips.values():
            giver = tip.position
            if giver.given is not None:
                taker, low, high = giver.given
                before = [at for at in self.untaken.get(taker, ()) if giver.shard not in at.taken]
                last = max((at.moment for at in before), default=giver.moment)
                spans.append(Span(low, high, giver.moment, last))
        return spans

    def _has_ended(self, at: Position, moment: int) -> bool:
        """Whether the run after the backup with this moment has no use for the shard's tip."""
        if at.given is None:
            return False
        taker = self.tips.get(at.given[0])
        if taker is None:
            # A split after the moment may have created the taker. Only the next run finds it then.
            return at.moment < moment
        return at.shard in taker.position.taken

    def _put(self, name: str, value: object) -> Stored:
        stored = self.archive.put(name, value)
        self.size += stored.size
        self.progress(self.part, self.size)
        return stored

    # Logs

    def follow_all(self, moment: int, *, marks: bool = True) -> None:
        """Copy all logs until they have passed the moment, or as far as they go. With `marks`, a shard that
        has not reached the moment is asked to write an entry."""
        followed: dict[int, int] = {}
        while waiting := [one for one in self._goals(moment) if one not in followed.items()]:
            for shard, goal in waiting:
                followed[shard] = goal
                try:
                    self._follow(shard, goal, marks=marks)
                except Gone:
                    del self.tips[shard]
                if not self.bases:
                    self.part = max(self.part, len(followed) / (len(self.tips) + len(followed)))

    def _goals(self, moment: int) -> list[tuple[int, int]]:
        """The arguments of `_follow` for each shard. One that was taken is copied to its end, because the
        next run would not know when that happened."""
        taken = {giver for tip in self.tips.values() for giver in tip.position.taken}
        return [(shard, 0 if shard in taken else moment) for shard in self.tips]

    def _follow(self, shard: int, moment: int, *, marks: bool) -> None:
        """Copy the log until it has passed the moment; with 0, until its present end."""
        end_s = time.monotonic() + self.source.wait_s
        start = self.tips[shard].position
        entries: list[Entry] = []
        size, marked = 0, False
        try:
            while (tip := self.tips[shard]).position.given is None:
                if moment and tip.position.moment >= moment:
                    break
                part = self.source.log(shard, tip.position.index)
                self._check_continues(tip, part)
                new = _until_end(shard, part.entries)
                self._advance(tip, new)
                entries += new
                size += sum(len(entry.data) for entry in new)
                at = self.tips[shard].position
                if size >= _OBJECT_BYTES:
                    self._put_log(start, entries)
                    start, entries, size = at, [], 0
                if part.more:
                    end_s = time.monotonic() + self.source.wait_s
                elif not marks or at.moment >= moment or at.given is not None:
                    break
                else:
                    if marked:
                        self.source.pause(
                            end_s, f"shard {shard} does not reach the backup's moment"
                        )
                    with suppress(Gone):  # If the shard has just ended, its log has the rest.
                        self.source.mark(shard)
                    marked = True
        except Gone:
            self._put_log(start, entries)
            raise
        self._put_log(start, entries)

    def _check_continues(self, tip: Tip, part: LogPart) -> None:
        """Raise Conflict if the store has another entry at the tip. If it cannot read that entry, raise Gone
        if the next one does not fit. That is no proof, so the shard only gets a new base."""
        if tip.check is None:
            return
        if part.before is not None:
            if part.before != tip.check:
                raise Conflict(OTHER_STORE)
        elif part.entries:
            last = self._entry_at(tip)
            if last is not None and not _may_follow(last, part.entries[0]):
                raise Gone(f"shard {tip.position.shard} may have been set back")

    def _entry_at(self, tip: Tip) -> Entry | None:
        """The entry at the tip, if the previous backup has copied it and its object is whole."""
        if self.previous is not None and tip in self.previous.tips:
            for piece in reversed(self.previous.pieces):
                if piece.start.shard == tip.position.shard and piece.base is None:
                    with suppress(Damaged):
                        return self.archive.get(piece.objects[0], list[Entry])[-1]
                    break
        return None

    def _advance(self, tip: Tip, entries: list[Entry]) -> None:
        """Note what the entries after `tip` say about the slots."""
        if not entries:
            return
        at, first = tip.position, tip.position.moment
        for after, what in steps(at, entries):
            if after.epoch != at.epoch:
                self._know(at, first, after.moment)
                first = after.moment
            if isinstance(what, Position) and what.shard not in self.tips:
                self.tips[what.shard] = Tip(what)
                self._know(what, what.moment, what.moment)
            elif isinstance(what, Take):
                self.takes.append(Span(what.slot_low, what.slot_high, what.moment, after.moment))
            at = after
        self._know(at, first, at.moment)
        self.tips[at.shard] = Tip(at, crc32c(entries[-1].data))

    def _put_log(self, start: Position, entries: list[Entry]) -> None:
        if entries:
            name = f"{start.shard}/log-{entries[0].index:016d}-{entries[-1].index:016d}"
            moment = self.tips[start.shard].position.moment
            self.pieces.append(Piece(start, moment, [self._put(name, entries)]))

    # Bases

    def _copy_bases(self, heads: list[Head]) -> None:
        catch_ups = _CatchUps(time.monotonic())
        for number, head in enumerate(heads):
            shard = head.position.shard
            if number and catch_ups.is_due(began_s := time.monotonic()):
                # A log can grow faster than it is copied, so only a fixed moment ends this.
                with suppress(Gone):
                    self.follow_all(self.source.mark(shard).position.moment, marks=False)
                    catch_ups.done(began_s, time.monotonic())
            if shard in self.tips:
                continue
            self.bases[shard] += 1
            if self.bases[shard] > _BASES_MAX:
                raise Unavailable(
                    f"no backup was made: shard {shard} was copied {_BASES_MAX} times, and each time a node "
                    "failed, or its log was compacted before the copy had caught up"
                )
            with suppress(Gone):
                base = self._left_base(head) or self._copy_base(shard, number, len(heads))
                self.pieces.append(base)
                self.tips[shard] = Tip(base.start)
                self._know(base.start, base.moment, base.moment)

    def _left_base(self, head: Head) -> Piece | None:
        """A base that an interrupted run has left, if it is whole and the log still continues it."""
        shard = head.position.shard
        if not self.reuses or self.bases[shard] > 1:
            return None
        with suppress(Damaged, Gone):
            base = self.archive.newest_base(shard)
            if base is None or base.base is None or base.base.origin != head.origin:
                return None
            is_used = any(piece.start.shard == shard for piece in self.pieces)
            # A restore takes a shard's pieces in their order, so none may go back behind the ones before it.
            tips = self.previous.tips if self.previous else []
            copied = next((tip.position.index for tip in tips if tip.position.shard == shard), 0)
            fits = base.moment > self.after and copied <= base.start.index < head.position.index
            if fits and not is_used and self._has_been_at(base.base):
                for stored in base.objects:
                    self.archive.get(stored, msgspec.Raw)
                return base
        return None

    def _has_been_at(self, head: Head) -> bool:
        """Whether the shard's last effects up to the head's index have led to this head. Raises Gone.

        A store that was set back to an older copy has other entries at the same indexes. After a clock was
        ahead, they can have the same moments, but each run of a node has other write counters."""
        at = head.position
        for after in reversed(range(at.index)):
            entries = self.source.log(at.shard, after).entries
            if entries and entries[0].kind == EFFECTS:
                effects = decode_effects(entries[0].data)
                return effects.moment == at.moment and effects.seq == head.seq
        return False

    def _copy_base(self, shard: int, number: int, count: int) -> Piece:
        """Copy a shard, which is that with this number among `count` that have to be copied."""
        objects: list[Stored] = []
        records: list[tuple[bytes, bytes]] = []
        size, cursor = 0, None
        while True:
            part = self.source.base(shard, cursor)
            at, cursor = part.head.position, part.cursor
            if at.given is not None:
                raise Gone(f"shard {shard} has given its slots away")
            records += part.records
            size += sum(len(key) + len(value) for key, value in part.records)
            if records and (size >= _OBJECT_BYTES or cursor is None):
                slot = min(int.from_bytes(records[-1][0][2:4], "big"), SLOTS)
                done = max(0, slot - at.slot_low) / (at.slot_high - at.slot_low + 1)
                self.part = max(self.part, (number + min(done, 1)) / count)
                digest = self.archive.fingerprint(records)
                objects.append(self._put(f"{shard}/part-{at.index:016d}-{digest}", records))
                records, size = [], 0
            if cursor is None:
                base = Piece(at, at.moment, objects, part.head)
                self.archive.add_base(base)
                return base
