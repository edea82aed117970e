"""A replica's log in memory: the terms of all entries since compaction, and the newest entries themselves.

When a slow follower needs older entries, they are read from the log on disk. So the log uses at most
`cache_bytes_max` of memory, plus the entries that are not yet durable and applied. While no follower lags, it
uses an eighth of that, and much less if writes are rare.
"""

from bisect import bisect_right
from collections import deque

from quoit.base.check import invariant
from quoit.base.ids import Index, Term
from quoit.quorum.agreement import ENTRY_HEAD_BYTES, Entry, EntryReader

__all__ = ["EntryLog"]

_IDLE_DIVISOR = 8
_OLD_DIVISOR = 128
_SUMMED_MAX = 50
"""`check` adds up the sizes of no more entries than this, because that took most of the simulator's time."""


class EntryLog:
    """The entries that have not been compacted.

    compacted_index, compacted_term  the last entry that was compacted
    last_index   the newest entry; Invariant: compacted_index + len(terms)
    terms        terms[i] is the term of entry compacted_index + 1 + i; Invariant: they never fall
    cache        the newest entries, ending at last_index; the first one's index is cache_first
    cache_first  Invariant: compacted_index < cache_first == last_index + 1 - len(cache)
    cache_bytes  sum of the cached entries' data
    evicted      the sizes of the last entries before cache_first, as far as they would fit into the cache
    evicted_bytes  their sum
    old_index    up to where nobody needed the entries at the last call of `evict_old`
    """

    __slots__ = (
        "cache", "cache_bytes", "cache_bytes_max", "cache_first", "compacted_index",
        "compacted_term", "evicted", "evicted_bytes", "last_index", "old_index", "reader", "terms",
    )  # fmt: skip

    def __init__(
        self,
        entries: list[Entry],
        compacted: tuple[Index, Term],
        reader: EntryReader,
        cache_bytes_max: int,
        loaded_from: Index = 0,
    ) -> None:
        self.compacted_index, self.compacted_term = compacted
        self.terms: list[Term] = [entry.term for entry in entries]
        self.last_index: Index = self.compacted_index + len(entries)
        unloaded = min(len(entries), max(0, loaded_from - self.compacted_index - 1))
        self.cache: list[Entry] = entries[unloaded:]
        self.cache_first = self.compacted_index + 1 + unloaded
        self.cache_bytes = sum(len(entry.data) for entry in self.cache)
        self.cache_bytes_max = cache_bytes_max
        self.evicted: deque[int] = deque()
        self.evicted_bytes = 0
        self.old_index: Index = 0
        self.reader = reader

    @property
    def last_term(self) -> Term:
        """Term of the newest entry."""
        return self.terms[-1] if self.terms else self.compacted_term

    def term(self, index: Index) -> Term | None:
        """Term of the entry at `index`; None if it was compacted or does not exist yet."""
        offset = index - self.compacted_index - 1
        if offset == -1:
            return self.compacted_term
        if 0 <= offset < len(self.terms):
            return self.terms[offset]
        return None

    def on_disk(self, index: Index) -> bool:
        """Whether the entry at `index` would have to be read from the disk."""
        return index < self.cache_first

    def append(self, entry: Entry) -> None:
        """Add the next entry."""
        self.last_index += 1
        self.terms.append(entry.term)
        self.cache.append(entry)
        self.cache_bytes += len(entry.data)

    def known(self, entries: list[Entry]) -> int:
        """How many of `entries` the log has or has compacted, up to the first that differs or is missing.
        (Raft section 5.3 replaces entries only "if an existing entry conflicts".)"""
        count = 0
        for entry in entries:
            if entry.index > self.compacted_index and self.term(entry.index) != entry.term:
                break
            count += 1
        return count

    def truncate(self, index: Index) -> None:
        """Remove the entries from `index` on."""
        invariant(index > self.compacted_index, "truncation below the compacted log", index=index)
        del self.terms[index - self.compacted_index - 1 :]
        self.last_index = self.compacted_index + len(self.terms)
        keep = max(0, index - self.cache_first)
        self.cache_bytes -= sum(len(entry.data) for entry in self.cache[keep:])
        del self.cache[keep:]
        if index < self.cache_first:
            self.cache_first = index
            self._forget_sizes(kept=0)

    def slice(self, low: Index, high: Index, bytes_max: int) -> list[Entry]:
        """The entries from `low` to `high` - 1, at least one if there are any, but no more than `bytes_max`
        bytes. There may be fewer, because one call reads either from disk or from memory."""
        if low >= high:
            return []
        if low < self.cache_first:
            invariant(low > self.compacted_index, "a compacted entry is wanted", index=low)
            return self.reader.entries(low, min(high, self.cache_first), bytes_max)
        found = self.cache[low - self.cache_first : high - self.cache_first]
        if high == low + 1:
            return found
        total = 0
        for count, entry in enumerate(found):
            total += len(entry.data) + ENTRY_HEAD_BYTES
            if total > bytes_max and count:
                return found[:count]
        return found

    def estimate_bytes(self) -> int:
        """Size of the data of all entries, estimated from the newest ones."""
        known = len(self.cache) + len(self.evicted)
        return (self.cache_bytes + self.evicted_bytes) * len(self.terms) // known if known else 0

    def surely_fits(self, low: Index, bytes_max: int) -> bool:
        """Whether the sizes in memory prove that the entries from `low` on take at most `bytes_max`."""
        known = len(self.cache) + len(self.evicted)
        size = self.cache_bytes + self.evicted_bytes + known * ENTRY_HEAD_BYTES
        return low > self.last_index - known and size <= bytes_max

    @property
    def may_evict(self) -> bool:
        """Whether the cache is larger than it needs to be while no follower lags."""
        return self.cache_bytes * _IDLE_DIVISOR > self.cache_bytes_max

    def evict(self, upto: Index, matched: Index) -> None:
        """If the cache is too large, remove entries from it that are durable and applied (up to `upto`).
        Those that all followers have (up to `matched`) go much earlier."""
        self._shrink(min(upto, matched), self.cache_bytes_max // _IDLE_DIVISOR)
        self._shrink(upto, self.cache_bytes_max)

    def evict_old(self, unneeded: Index) -> None:
        """Remove all but a few of the entries that were already `unneeded` at the previous call."""
        self._shrink(min(self.old_index, unneeded), self.cache_bytes_max // _OLD_DIVISOR)
        self.old_index = unneeded

    def _shrink(self, upto: Index, bytes_max: int) -> None:
        if self.cache_bytes <= bytes_max:
            return
        count = 0
        # Remove half of the cache at once, so that the list is not shifted for every entry.
        target = bytes_max // 2
        for entry in self.cache:
            if entry.index > upto or self.cache_bytes <= target:
                break
            size = len(entry.data)
            self.cache_bytes -= size
            self.evicted_bytes += size
            self.evicted.append(size)
            count += 1
        del self.cache[:count]
        self.cache_first += count
        while self.evicted and self.evicted_bytes + self.cache_bytes > self.cache_bytes_max:
            self.evicted_bytes -= self.evicted.popleft()

    def _forget_sizes(self, kept: int) -> None:
        while len(self.evicted) > kept:
            self.evicted_bytes -= self.evicted.popleft()

    def compact(self, index: Index, term: Term) -> None:
        """Forget the entries up to `index`, whose entry has `term`."""
        drop = index - self.compacted_index
        invariant(0 <= drop <= len(self.terms), "compaction beyond the log", index=index)
        del self.terms[:drop]
        self.compacted_index, self.compacted_term = index, term
        cached = index + 1 - self.cache_first
        if cached > 0:
            self.cache_bytes -= sum(len(entry.data) for entry in self.cache[:cached])
            del self.cache[:cached]
            self.cache_first = index + 1
        self._forget_sizes(kept=self.cache_first - 1 - index)

    def reset(self, index: Index, term: Term) -> None:
        """Forget everything; the next entry follows (index, term)."""
        self.terms = []
        self.cache = []
        self.cache_bytes = 0
        self._forget_sizes(kept=0)
        self.last_index = index
        self.cache_first = index + 1
        self.compacted_index, self.compacted_term = index, term

    def conflict_hint(self, index: Index, term: Term) -> tuple[Index, Term]:
        """The last (index', term') in this log with index' <= index and term' <= term. No later entry can
        match a log that has `term` at `index`, because terms never fall. So the search for the last matching
        entry takes at most one message per term, and not one per entry (end of Raft section 5.3)."""
        high = max(0, min(index, self.last_index) - self.compacted_index)
        offset = bisect_right(self.terms, term, 0, high)
        if offset == 0:
            return self.compacted_index, self.compacted_term
        return self.compacted_index + offset, self.terms[offset - 1]

    def check(self) -> None:
        """Assert the invariants above."""
        invariant(self.last_index == self.compacted_index + len(self.terms), "length of the log")
        invariant(self.compacted_index < self.cache_first, "the cache holds compacted entries")
        invariant(
            self.cache_first + len(self.cache) == self.last_index + 1,
            "the cache ends where the log ends",
            first=self.cache_first, count=len(self.cache), last=self.last_index,
        )  # fmt: skip
        if len(self.cache) <= _SUMMED_MAX:
            size = sum(len(entry.data) for entry in self.cache)
            invariant(self.cache_bytes == size, "size of the cache")
        if self.cache:
            newest = self.cache[-1]
            invariant(
                (newest.index, newest.term) == (self.last_index, self.last_term),
                "the newest entry is where it belongs",
                entry=newest.index, last=self.last_index,
            )  # fmt: skip
