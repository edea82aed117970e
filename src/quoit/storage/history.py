"""The history: the committed entries that the log has given up, for backups and consumers of changes.

When entries are compacted, the log hands their locations over. So the history never has an entry that was
replaced or not committed, and nobody has to search a segment. When the log releases a segment, the history
may keep it under another name, with the locations in an index (history_files.py).

Everything here runs on the event loop. Only `open` and `discard` use the disk. Other changes of files wait as
chores for the next log write.
"""

from array import array
from bisect import bisect_left
from collections.abc import Callable

from quoit.base.ids import Index, ShardId
from quoit.base.seams import Disk
from quoit.base.slots import META_SHARD
from quoit.storage.history_files import (
    Chores,
    OldReader,
    OldSegment,
    Run,
    load,
    read_wanted,
    sweep,
)

__all__ = ["OldSegments"]

_SEGMENTS_MAX = 4096
"""Each start of the node ends a segment, so there could be very many small ones."""


class OldSegments:
    """See the module's docstring.

    segments    the old segments, oldest first; `bytes_used` is their size
    wanted_ms   when somebody last asked for the history, or 0
    has_chores  whether files wait to be changed
    _runs       shard -> its runs in all segments, also in those that the log still has. Their `first` rises
    _merges     shard -> indexes at which an entry GIVE or TAKE was written. It may have been replaced since
    _bytes_max  how much the old segments may take
    _since_ms   the log has nothing that was deleted before this time
    _has_files  whether there may be old segments on the disk
    """

    def __init__(self, disk: Disk) -> None:
        self.segments: list[OldSegment] = []
        self.bytes_used = 0
        self.wanted_ms = 0
        self.has_chores = False
        self._disk = disk
        self._runs: dict[ShardId, list[Run]] = {}
        self._merges: dict[ShardId, set[Index]] = {}
        self._retired: dict[int, OldSegment] = {}
        self._bytes_max = self._since_ms = self._noted_ms = 0
        self._has_files = False

    def open(self, below: int) -> None:
        """Find the old segments with numbers below this one, and remove all others."""
        self.wanted_ms = self._noted_ms = read_wanted(self._disk)
        for segment in load(self._disk, below):
            self._keep(segment)
            for run in segment.runs:
                self._add(run)
            for shard, index in segment.merges:
                self.note_merge(shard, index)

    # From the log

    def note_merge(self, shard: ShardId, index: Index) -> None:
        """The log has got an entry GIVE or TAKE."""
        self._merges.setdefault(shard, set()).add(index)

    def take(self, shard: ShardId, first: Index, locations: "array[int]") -> None:
        """The log gives up these committed entries. Their locations rise."""
        at = 0
        while at < len(locations) and shard != META_SHARD:
            segment = locations[at] >> 32
            end = bisect_left(locations, (segment + 1) << 32, at + 1)
            self._add(Run(shard, segment, first + at, end - at, locations[at:end]))
            at = end

    def _add(self, run: Run) -> None:
        runs = self._runs.setdefault(run.shard, [])
        # A replica that began again may get entries for the second time.
        while runs and runs[-1].first >= run.first:
            runs.pop()
        if runs and (runs[-1].segment, runs[-1].last + 1) == (run.segment, run.first):
            before = runs[-1]
            if before.locations and run.locations:
                both = before.locations + run.locations
                run = Run(run.shard, run.segment, runs.pop().first, len(both), both)
        runs.append(run)

    def release(self, number: int, size: int) -> None:
        """The log no longer needs this segment, whose records take `size` bytes."""
        runs = [run for runs in self._runs.values() for run in runs if run.segment == number]
        if not runs or not self._bytes_max:
            self._forget({number})
            return
        merges = [
            (run.shard, index)
            for run in runs
            for index in self.merges(run.shard, run.first, run.last)
        ]
        self._retired[number] = segment = OldSegment(number, size, self._since_ms, runs, merges)
        self._keep(segment)
        self.has_chores = True
        self.drop(lambda oldest: self.bytes_used > self._bytes_max)

    def _keep(self, segment: OldSegment) -> None:
        self.segments.append(segment)
        self.bytes_used += segment.bytes_used
        self._has_files = True

    def take_chores(self) -> Chores | None:
        """What the log thread has to do with the next write."""
        if not self.has_chores:
            return None
        wanted_ms = self.wanted_ms if self.wanted_ms != self._noted_ms else 0
        chores = Chores(self._retired, frozenset(one.number for one in self.segments), wanted_ms)
        self._retired, self._noted_ms, self.has_chores = {}, self.wanted_ms, False
        return chores

    # How much is kept

    def want(self, wall_ms: int) -> None:
        """Remember, also after a restart, that somebody has asked for the history at this time."""
        self.wanted_ms = wall_ms
        self.has_chores = True

    def limit(self, bytes_max: int, since_ms: int) -> None:
        """Keep no more than `bytes_max`. The log has nothing that was deleted before `since_ms`."""
        self._bytes_max, self._since_ms = bytes_max, since_ms
        self.drop(lambda oldest: self.bytes_used > bytes_max)

    def drop(self, must_go: Callable[[OldSegment], bool]) -> None:
        """Give up the oldest segments until one may stay."""
        segments = self.segments
        dropped: set[int] = set()
        while segments and (len(segments) > _SEGMENTS_MAX or must_go(segments[0])):
            oldest = segments.pop(0)
            self.bytes_used -= oldest.bytes_used
            self._retired.pop(oldest.number, None)
            dropped.add(oldest.number)
        if dropped:
            self._forget(dropped)
            self.has_chores = True

    def tidy_again(self) -> None:
        """Let the next log write remove the files of dropped segments, in case that has failed before."""
        self.has_chores = True

    def _forget(self, numbers: set[int]) -> None:
        for shard, runs in list(self._runs.items()):
            self._runs[shard] = [run for run in runs if run.segment not in numbers]
            if not self._runs[shard]:
                del self._runs[shard]

    def discard(self) -> bool:
        """Delete all old segments now, because the disk is full. Blocks. Returns whether there were any."""
        had_files, self._has_files = self._has_files, False
        self.limit(0, self._since_ms)
        return had_files and sweep(self._disk)

    # Reading

    def reader(self, shard: ShardId) -> OldReader:
        """A reader for what the history has of the shard now."""
        return OldReader(self._disk, list(self._runs.get(shard, ())))

    def merges(self, shard: ShardId, low: Index, high: Index) -> list[Index]:
        """The indexes from `low` to `high` at which the log or the history may have a GIVE or a TAKE."""
        return sorted(index for index in self._merges.get(shard, ()) if low <= index <= high)
