"""Finds the committed entries of a shard on this node: in the log of its replica, or in the history
(storage/history.py). services/history.py asks.

Moves, snapshots and damage leave each node with some stretches of a shard's log. `join` decides where a
reader begins, by the same rule for the stretches of one node and for those of several.
"""

from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial

import msgspec
from msgspec.structs import replace

from quoit.base.checksum import crc32c
from quoit.base.errors import Corruption
from quoit.node.disk import Disk
from quoit.quorum.agreement import GIVE, Entry
from quoit.shard.replica import Replica
from quoit.shard.seeking import Read, first_moment, givers, last_until
from quoit.shard.state import ShardState
from quoit.storage.history_files import OldReader, Run

__all__ = ["Finding", "Found", "LogPart", "Past", "Start", "Stretch", "join"]

_WHOLE = 2
"""A log that begins here or earlier lacks nothing, because the first entry never has effects."""
_NEVER = 1 << 62


class LogPart(msgspec.Struct, frozen=True, array_like=True):
    """The answer to LOG.

    before  CRC32C of the data of the entry before `entries`, or None if that is not at hand
    more    whether later entries may be applied already
    """

    entries: list[Entry]
    before: int | None
    more: bool


class Start(msgspec.Struct, frozen=True, array_like=True):
    """The answer to SEEK.

    after   the index for LOG. The effects up to it are not later than `moment`, and later changes of keys are
    moment  the one that was asked for. For 0, the earliest one for which the node has all later entries
    ended   the shards that this one has taken, and that had effects after `moment`. They may name others
    """

    after: int
    moment: int
    ended: list[int]


class Stretch(msgspec.Struct, frozen=True, array_like=True):
    """What the committed entries from `first` to `last` say about one moment.

    after      the last of them with effects that are not later than the moment, or `first` - 1
    since      no effects up to `after` are later than this. If it is later than the moment, the place of the
               moment may be before the stretch
    has_later  whether it has effects that are later than the moment
    givers     shard -> its last moment, for each TAKE
    give       the index of the GIVE that ends the shard, or 0
    taken      all shards that this one has taken, if the stretch ends in a replica that is up to date
    """

    first: int
    last: int
    after: int
    since: int
    has_later: bool
    givers: dict[int, int]
    give: int
    taken: tuple[int, ...] | None = None

    @property
    def is_final(self) -> bool:
        """Whether no later entry can name a shard that a reader has to know when it begins."""
        return self.give > 0 or self.taken is not None


Finding = LogPart | Start | list[Stretch] | None
"""An answer. If entries are missing, None for LOG, and for SEEK the stretches that the node has."""
Found = Finding | Callable[[], Finding]
"""If old segments have to be read, a function that does so, and may run in another thread."""


def join(stretches: list[Stretch], moment: int, takes: int) -> Start | None:
    """The start for `moment`, if the stretches show its place and all shards that have ended since.

    They show both if they lead from the place to a final stretch without a gap. If they have the TAKE of
    every shard that was ever taken, it is enough that they lead to the next effects.
    See Question for `takes`.
    """
    places = [one.after for one in stretches if one.since <= moment]
    if not places:
        return None
    # Marks and changes of receipts can follow the GIVE that ends the shard. A reader has to begin before that
    # entry, or it would ask for more when the log is over.
    after = reach = min([max(places), *(one.give - 1 for one in stretches if one.give)])
    lasts = {giver: last for one in stretches for giver, last in one.givers.items()}
    named = [set(one.taken) <= set(lasts) for one in stretches if one.taken is not None]
    has_all_takes = takes >= 0 and (all(named) if named else len(lasts) == takes)
    for one in sorted(stretches, key=lambda one: one.first):
        if one.first - 1 <= reach and one.last >= after:
            if one.is_final or (one.has_later and has_all_takes):
                return Start(after, moment, [giver for giver in lasts if lasts[giver] > moment])
            reach = max(reach, one.last)
    return None


