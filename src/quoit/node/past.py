"""Finds the committed entries of a shard on this node: in the log of its replica, or in the history
(storage/history.py). services/history.py asks."""

from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial

import msgspec

from quoit.base.checksum import crc32c
from quoit.base.errors import Corruption
from quoit.node.disk import Disk
from quoit.quorum.agreement import GIVE, Entry
from quoit.shard.replica import Replica
from quoit.shard.seeking import first_moment, givers_after, last_until
from quoit.shard.state import ShardState
from quoit.storage.history_files import OldReader, Run

__all__ = ["Found", "LogPart", "Past", "Start"]

_WHOLE = 2
"""A log that begins here or earlier lacks nothing, because the first entry never has effects."""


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


Found = LogPart | Start | Callable[[], LogPart | Start | None] | None
"""An answer, or None if entries are missing. If old segments have to be read for that, a function that does
so, and may run in another thread."""


class _Live(msgspec.Struct, frozen=True):
    """What a search in the history must know about the replica.

    oldest     all entries after this moment are in its log
    merges     the entries GIVE and TAKE in its log
    landmarks  see Compaction
    first      the first moment in its log, or 0
    state      a copy of its state record
    """

    first_index: int
    oldest: int
    merges: list[Entry]
    landmarks: dict[int, int]
    first: int
    state: ShardState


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
        before = crc32c(_entry(replica, after).data) if after >= core.first_index else None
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
        replica, history, live = self.replica, self.disk.log.old, None
        if replica is not None:
            state = replica.state
            is_behind = takes < 0 or len(state.taken) < takes or state.moment <= moment
            if is_behind and not self.leads and state.given is None:
                return None
            low, high, read = (
                replica.core.first_index,
                state.applied_index,
                partial(_entry, replica),
            )
            merges = [read(index) for index in history.merges(self.shard, low, high)]
            after = last_until(read, low, high, moment)
            if after >= low:
                return self._start_after(after, moment, merges)
            _, first = first_moment(read, low, high) or (0, 0)
            oldest = first - 1 if first else state.moment
            landmarks = dict(self.disk.compaction.landmarks.get(self.shard, {}))
            live = _Live(low, oldest, merges, landmarks, first, msgspec.structs.replace(state))
        old = history.reader(self.shard)
        runs = _unbroken(old.runs, live.first_index if live else None)
        indexes = history.merges(self.shard, runs[0].first, runs[-1].last) if runs else []
        search = partial(self._search, old, runs, indexes, live, moment)
        if live is not None and moment and len(runs) < len(old.runs):
            known = history.merges(self.shard, 0, live.first_index - 1)
            is_whole = partial(_has_all_merges, live.state)
            return lambda: search() or _start_before_gap(old, known, live.merges, is_whole, moment)
        if live is None and moment and runs:
            # The copy has moved away, so the later entries are on other nodes.
            known = history.merges(self.shard, 0, runs[-1].last)
            is_whole = partial(_has_takes, takes)
            return lambda: search() or _start_before_gap(old, known, [], is_whole, moment)
        return search if runs else search()

    def _start_after(self, index: int, moment: int, merges: list[Entry]) -> Start:
        """Marks and changes of receipts can follow the GIVE that ends the shard. A reader has to begin
        before that entry, or it would ask for more when the log is over."""
        bounds = [entry.index - 1 for entry in merges if self._ends([entry])]
        return Start(min([index, *bounds]), moment, givers_after(merges, moment))

    def _search(
        self, old: OldReader, runs: list[Run], merges: list[int], live: _Live | None, moment: int
    ) -> Start | None:
        with closing(old):
            # Damage makes the history begin later.
            for skipped in range(len(runs) + 1):
                with suppress(Corruption):
                    return self._start_in(old, runs[skipped:], merges, live, moment)
        return None

    def _start_in(
        self, old: OldReader, runs: list[Run], indexes: list[int], live: _Live | None, moment: int
    ) -> Start | None:
        if live is not None:
            low, high = runs[0].first if runs else live.first_index, live.first_index - 1
        elif runs:
            low, high = runs[0].first, runs[-1].last
        else:
            return None
        merges = [old.entry(index) for index in indexes if low <= index <= high]
        if live is not None:
            merges += live.merges
        elif not self._ends(merges):
            return None  # Later entries are missing here, and might name shards that have ended.
        after = last_until(old.entry, low, high, moment)
        if after < low and low > _WHOLE:
            first = first_moment(old.entry, low, high)
            bounds = [first[1] - 1] if first else []
            if live is not None:
                bounds.append(live.oldest)
                bounds += [known for index, known in live.landmarks.items() if index >= low - 1]
                if _lacks_nothing(live.state, first[1] if first else live.first, merges):
                    # The feed's reader refuses IDs from before a restore.
                    bounds.append(0)
            if not bounds or 0 < moment < min(bounds):
                return None
            moment = moment or min(bounds)
        return self._start_after(after, moment, merges)


def _start_before_gap(
    old: OldReader,
    indexes: list[int],
    later: list[Entry],
    is_whole: Callable[[list[Entry]], bool],
    moment: int,
) -> Start | None:
    """The start among entries that a gap follows, as it does after a snapshot or a move. LOG looks for the
    rest on the other nodes. Returns None unless a node without the gap would give the same answer.

    indexes   those of the merges in the history; `later` are the merges in the replica's log
    is_whole  whether some merges are all that the shard has had
    """
    with closing(old), suppress(Corruption):
        kept = [one for one in indexes if any(run.first <= one <= run.last for run in old.runs)]
        merges = [*map(old.entry, kept), *later]
        if not is_whole(merges):
            return None
        earlier = old.runs
        while runs := _unbroken(earlier, None):
            low, high = runs[0].first, runs[-1].last
            after = last_until(old.entry, low, high, moment)
            if after >= low or low <= _WHOLE:
                if first_moment(old.entry, after + 1, high) is None:
                    return None  # The place may be in the gap.
                return Start(after, moment, givers_after(merges, moment))
            earlier = earlier[: -len(runs)]
    return None


def _has_all_merges(state: ShardState, merges: list[Entry]) -> bool:
    """Whether the shard has not ended, and these entries name all shards that it has taken."""
    return state.given is None and set(state.taken) <= set(givers_after(merges, -1))


def _has_takes(takes: int, merges: list[Entry]) -> bool:
    """Like `_has_all_merges`, on a node without a replica. See Question for `takes`."""
    return len(set(givers_after(merges, -1))) == takes


def _lacks_nothing(state: ShardState, first: int, merges: list[Entry]) -> bool:
    """Whether entries with this first moment and these merges are all that a reader needs of the shard.
    Those of a shard that has ended may lack its GIVE, for which a reader would wait for ever."""
    return _has_all_merges(state, merges) and first == state.origin


def _entry(replica: Replica, index: int) -> Entry:
    return replica.core.entries_between(index, index + 1, 0)[0]


def _unbroken(runs: list[Run], until: int | None) -> list[Run]:
    """The newest runs without a gap between them, or before the index `until`."""
    found: list[Run] = []
    for run in reversed(runs):
        if until is not None and run.last + 1 < until:
            break
        if until is None or run.first < until:
            found.append(run)
            until = run.first
    return found[::-1]
