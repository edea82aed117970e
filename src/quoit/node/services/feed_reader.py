"""Merges the logs of all shards into one sequence of changes, for the feed (feed.py).

A change has the place (moment, shard << 24 | number within its entry), which is the same on every node. A
reader hands out a change only when every shard has passed its moment, so nothing can turn up before it later.
It asks for marks (shard/intents.py) only if it has something to hand out.

A reader begins with shards that together have all slots, and with those that they have taken since its place.
From there, each split names another shard to read, and each GIVE ends one.

The methods that need answers are generators. They yield questions for the History service and receive the
replies. If they yield none, they go on at the next tick. They may be abandoned at any `yield`.
"""

from bisect import bisect_right
from collections.abc import Callable, Generator, Iterable
from itertools import islice
from typing import NamedTuple, TypeVar

import msgspec

from quoit.base.limits import SLOTS
from quoit.data.effects import Effects
from quoit.data.keys import HEAD_BYTES, MAIN
from quoit.data.record import STRING, TYPE, TYPE_NAMES, decode_record
from quoit.node.services.history import LOG, PASS, SEEK, Head, LogPart, Question, Start
from quoit.shard.merging import Take
from quoit.shard.replay import Position, steps
from quoit.wire import resp

__all__ = [
    "FIRST",
    "HEAD",
    "LAST",
    "TICK_BYTES",
    "Asking",
    "Change",
    "FeedReader",
    "Gone",
    "Place",
    "Stalled",
    "index_of",
    "progress",
]

Place = tuple[int, int]
T = TypeVar("T")
Asking = Generator[list[Question], list[bytes], T]

HEAD = -1
"""The kind of a question that is answered like PASS, but writes nothing. The feed answers it itself."""
FIRST = -1
"""The place before all changes of a moment. No ID has it, so it shows that the client has named a time."""
LAST = (1 << 40) - 1
"""The place behind all changes of a moment."""

TICK_BYTES = 128 * 1024
"""After looking through so much of the logs, the readers of a node pause until the next tick."""

_VALUE_BYTES_MAX = 4096
_REPLY_BYTES = 1024 * 1024
"""A reply ends with the change that exceeds this size. With so much, a reader reads only shards that lag."""
_ENTRY_REPLIES = 4
"""A reader collects about so many replies from one entry, and reads the entry again for the rest."""
_SLOW_NAMES_BYTES = 1024 * 1024
"""A reader with a slow pattern matches so many bytes of an entry's names, and reads it again for the rest."""
_CHANGE_BYTES = 200
"""About what a change takes besides its fields."""
_ROUNDS_MAX = 16
"""After so many parts of each log, a reader says how far it has got, even if nothing has matched."""
_QUIET_US = 60_000_000
_ENDLESS = 1 << 62
_PROGRESS = resp.bulk_array((b"progress", b"1"))


class Gone(Exception):
    """The store no longer has the changes that would come next."""


class Stalled(Exception):
    """A shard does not answer now. The reader has lost nothing."""


class Change(NamedTuple):
    """An entry of the stream. `fields` are in RESP. `key` is None if it is not about one key."""

    place: Place
    key: bytes | None
    fields: bytes

    @property
    def is_flush(self) -> bool:
        return self.key is None and self.fields != _PROGRESS


def progress(place: Place) -> Change:
    """An entry that only has a newer ID."""
    return Change(place, None, _PROGRESS)


def index_of(reply: bytes) -> int | None:
    """The index in a reply to HEAD, or None if the reply is an error."""
    return None if reply[:1] == b"-" else _decode(reply, Head).position.index


class _Cursor(msgspec.Struct):
    """How far one shard was read.

    at     its `index` is the last entry that was read, and all later effects come after its `moment`
    known  the children of the splits up to this index were found when the reader began
    cut    if only a part of the next entry was collected, the place at which that part ends
    """

    at: Position
    known: int
    cut: Place | None = None

    @property
    def reach(self) -> Place:
        """The place up to which the shard's changes were collected."""
        return self.cut or (self.at.moment, LAST)