class _Live(msgspec.Struct, frozen=True):
    """What a search in the history must know about the replica.

    log        the stretch that its log has
    first      the first moment in its log if that is later than the one asked for, or 0
    landmarks  see Compaction
    state      a copy of its state record
    """

    log: Stretch
    first: int
    landmarks: dict[int, int]
    state: ShardState


class _Reading:
    """Reads entries. `last` is the latest index that was asked for, so after Corruption it names the damaged
    entry."""

    def __init__(self, read: Read) -> None:
        self._read = read
        self.last = 0

    def __call__(self, index: int) -> Entry:
        self.last = index
        return self._read(index)


class Past:
    """One shard on this node, for one question.

    replica  None if there is none, or if its log cannot be trusted now
    leads    whether it has applied all entries that anybody has
    """

    def __init__(self, shard: int, replica: Replica | None, leads: bool, disk: Disk) -> None:
        is_sound = replica is not None and not (replica.core.incomplete or replica.core.damaged)
        self.shard = shard
        self.replica = replica if is_sound else None
        self.leads = leads
        self.disk = disk

    def log_part(self, after: int, bytes_max: int) -> Found:
        """Some of the entries after this index."""
        replica = self.replica
        if replica is None or after + 1 < replica.core.first_index:
            old = self.disk.log.old.reader(self.shard)
            return partial(self._old_part, old, after, bytes_max) if old.runs else None
        core, applied = replica.core, replica.state.applied_index
        if after >= applied and not self.leads:
            return None
        before = None
        if after >= core.first_index:
            with suppress(Corruption):  # The reader does not need this entry.
                before = replica.checksum(after)
        entries = core.entries_between(after + 1, applied + 1, bytes_max)
        more = after + len(entries) < applied if self.leads else not self._ends(entries)
        return LogPart(entries, before, more)

    def _old_part(self, old: OldReader, after: int, bytes_max: int) -> LogPart | None:
        with closing(old), suppress(Corruption):
            before = None
            with suppress(Corruption):
                before = crc32c(old.entry(after).data)
            entries = old.entries(after + 1, bytes_max)
            return LogPart(entries, before, not self._ends(entries))
        return None

    def _ends(self, entries: list[Entry]) -> bool:
        """Whether the shard gives its slots away in one of these entries."""
        return any(entry.kind == GIVE and int(entry.data) != self.shard for entry in entries)

    def start(self, moment: int, takes: int) -> Found:
        """Where the entries after a moment begin. See Question for `takes`."""
        history = self.disk.log.old
        live = self._live(self.replica, moment, takes) if self.replica is not None else None
        if live is not None and live.log.after >= live.log.first:
            return _conclude([live.log], moment, takes)
        old = history.reader(self.shard)
        merges = history.merges(self.shard, 0, _NEVER)

        def search() -> Finding:
            with closing(old):
                return _conclude(self._stretches(old, merges, live, moment), moment, takes)

        return search if old.runs else search()

    def _live(self, replica: Replica, moment: int, takes: int) -> _Live:
        state, read = replica.state, partial(_entry, replica)
        low, high = replica.core.first_index, state.applied_index
        log = self._live_stretch(replica, moment)
        is_behind = takes < 0 or len(state.taken) < takes or state.moment <= moment
        if self.leads or state.given is not None or not is_behind:
            log = replace(log, taken=state.taken)
        # If the log has the place, its oldest entries are not needed, and may be damaged.
        _, first = (first_moment(read, low, high) if log.after < low else None) or (0, 0)
        landmarks = dict(self.disk.compaction.landmarks.get(self.shard, {}))
        return _Live(log, first, landmarks, replace(state))

    def _live_stretch(self, replica: Replica, moment: int) -> Stretch:
        """The stretch of the replica's log. It begins behind damaged entries if the place of the moment is
        still in it then. Raises Corruption otherwise."""
        low, high = replica.core.first_index, replica.state.applied_index
        merges = self.disk.log.old.merges(self.shard, low, high)
        read = _Reading(partial(_entry, replica))
        while True:
            try:
                log = self._stretch(read, low, high, merges, moment)
            except Corruption:
                # A reader from 0 needs the oldest entries, and one of an ended shard needs its GIVE.
                if not moment or replica.state.given is not None:
                    raise
                low = read.last + 1
                continue
            if log.since > moment and low > replica.core.first_index:
                raise Corruption(f"entry {low - 1} is damaged, and may be later than the moment")
            return log

    def _stretch(self, read: Read, low: int, high: int, merges: list[int], moment: int) -> Stretch:
        """Raises Corruption. `merges` has the indexes of all entries GIVE and TAKE, and perhaps others."""
        after = last_until(read, low, high, moment)
        later = first_moment(read, after + 1, high)
        if after >= low:
            _, since = first_moment(read, after, after) or (0, 0)
        elif low <= _WHOLE:
            since = 0
        else:
            since = later[1] - 1 if later else _NEVER  # Moments rise along the log.
        entries = [read(index) for index in merges if low <= index <= high]
        give = next((entry.index for entry in entries if self._ends([entry])), 0)
        return Stretch(low, high, after, since, later is not None, givers(entries), give)

    def _stretches(
        self, old: OldReader, merges: list[int], live: _Live | None, moment: int
    ) -> list[Stretch]:
        """All that this node has. The one with the replica's log is the last."""
        found = []
        for runs in _unbroken(old.runs):
            high = runs[-1].last
            if live is not None and runs[0].first < live.log.first:
                high = min(high, live.log.first - 1)
            if stretch := self._old_stretch(old, runs, high, merges, moment):
                found.append(stretch)
        if live is None:
            return found
        before = next((one for one in found if one.last + 1 == live.log.first), None)
        return [*(one for one in found if one is not before), _with_replica(before, live)]

    def _old_stretch(
        self, old: OldReader, runs: list[Run], high: int, merges: list[int], moment: int
    ) -> Stretch | None:
        """The stretch of these runs up to `high`. Damage makes it begin later, for 0 only with a run."""
        read = _Reading(old.entry)
        for run in runs:
            low = run.first
            while low <= min(run.last, high):
                with suppress(Corruption):
                    return self._stretch(read, low, high, merges, moment)
                low = (read.last if moment else run.last) + 1
        return None


