"""Recovers the state of one shard from its items in the log."""

from array import array

from quoit.base import limits
from quoit.base.ids import Index, ShardId, Term
from quoit.quorum.agreement import CONFIG, GIVE, TAKE, Entry, HardState
from quoit.storage import log_format as form
from quoit.storage.api import ShardRecovery

__all__ = ["ShardScan"]

_LOADED_BYTES = limits.FRAME_BYTES_MAX
"""The newest entries keep their data. These include all that may not be committed, because they fit into one
frame."""


class ShardScan:
    """Accepts the items in the order in which they were written.

    base       entries[0] has index base + 1
    compacted  (index, term) up to which entries are no longer needed
    chosen     Paxos: entries up to here are known to be chosen
    unloaded   how many of the oldest entries have lost their data, to save memory. The log on disk has them
    bytes      size of the data of the others
    locations  segment << 32 | offset of each entry's item; Invariant: as many as entries
    damaged    whether synced data were lost; must_reach and must_term limit what may have been promised
    past       (first index, locations) of the compacted entries that the segments still have
    merges     the indexes of the entries GIVE and TAKE
    compacted_config  the last change of members that `finish` has dropped
    """

    __slots__ = (
        "base", "bytes", "chosen", "compacted", "compacted_config", "damaged", "entries", "hard_state",
        "keeps_promises", "locations", "merges", "must_reach", "must_term", "past", "unloaded",
    )  # fmt: skip

    def __init__(self) -> None:
        self.hard_state = HardState()
        self.base: Index = 0
        self.compacted: tuple[Index, Term] = (0, 0)
        self.compacted_config: Entry | None = None
        self.chosen: Index = 0
        self.entries: list[Entry] = []
        self.unloaded = 0
        self.bytes = 0
        self.locations = array("Q")
        self.past: list[tuple[Index, array[int]]] = []
        self.merges: list[Index] = []
        self.damaged = False
        self.keeps_promises = False
        self.must_reach: Index = 0
        self.must_term: Term = 0

    @property
    def last_index(self) -> Index:
        """The index of the last entry."""
        return self.base + len(self.entries)

    @property
    def has_forgotten(self) -> bool:
        """Whether earlier damage has taken all terms, and the replica has not healed since. Further damage
        must not change that: terms that the log has got since may be those of replaced leaders, and
        `must_reach` is still only a guess."""
        return self.damaged and not (self.must_term or self.keeps_promises)

    def entry(self, entry: Entry, location: int) -> None:
        """Append an entry. Replaces all entries from its index on."""
        entries, locations = self.entries, self.locations
        keep = entry.index - self.base - 1
        if keep != len(entries):
            if 0 <= keep < len(entries):
                self.bytes -= sum(len(old.data) for old in entries[max(keep, self.unloaded) :])
                self.unloaded = min(self.unloaded, keep)
                del entries[keep:]
                del locations[keep:]
            else:
                # The entry is at or below the base and replaces everything, or it is beyond the end. Then the
                # entries in between were in removed segments and must be compacted. `finish` checks that.
                self._clear(entry.index - 1)
        entries.append(entry)
        locations.append(location)
        if entry.kind in (GIVE, TAKE):
            self.merges.append(entry.index)
        self.bytes += len(entry.data)
        if self.bytes > 2 * _LOADED_BYTES:
            self._unload()

    def _unload(self) -> None:
        """Forget the data of the oldest entries. The log may be much larger than memory."""
        while self.bytes > _LOADED_BYTES and self.unloaded < len(self.entries) - 1:
            self._unload_next()

    def _unload_compacted(self) -> None:
        """Forget the data of the entries that `finish` will drop. Otherwise each of many shards would keep
        as much as it may."""
        for _ in range(self.unloaded, min(self.compacted[0] - self.base, len(self.entries))):
            self._unload_next()

    def _unload_next(self) -> None:
        entry = self.entries[self.unloaded]
        self.bytes -= len(entry.data)
        if entry.kind != CONFIG:
            self.entries[self.unloaded] = Entry(entry.index, entry.term, entry.kind, b"")
        self.unloaded += 1

    def _clear(self, base: Index) -> None:
        self.base = base
        self.entries.clear()
        del self.locations[:]
        self.unloaded = self.bytes = 0

    def take(self, item: form.Item) -> None:
        """Apply an item that is not an entry."""
        kind, entry_kind, _, a, b, _, _ = item
        if kind == form.HARD:
            self.hard_state = HardState(a, b)
        elif kind == form.RESET:
            self._note_past()
            self._clear(a)
            self.compacted = (a, b)
        elif kind == form.CHOSEN:
            self.chosen = a
        elif kind == form.COMPACTED:
            self.compacted = max(self.compacted, (a, b))
            self._unload_compacted()
        elif kind == form.LAST:
            self._last(a)
        elif kind == form.DAMAGED:
            self.damaged, self.must_reach, self.must_term = True, a, b
            self.keeps_promises = bool(entry_kind)
        elif kind == form.HEALED:
            self.damaged, self.must_reach, self.must_term = False, 0, 0

    def _note_past(self) -> None:
        """Remember where the compacted entries are, before they are dropped."""
        if self.compacted[0] > self.base and self.locations:
            self.past.append((self.base + 1, self.locations[: self.compacted[0] - self.base]))

    def _last(self, index: Index) -> None:
        """The shard's last index was `index` at this point of the log. If that differs from the entries so
        far, the missing ones were in removed segments. They must be compacted, and `finish` checks that."""
        if self.last_index != index:
            self._clear(index)

    def finish(self) -> None:
        """Drop compacted entries. If entries are missing that were not compacted, the shard is damaged."""
        if self.must_term > self.hard_state.term:
            # Earlier builds have recorded such a term without adopting it (recovery._mark_damaged).
            self.hard_state = HardState(self.must_term, 0)
        self._note_past()
        index, _ = self.compacted
        if index >= self.base:
            drop = min(index - self.base, len(self.entries))
            for entry in self.entries[:drop]:
                if entry.kind == CONFIG:
                    self.compacted_config = entry
            del self.entries[:drop]
            del self.locations[:drop]
            self.unloaded = max(0, self.unloaded - drop)
            self.base = index
            return
        if not self.has_forgotten:
            last_term = self.entries[-1].term if self.entries else 0
            self.must_term = max(self.must_term, last_term, self.hard_state.term)
        self.damaged, self.keeps_promises = True, False
        self.must_reach = max(self.must_reach, self.last_index)
        self._clear(index)

    def result(self, shard: ShardId) -> ShardRecovery:
        """The recovered state for `Log.open`."""
        return ShardRecovery(
            shard, self.hard_state, self.compacted, self.entries, self.damaged, self.must_reach,
            self.must_term, self.chosen, self.base + 1 + self.unloaded, self.damaged and self.keeps_promises,
        )  # fmt: skip