class FeedReader:
    """The changes of the wanted keys of one database.

    told     the place that the client knows; (0, 0) stands for the oldest one
    after    all changes up to this place were handed out
    cursors  shard -> how far it was read; empty if the reader has to find its place first
    found    the changes behind `after` that were read, in order; size: about how much memory they take
    written  the latest moment at which any key was seen to change
    begun    the earliest moment that may be in an ID. A merge can bring an earlier one from before a restore
    is_ours  whether `told` is known to be a place in the history of this store
    is_slow  whether `wants` may read names byte by byte
    missed   whether the latest look has found that entries are missing
    scanned  how many bytes of the logs it has looked through
    """

    def __init__(
        self,
        shards: Callable[[], list[int]],
        db: int,
        wants: Callable[[bytes], bool],
        place: Place,
        *,
        is_ours: bool,
        is_slow: bool,
    ) -> None:
        self.shards = shards
        self.db = db
        self.prefix = MAIN + bytes((db,))
        self.wants = wants
        self.told = self.after = place
        self.begun = place[0] or _ENDLESS
        self.is_ours = is_ours
        self.is_slow = is_slow
        self.cursors: dict[int, _Cursor] = {}
        self.found: list[Change] = []
        self.size = self.written = self.scanned = 0
        self.missed = False

    def present(self) -> Asking[list[Change]]:
        """An entry whose ID lies between all that can be read now and all that is not committed yet."""
        # The replies bring this node every leader's latest moment, and its next frames pass that on.
        # Otherwise a mark could come before an acknowledged write of a leader whose clock is ahead.
        # The replies must cover all slots, because this node may not have heard of a split yet.
        yield from self._heads(HEAD)
        heads = yield from self._heads(PASS)
        self.told = self.after = (min(head.position.moment for head in heads), LAST)
        return [progress(self.told)]

    def read(self, count: int, wall_us: int) -> Asking[list[Change]]:
        """The next changes, at most `count`. Raises Gone and Stalled."""
        if self.cursors or self.after[0]:
            return (yield from self._next(count, wall_us))
        try:
            return (yield from self._next(count, wall_us))
        except Gone:
            if self.missed:
                raise
            self.missed = True
        except Stalled:
            pass
        # The node with the oldest changes may have failed. The client has none yet, so it can begin later.
        self.cursors, self.found, self.size, self.after = {}, [], 0, self.told
        raise Stalled

    def _next(self, count: int, wall_us: int) -> Asking[list[Change]]:
        if not self.cursors:
            yield from self._begin()
        try:
            changes = yield from self._read(count, wall_us)
            self.missed = False
        except Stalled:
            changes = self._take(count)
            if not changes:
                raise
        except Gone:
            changes = self._take(count)
            if not changes:
                if self.missed:
                    raise  # A search does not see damage in the middle of a segment.
                # The missing entries may be from before `after`. Another search will show.
                self.cursors, self.found, self.size, self.missed = {}, [], 0, True
                raise Stalled from None
        if changes:
            self.told = changes[-1].place
        return changes

    # Finding the place

    def _heads(self, kind: int) -> Asking[list[Head]]:
        heads = yield from _ask_heads(kind, self.shards())
        ranges = [(head.position.slot_low, head.position.slot_high + 1) for head in heads]
        if [0, *(end for _, end in ranges)] != [*(low for low, _ in ranges), SLOTS]:
            raise Stalled  # Slots are changing hands.
        taken = {giver for head in heads for giver in head.position.taken}
        if any(head.position.shard in taken for head in heads):
            raise Stalled  # It has ended since its reply, and a new shard has its slots.
        return heads

    def _begin(self) -> Asking[None]:
        heads = yield from self._heads(HEAD)
        moment, rest = self.after
        origin = min((head.origin for head in heads if head.origin), default=_ENDLESS)
        live = {head.position.shard: head.position for head in heads}
        if 0 < moment < origin and not self.is_ours:
            # An ID from before the origin belongs to another store, but a time belongs to none.
            if rest != FIRST or not (yield from self._was_empty(live, moment)):
                yield from self._check_ended_shards(live, moment)
        self.is_ours = True
        if moment:
            starts = yield from self._seek(live, moment if rest == LAST else moment - 1)
        else:
            starts = yield from self._seek(live, 0)
            if oldest := max(start.moment for start in starts.values()):
                self.after = (oldest, LAST)
                starts = yield from self._seek(live, oldest)
        for shard, start in starts.items():
            # A split or merge after the heads were read must not be left out.
            known = live[shard].index if shard in live else _ENDLESS
            self.cursors[shard] = _Cursor(Position(shard, min(start.after, known), 0, -1), known)

    def _was_empty(self, live: dict[int, Position], moment: int) -> Asking[bool]:
        """Whether the logs show that the store had no data before `moment`. The first entry of a log never
        has effects, and restored data count as a later one. Raises Gone."""
        starts = yield from self._seek(live, moment - 1)
        return all(start.after <= 1 for start in starts.values())

    def _check_ended_shards(self, live: dict[int, Position], moment: int) -> Asking[None]:
        """Raise Gone unless a shard that has ended shows that the store's history had begun at `moment`.
        A taker does not inherit the origin of its giver.

        The oldest start of a taker that has moved may lie after the merge. A search for the moment itself
        also asks its former nodes, and finds the entry from which an ID has that moment."""
        if any(at.taken for at in live.values()):
            for since in (0, moment - 1):
                starts = yield from self._seek(live, since)
                for shard in starts:
                    if shard not in live:
                        first = yield from _first_moment(shard, starts[shard].after)
                        if 0 < first <= moment:
                            return
        raise Gone

    def _seek(self, live: dict[int, Position], moment: int) -> Asking[dict[int, Start]]:
        """Where to begin in all shards that have effects after `moment`."""
        starts: dict[int, Start] = {}
        takers: dict[int, int] = {}
        shards = list(live)
        while shards:
            asked, shards = shards, []
            replies = yield [Question(SEEK, shard, moment) for shard in asked]
            for shard, reply in zip(asked, replies, strict=True):
                if not moment and shard in takers and reply.startswith(b"-GONE"):
                    taker = takers[shard]
                    last = yield from _last_moment(shard, taker, starts[taker].after)
                    starts[shard] = Start(0, last, [])
                    continue
                starts[shard] = _decode(reply, Start)
                for giver in starts[shard].ended:
                    if shard not in live or giver in live[shard].taken:
                        takers[giver] = shard
                        shards.append(giver)
        return starts

    # Reading

    @property
    def passed(self) -> int:
        """The moment up to which all shards were read."""
        return min(cursor.at.moment for cursor in self.cursors.values())

    @property
    def _reach(self) -> Place:
        """The place up to which the changes of all shards were collected."""
        return min(cursor.reach for cursor in self.cursors.values())

    def _ready(self) -> int:
        """How many of the changes that were found may be handed out."""
        return bisect_right(self.found, self._reach, key=lambda change: change.place)

    def _read(self, count: int, wall_us: int) -> Asking[list[Change]]:
        finished: set[int] = set()
        rounds = 0
        has_marked = False
        is_quiet = 0 < self.told[0] < wall_us - _QUIET_US
        while True:
            ready, passed, reach = self._ready(), self.passed, self._reach
            is_full = self.size > _REPLY_BYTES or len(self.found) >= count
            # A client without an ID would have all of this read again with its next command.
            is_tired = rounds >= _ROUNDS_MAX or (not (self.told[0] or self.found) and rounds > 2)
            if ready >= count or (ready and (is_tired or self.size > _REPLY_BYTES)):
                return self._take(count)
            if is_tired and passed > self.after[0] and passed >= self.begun:
                break
            unread = [
                shard
                for shard, cursor in self.cursors.items()
                if shard not in finished and (cursor.reach == reach or not is_full)
            ]
            if unread:
                if rounds >= _ROUNDS_MAX and self.written >= self.after[0]:
                    # An idle shard would hold the reply back until all others are read to their ends.
                    # No mark reaches an ID in the future, so busy shards would get marks in turn for ever.
                    yield from self._mark(finished, self.written)
                finished |= yield from self._read_parts(unread)
                rounds += 1
                if not finished.issuperset(unread):
                    yield []  # Other clients go first.
                continue
            if ready and (has_marked or ready == len(self.found)):
                return self._take(count)
            goal = self.found[-1].place[0] if self.found else 0
            if (is_quiet or is_tired) and self.written > self.told[0]:
                goal = max(goal, self.written)
            if goal <= passed or (has_marked and not self.found):
                break
            yield from self._mark(finished, goal)
            has_marked = True
        self.after = max(self.after, (passed, LAST))
        if passed < self.begun:
            return []
        return [progress(self.after)] if (is_quiet or is_tired) and passed > self.told[0] else []

    def _mark(self, finished: set[int], goal: int) -> Asking[None]:
        """Ask the finished shards that have not reached this moment for marks, and remove them from
        `finished`."""
        lagging = [shard for shard in self.cursors if self.cursors[shard].at.moment < goal]
        yield from _ask_heads(PASS, [shard for shard in lagging if shard in finished])
        finished.difference_update(lagging)

    def _read_parts(self, shards: list[int]) -> Asking[set[int]]:
        """Read on in these shards. Returns those that have nothing more now."""
        replies = yield [Question(LOG, shard, self.cursors[shard].at.index) for shard in shards]
        for reply in replies:
            _check(reply)
        finished, paused_at = set(), self.scanned
        for shard, reply in zip(shards, replies, strict=True):
            if self.scanned - paused_at >= TICK_BYTES:
                self.found.sort(key=lambda change: change.place)
                paused_at = self.scanned
                yield []
            self.scanned += len(reply)
            cursor, part = self.cursors[shard], _decode(reply, LogPart)
            if not part.more:
                finished.add(shard)
            for at, what in steps(cursor.at, part.entries):
                if isinstance(what, Effects):
                    self.begun = min(self.begun, what.moment or _ENDLESS)
                    cursor.cut = self._collect(shard, what, max(self.after, cursor.cut or (0, 0)))
                    if cursor.cut is not None:
                        finished.discard(shard)
                        break
                cursor.at = at
                if isinstance(what, Position) and at.index > cursor.known:
                    self.cursors[what.shard] = _Cursor(what, 0)
                elif at.given is not None:
                    del self.cursors[shard]
                    break
        self.found.sort(key=lambda change: change.place)
        return finished

    def _collect(self, shard: int, effects: Effects, after: Place) -> Place | None:
        """Add the changes behind `after` to `found`. If they are too many, or take too long to find, returns
        where it has stopped."""
        if effects.moment and (effects.items or effects.ranges):
            self.written = max(self.written, effects.moment)
            if effects.moment < after[0]:
                return None
            size_max = self.size + _ENTRY_REPLIES * _REPLY_BYTES
            skipped = max(0, after[1] - (shard << 24)) if after[0] == effects.moment else 0
            for number, key, fields in self._changes(effects, skipped):
                place = (effects.moment, shard << 24 | number)
                if not fields:
                    return place
                if place > after:
                    self.found.append(Change(place, key, resp.bulk_array(fields)))
                    self.size += _size(self.found[-1])
                    if self.size > size_max:
                        return place
        return None

    def _changes(
        self, effects: Effects, skipped: int
    ) -> Iterable[tuple[int, bytes | None, list[bytes]]]:
        """(number within the entry, key, fields) of the changes that are wanted, without the first items. If
        it stops early, the last one has only the number of the last item that it has looked at."""
        for low, end in effects.ranges:
            if low.startswith(self.prefix):
                slots = (int.from_bytes(low[2:], "big"), int.from_bytes(end[2:], "big") - 1)
                if self.db:
                    # Its home slot has all keys, whatever their own slots are.
                    slots = (0, SLOTS - 1)
                yield 0, None, [b"type", b"flush", b"slots", b"%d-%d" % slots]
        names = 0
        for number, (physical, raw) in islice(enumerate(effects.items.items(), 1), skipped, None):
            if physical.startswith(self.prefix) and self.wants(key := physical[HEAD_BYTES:]):
                fields = [b"key", key, b"type", TYPE_NAMES[raw[0] & TYPE] if raw else b"none"]
                record = decode_record(raw) if raw else None
                if record and record.type == STRING and len(record.payload) <= _VALUE_BYTES_MAX:
                    fields += (b"value", record.payload)
                yield number, key, fields
            if self.is_slow and physical.startswith(self.prefix):
                names += len(physical)
                if names >= _SLOW_NAMES_BYTES:
                    yield number, None, []
                    return

    def _take(self, count: int) -> list[Change]:
        """Hand out the first changes that are ready."""
        taken, size = [], 0
        for change in self.found[: min(count, self._ready())]:
            if size > _REPLY_BYTES:
                break
            taken.append(change)
            size += _size(change)
            self.after = change.place
        del self.found[: len(taken)]
        self.size -= size
        return taken