def _with_replica(before: Stretch | None, live: _Live) -> Stretch:
    """The stretch of the replica's log and of the history just `before` it. The replica's state can show that
    the missing entries are older than the stretch alone would say."""
    whole, state, first = live.log, live.state, live.first
    if before is not None:
        first = before.since + 1 if before.has_later else first
        whole = replace(
            whole,
            first=before.first,
            after=before.after,
            since=min(before.since, whole.since),
            has_later=before.has_later or whole.has_later,
            givers=before.givers | whole.givers,
            give=before.give or whole.give,
        )
    if whole.after >= whole.first:
        return whole
    bounds = [whole.since, state.moment]
    bounds += [known for index, known in live.landmarks.items() if index >= whole.after]
    # A shard that has ended may lack its GIVE, for which a reader would wait for ever.
    if first == state.origin and state.given is None and set(state.taken) <= set(whole.givers):
        bounds.append(0)  # The feed's reader refuses IDs from before a restore.
    return replace(whole, since=min(bounds))


def _conclude(stretches: list[Stretch], moment: int, takes: int) -> Start | list[Stretch]:
    """The answer of one node to SEEK."""
    if moment:
        return join(stretches, moment, takes) or stretches
    final = [one for one in stretches if one.is_final and one.since < _NEVER]
    return (join(final[-1:], final[-1].since, takes) if final else None) or []


def _entry(replica: Replica, index: int) -> Entry:
    return replica.core.entries_between(index, index + 1, 0)[0]


def _unbroken(runs: list[Run]) -> list[list[Run]]:
    """The runs in groups without a gap."""
    groups: list[list[Run]] = []
    for run in runs:
        if not groups or groups[-1][-1].last + 1 < run.first:
            groups.append([])
        groups[-1].append(run)
    return groups
