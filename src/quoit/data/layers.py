"""The records and pages of one shard, with the changes that are not in the engine yet.

A *batch* collects its writes in an overlay over the engine, can undo those of its running command, and ends
in Effects. Batches that were proposed but not applied yet lie between the engine and the overlay, so that the
next batch can run before they are committed. A *read* has no overlay and must not write.

view.py adds what the records mean to commands.
"""

from bisect import insort
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import islice
from typing import Any, Protocol

from quoit.base import limits
from quoit.base.check import invariant, violation
from quoit.data.deadline import Deadline
from quoit.data.deletions import Deletions, Group
from quoit.data.effects import HEAD_BYTES_MAX, ITEM_HEAD_BYTES_MAX, Effects
from quoit.data.errors import (
    BatchFull,
    CommandError,
    KeyElsewhere,
)
from quoit.data.keys import (
    GENERATION_BYTES,
    prefix_end,
)
from quoit.data.overlay import apply_overlay, by_generation, covered, without_dropped
from quoit.data.record import (
    LOST_RECORD,
)
from quoit.data.tally import expiry_changes

__all__ = [
    "LARGE_BYTES", "NO_KEY", "UNTOUCHED", "WARY_COMMANDS", "EngineGet", "EngineGetMany", "EngineScan",
    "Layers", "item_bytes",
]  # fmt: skip

EngineGet = Callable[[bytes], bytes | None]
EngineGetMany = Callable[[list[bytes]], Iterable[bytes | None]]
EngineScan = Callable[[bytes, bytes], Iterable[tuple[bytes, bytes]]]

UNTOUCHED = b""
"""Marks a key that the overlay does not contain, where None marks a deleted key. No record is empty."""
NO_KEY = b""
_FEW = 16
LARGE_BYTES = 64 << 10
"""Every command on a record or page copies it, so no command on a larger one is certain to be short."""
WARY_COMMANDS = 1024

_Undo = tuple[bytes, bytes | None, int, int]
"""(engine key, previous overlay value or UNTOUCHED, database, change of its key count). A flush adds one
with NO_KEY for its change of the count."""


class Savable(Protocol):
    """An open collection."""

    def save(self) -> None:
        """Write all changes."""
        ...