def _ask_heads(kind: int, shards: list[int]) -> Asking[list[Head]]:
    """The shards' answers to HEAD or PASS. Raises Stalled."""
    replies = yield [Question(kind, shard) for shard in shards]
    try:
        return [_decode(reply, Head) for reply in replies]
    except Gone:
        raise Stalled from None  # A shard has just ended, and its log may well be there.


def _first_moment(shard: int, index: int) -> Asking[int]:
    """The moment of the first effects after `index`, or 0 if there are none or the log is gone."""
    at = Position(shard, index, 0, -1)
    while True:
        (reply,) = yield [Question(LOG, shard, at.index)]
        if reply.startswith(b"-GONE"):
            return 0
        part = _decode(reply, LogPart)
        for step in steps(at, part.entries):
            at, what = step
            if isinstance(what, Effects) and what.moment:
                return what.moment
        if not part.more:
            return 0
        yield []


def _last_moment(giver: int, taker: int, index: int) -> Asking[int]:
    """The last moment of a shard whose log is gone, from the entry after `index` that has taken it."""
    at = Position(taker, index, 0, -1)
    while True:
        (reply,) = yield [Question(LOG, taker, at.index)]
        part = _decode(reply, LogPart)
        for step in steps(at, part.entries):
            at, what = step
            if isinstance(what, Take) and what.giver == giver:
                return what.moment
        if not part.more:
            raise Stalled
        yield []


def _size(change: Change) -> int:
    return _CHANGE_BYTES + len(change.fields)


def _check(reply: bytes) -> None:
    if reply[:1] == b"-":
        raise Gone if reply.startswith(b"-GONE") else Stalled


def _decode(reply: bytes, kind: type[T]) -> T:
    _check(reply)
    return msgspec.msgpack.decode(reply[reply.index(b"\n") + 1 : -2], type=kind)