class Layers:
    """The running batch or read. Invariant: at most one runs at a time, and the engine does not change
    meanwhile.

    saw_expired  whether this read met an expired key or field, or this batch deleted one or told a contract
                 that it is gone, even if that was undone
    left_expired  whether this batch had no room to delete an expired key
    counts       the shard's counts (see tally.py) before this batch, or None if the node did not pass them
    bytes_max  limits the effects of a batch
    deadline   that of the running command, or None if nothing may interrupt it. With one, reading a key or a
               page may raise Overdue
    wary       how many more commands the runner has to time although they are usually short, because one has
               read a large record, a large page or an extreme float, or removed many expired fields
    may_hold   whether the running command may leave a collection open (`hold`)
    has_reopened  whether it has got an open one
    held       (database, key) -> an open collection whose changes are not in the overlay, and the room that
               is kept for them

    _clock     returns the shard's time when a read needs it
    _now_ms    the time of this batch or read; -1 until a read needs it
    _below     effects of earlier batches that are not in the engine yet, oldest first
    _below_deletions  when these batches deleted keys, once a command asks
    _overlay   engine key -> record or page, None if deleted; everything that this batch changed
    _order     the keys of the overlay in order, as far as a scan has needed them. Invariant: the overlay has
               these keys and then perhaps newer ones. The list never changes, because a scan may use it
    _first_seq the shard's write counter when this batch began
    _drops     whether this batch dropped the pages of a collection
    _ranges    engine ranges that this batch deletes before it writes the overlay
    _deleted   group (deletions.py) -> write counter after the last deletion in this batch
    _deltas    database -> change of its number of keys
    _expiries  engine key -> tally.expiry_s of the record that this batch replaced or deleted, if that
               record had an expiry time
    _undo      undo log of the current command, oldest first. The command also added `_ranges` from index
               `_ranges_before` on
    _new_pages  addresses of pages that this batch wrote or deleted, until `_generations` has them
    _generations  generation prefix -> addresses of its pages, for each of `_below` and then for the overlay,
               which may have lost some of them since. Empty until a command asks. A command on many
               collections would otherwise look through all items for each of them
    _touched   pages in the undo log, so that repeated changes of a page need only one item there
    _firsts    engine key -> its first item in the undo log, for the commands of a script that have succeeded
    _bytes     upper bound of the encoded size of the effects so far, and of what the scripts of this batch or
               read have published; Invariant: <= bytes_max
    _read_bytes  the size of the pages and large records that were read since the last `reopen`
    _last      the engine key that was read last, and `_last_raw` its record, so that a command which
               reads a key and then writes it reads the engine once
    _transactions  engine key -> intent or decision, None if deleted (shard/intents.py)
    """

    __slots__ = (
        "_batch", "_below", "_below_deletions", "_bytes", "_clock", "_deleted", "_deltas", "_drops",
        "_engine_get", "_engine_get_many", "_engine_scan", "_expiries", "_expiring", "_first_seq",
        "_firsts", "_generations", "_last", "_last_raw", "_new_pages", "_now_ms", "_order", "_overlay",
        "_ranges", "_ranges_before", "_read_bytes", "_seq", "_touched", "_transactions", "_undo", "bytes_max",
        "counts", "deadline", "has_reopened", "held", "left_expired", "may_hold", "saw_expired", "wary",
    )  # fmt: skip

    def __init__(
        self,
        engine_get: EngineGet,
        engine_scan: EngineScan,
        engine_get_many: EngineGetMany | None,
        bytes_max: int,
    ) -> None:
        self._engine_get = engine_get
        self._engine_get_many = engine_get_many or partial(map, engine_get)
        self._engine_scan = engine_scan
        self.bytes_max = bytes_max or limits.ENTRY_BYTES_MAX
        self.wary = self._read_bytes = 0
        self._clock: Callable[[], int] = lambda: 0
        self._reset(0, 0, None, batch=False)

    def _reset(self, now_ms: int, seq: int, counts: dict[int, int] | None, *, batch: bool) -> None:
        self._now_ms = now_ms
        self.counts = counts
        self.saw_expired = self.left_expired = False
        self._batch = batch
        self._seq = self._first_seq = seq
        self._drops = False
        self._below: list[Effects] = []
        self._below_deletions: Deletions | None = None
        self._new_pages: list[bytes] = []
        self._generations: list[dict[bytes, dict[bytes, None]]] = []
        self._overlay: dict[bytes, bytes | None] = {}
        self._order: list[bytes] = []
        self._ranges: list[tuple[bytes, bytes]] = []
        self._deleted: dict[Group, int] = {}
        self._deltas: dict[int, int] = {}
        self._expiries: dict[bytes, int] = {}
        self._undo: list[_Undo] = []
        self._touched: set[bytes] = set()
        self._firsts: dict[bytes, int] = {}
        self._ranges_before = 0
        self._bytes = HEAD_BYTES_MAX
        self._expiring = False
        self._last = NO_KEY
        self._last_raw: bytes | None = None
        self._transactions: dict[bytes, bytes | None] = {}
        self.held: dict[tuple[int, bytes], tuple[Savable, int]] = {}
        self.may_hold = self.has_reopened = False
        self.deadline: Deadline | None = None

    # Beginning and ending batches, reads and commands

    def begin_batch(
        self, now_ms: int, seq: int, counts: dict[int, int], below: list[Effects] | None = None
    ) -> None:
        """Start a batch with the time stamp `now_ms`. `below` are the effects of earlier batches that are
        not in the engine yet. `seq` and `counts` are the shard's write counter and counts after them."""
        self._reset(now_ms, seq, counts, batch=True)
        if below:
            self._below = below

    def begin_read(self, clock: Callable[[], int], counts: dict[int, int] | None = None) -> None:
        """Start a read. Without `counts`, DBSIZE iterates over all keys.

        clock  returns the shard's time. It is called at most once, and only if the reply depends on the
               time, because most reads are of keys that never expire.
        """
        if self._batch:
            self._reset(-1, 0, counts, batch=False)
        self._clock = clock
        self._now_ms = -1
        self._bytes = HEAD_BYTES_MAX
        self.saw_expired = False
        self.counts = counts

    @property
    def now_ms(self) -> int:
        """The shard's Unix time in milliseconds, which decides whether a key has expired. It is constant
        during a batch or read and never runs backwards within a shard."""
        if self._now_ms < 0:
            self._now_ms = self._clock()
        return self._now_ms

    @property
    def is_batch(self) -> bool:
        """Whether commands may write."""
        return self._batch

    @property
    def size(self) -> int:
        """Upper bound of the encoded size of this batch's effects so far."""
        return self._bytes

    def command_start(self) -> None:
        """Start a command. `command_undo` no longer undoes earlier writes."""
        self.has_reopened = False
        if self._undo:
            self._undo = []
            if self._touched or self._firsts:
                self._touched = set()
                self._firsts = {}
            if self._ranges:
                self._ranges_before = len(self._ranges)

    def spend(self, work: int) -> None:
        """Count work besides reading keys and pages (see deadline.py). Raises Overdue."""
        if self.deadline is not None:
            self.deadline.spend(work)

    # Collections that stay open between the commands of a batch (data/collections/pages.py)

    def reopen(self, db: int, key: bytes, size: int) -> Any:
        """The open collection of a key, or None. Keeps room for `size` more bytes of its changes. Raises
        BatchFull if there is none."""
        self._read_bytes = 0
        if not self.held:
            return None
        found, kept = self.held.get((db, key), (None, 0))
        if found is not None:
            self.has_reopened = True
            self.keep_room(size)
            self.held[db, key] = found, kept + size
        return found

    def hold(self, db: int, key: bytes, collection: "Savable", size: int) -> bool:
        """Leave a changed collection open, and keep room for `size` bytes unless `reopen` has done so. The
        pages and large records that the command has read need room, too, because they may stay in memory
        until they are written again. Returns False if there is not so much room. The changes may be far
        smaller, so the caller should write them at once."""
        _, kept = self.held.get((db, key), (None, 0))
        # Small amounts cannot add up to much, and should not close a collection if the disk is full.
        read = self._read_bytes if self._read_bytes > LARGE_BYTES else 0
        more = read if kept else read + size
        if self._bytes + more > self.bytes_max:
            return False
        self._bytes += more
        self.held[db, key] = collection, kept + more
        return True

    def keep_room(self, size: int) -> None:
        """Leave `size` bytes less for the effects of this batch. Raises BatchFull if there is no room."""
        if self._bytes + size > self.bytes_max:
            raise BatchFull
        self._bytes += size

    def let_go(self, db: int, key: bytes) -> None:
        """The collection will be written now."""
        _, kept = self.held.pop((db, key), (None, 0))
        self._bytes -= kept

    def write_held(self) -> None:
        """Write all open collections. Call this between commands, because `command_undo` must not undo it.
        Raises BatchFull if the changes are larger than was expected."""
        for (db, key), (collection, _) in list(self.held.items()):
            self.let_go(db, key)
            collection.save()

    # Savepoints

    def savepoint(self) -> tuple[int, int]:
        """A point within a command to which `command_undo` can return."""
        self._touched = set()
        return len(self._undo), len(self._ranges)

    def release(self, savepoint: tuple[int, int]) -> None:
        """Nobody will return to this savepoint, but perhaps to the start of the command. So forget the values
        that keys only had in between. A script can replace a long value thousands of times."""
        undo, firsts = self._undo, self._firsts
        kept = savepoint[0]
        recent = undo[kept:]
        del undo[kept:]
        for one in recent:
            physical, _, _, change = one
            place = firsts.setdefault(physical, len(undo)) if physical != NO_KEY else len(undo)
            if place == len(undo):
                undo.append(one)
            elif change:
                undo[place] = (*undo[place][:3], undo[place][3] + change)

    def command_undo(self, savepoint: tuple[int, int] | None = None) -> None:
        """Undo all writes since `savepoint`, or since `command_start` without one."""
        overlay = self._overlay
        deltas = self._deltas
        kept, ranges_kept = savepoint or (0, self._ranges_before)
        undone = self._undo[kept:]
        if undone:
            self._order = []
        for physical, before, db, change in reversed(undone):
            self._bytes -= item_bytes(physical, overlay.pop(physical, UNTOUCHED))
            if before != UNTOUCHED:
                overlay[physical] = before
                self._bytes += item_bytes(physical, before)
            deltas[db] = deltas.get(db, 0) - change
        del self._undo[kept:]
        self._touched = set()
        if not kept:
            self._firsts = {}
        del self._ranges[ranges_kept:]
        if not overlay and not self._ranges:
            # If the batch ends without effects, the next one uses the same values of the write counter.
            self._deleted.clear()
        self._last = NO_KEY

    def _raw_before(
        self, firsts: dict[bytes, bytes | None], ranges: list[tuple[bytes, bytes]], physical: bytes
    ) -> bytes | None:
        """A record or page as it was when the command began, unless a flush of `ranges` has deleted it.
        `firsts` has what the overlay had under the engine keys that have changed since, or UNTOUCHED."""
        raw = firsts[physical] if physical in firsts else self._overlay.get(physical, UNTOUCHED)
        if raw != UNTOUCHED:
            return raw
        if ranges and covered(ranges, physical):
            return None
        try:
            return self._raw_below(physical)
        except KeyElsewhere:
            raise
        except CommandError:
            return None  # It is lost, and a write must be able to replace it.

    # The effects of the batch

    def put_transaction(self, key: bytes, record: bytes | None) -> None:
        """Write or delete an intent or a decision. A command that does this must not fail afterwards, because
        `command_undo` does not undo it. Raises BatchFull as `put` does."""
        size = self._bytes + item_bytes(key, record)
        if size > self.bytes_max:
            raise BatchFull
        self._bytes = size
        self._transactions[key] = record

    def finish(self) -> Effects | None:
        """End the batch and return its effects, or None if it changed nothing."""
        invariant(self._batch, "only a batch has effects")
        invariant(not self.held, "all collections are written")
        effects = None
        if self._overlay or self._ranges or self._transactions:
            changes = self._changes()
            items = (
                without_dropped(self._overlay, self._first_seq) if self._drops else self._overlay
            )
            effects = Effects(
                self.now_ms,
                self._seq,
                changes,
                self._ranges,
                items,
                self._expiring,
                self._transactions,
            )
        self._reset(self._now_ms, self._seq, None, batch=False)
        return effects

    def _changes(self) -> dict[int, int]:
        """This batch's changes of the shard's counts (see tally.py)."""
        changes = dict(self._deltas)
        if self._expiring or self._expiries or self._ranges:
            flushed = [low[1] for low, _ in self._ranges]
            changes |= expiry_changes(self.counts or {}, flushed, self._expiries, self._overlay)
        return {kind: change for kind, change in changes.items() if change}

    def totals(self) -> dict[int, int]:
        """The shard's counts (see tally.py) including the changes of this batch."""
        totals = dict(self.counts or {})
        for kind, change in self._changes().items():
            totals[kind] = totals.get(kind, 0) + change
        return totals

    # Records

    def _raw(self, physical: bytes) -> bytes | None:
        """The record of an engine key, even if it has expired."""
        if not self._batch:
            return self._engine_get(physical)
        raw = self._overlay.get(physical, UNTOUCHED)
        return self._unchanged(physical) if raw is UNTOUCHED else raw

    def _unchanged(self, physical: bytes) -> bytes | None:
        """What `_raw` returns for an engine key that is not in the overlay."""
        if self._last == physical:
            return self._last_raw
        if self._ranges and covered(self._ranges, physical):
            raw = None
        elif not self._below or (raw := self._in_flight(physical)) is UNTOUCHED:
            raw = self._engine_get(physical)
        self._last = physical
        self._last_raw = raw
        return raw

    def _replaced(self, physical: bytes) -> bytes | None:
        """The record that a write replaces, or LOST_RECORD. So such a key can be written and deleted."""
        try:
            return self._raw(physical)
        except KeyElsewhere:
            raise
        except CommandError:
            return LOST_RECORD

    def _raw_below(self, physical: bytes) -> bytes | None:
        raw = self._in_flight(physical)
        return self._engine_get(physical) if raw == UNTOUCHED else raw

    def _in_flight(self, physical: bytes) -> bytes | None:
        """What the batches in flight wrote under an engine key, or UNTOUCHED if they did not change it."""
        for effects in reversed(self._below):
            if physical in effects.items:
                return effects.items[physical]
            if effects.ranges and covered(effects.ranges, physical):
                return None
        return UNTOUCHED

    def _stored(self, low: bytes, high: bytes, pattern: bytes) -> Iterator[tuple[bytes, bytes]]:
        """The engine's records in [low, high), at least those whose keys match `pattern`."""
        return iter(self._engine_scan(low, high))

    def _merged(
        self, low: bytes, high: bytes, pattern: bytes = b"*"
    ) -> Iterator[tuple[bytes, bytes]]:
        """(engine key, record) in [low, high), in order, including batches in flight and the overlay."""
        pairs = self._stored(low, high, pattern)
        for effects in self._below:
            pairs = apply_overlay(pairs, effects.items, effects.ranges, low, high)
        if self._overlay or self._ranges:
            order = self._ordered()
            pairs = apply_overlay(pairs, self._overlay, self._ranges, low, high, order)
        return pairs

    def _ordered(self) -> list[bytes]:
        """The keys of the overlay in order. A transaction may scan after each of many writes, so this does
        not sort all of them each time."""
        order = self._order
        new = len(self._overlay) - len(order)
        if new > _FEW:
            self._order = order = sorted(self._overlay)
        elif new:
            self._order = order = order.copy()
            for physical in islice(reversed(self._overlay), new):
                insort(order, physical)
        return order

    # Pages of collections (data/collections)

    def generation(self) -> int:
        """A new unique number for a collection that is about to get its first page."""
        self._seq += 1
        return self._seq

    def page(self, address: bytes) -> bytes | None:
        """A page as this batch or read sees it, or None if it does not exist."""
        if self.deadline is not None:
            self.deadline.spend(1)
        raw = self._overlay.get(address, UNTOUCHED) if self._batch else UNTOUCHED
        if raw is UNTOUCHED:
            raw = self._raw_below(address) if self._below else self._engine_get(address)
        if raw is not None:
            size = len(raw)
            self._read_bytes += size
            if size > LARGE_BYTES:
                self.wary = WARY_COMMANDS
                self.spend(size >> 10)
        return raw

    def is_excerpt(self, address: bytes) -> bool:
        """Whether each page of the collection with this page may take a round trip (shard/excerpts.py)."""
        return False

    def page_each(self, addresses: list[bytes]) -> Iterable[bytes | None]:
        """What `page` returns for each address, in order. Reads the engine only once."""
        self.spend(len(addresses))
        if not self._batch:
            return self._engine_get_many(addresses)
        newer = {}
        for address in addresses:
            raw = self._overlay.get(address, UNTOUCHED)
            if raw == UNTOUCHED:
                raw = self._in_flight(address)
            if raw != UNTOUCHED:
                newer[address] = raw
        return self._each_over(newer, addresses)

    def _each_over(
        self, newer: dict[bytes, bytes | None], addresses: list[bytes]
    ) -> Iterator[bytes | None]:
        rest = [address for address in addresses if address not in newer]
        older = iter(self._engine_get_many(rest))
        for address in addresses:
            yield newer[address] if address in newer else next(older)

    def pages(self, prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
        """(address, page) of all pages of a generation that begin with `prefix`, in order."""
        high = prefix_end(prefix)
        pairs = iter(self._engine_scan(prefix, high))
        if not self._batch:
            return pairs
        if not self._generations:
            self._generations = [by_generation({}, effects.items) for effects in self._below]
            self._generations.append({})
        by_generation(self._generations[-1], self._new_pages)
        self._new_pages = []
        changes = [(effects.items, effects.ranges) for effects in self._below]
        changes.append((self._overlay, self._ranges))
        generation = prefix[:GENERATION_BYTES]
        for (items, ranges), generations in zip(changes, self._generations, strict=True):
            changed = {one: items[one] for one in generations.get(generation, ()) if one in items}
            if changed or ranges:
                pairs = apply_overlay(pairs, changed, ranges, prefix, high)
        return pairs

    def put_page(self, address: bytes, page: bytes | None) -> None:
        """Write a page, or delete it if `page` is None. Raises BatchFull as `put` does."""
        if not self._batch:
            raise violation("a read must not write")
        overlay = self._overlay
        before = overlay.get(address, UNTOUCHED)
        size = self._bytes + len(page or b"") - len(before or b"")
        if before == UNTOUCHED:
            size += len(address) + ITEM_HEAD_BYTES_MAX
            self._new_pages.append(address)
        if size > self.bytes_max:
            raise BatchFull
        if address not in self._touched:
            self._touched.add(address)
            self._undo.append((address, before, 0, 0))
        self._bytes = size
        overlay[address] = page


def item_bytes(physical: bytes, raw: bytes | None) -> int:
    """Upper bound of what an overlay item adds to the size of the effects; 0 for UNTOUCHED."""
    if raw is None:
        return len(physical) + ITEM_HEAD_BYTES_MAX
    return len(physical) + ITEM_HEAD_BYTES_MAX + len(raw) if raw else 0
