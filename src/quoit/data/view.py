"""The data of one shard as commands see them. A view runs in one of two modes.

A *batch* collects its writes in an overlay over the engine and ends in Effects. Batches that were
proposed but not applied yet lie between the engine and the overlay, so that the next batch can run
before they are committed. When a batch meets an expired key, it deletes the key as one of its effects.

A *read* has no overlay and must not write. When it meets an expired key, it sets `saw_expired`. The
node then runs the command again in a batch, because replicas must agree on the deletion first.
"""

from bisect import insort
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import islice
from typing import Any, Protocol

from quoit.base import limits
from quoit.base.check import invariant, violation
from quoit.base.ids import Slot
from quoit.data.chunks import for_contracts, joined
from quoit.data.deadline import Deadline
from quoit.data.deletions import ABSENT, Deletions, Group, group_of
from quoit.data.effects import HEAD_BYTES_MAX, ITEM_HEAD_BYTES_MAX, Effects
from quoit.data.errors import (
    KEY_TOO_LONG,
    LOST,
    WRONGTYPE,
    BatchFull,
    CommandError,
    KeyElsewhere,
)
from quoit.data.keys import (
    GENERATION_BYTES,
    HEAD_BYTES,
    MAIN,
    PAGE,
    database_ranges,
    generation_prefix,
    is_library,
    physical_key,
    prefix_end,
    scan_start,
    slot_for,
    split_physical,
)
from quoit.data.overlay import apply_overlay, by_generation, covered, without_dropped
from quoit.data.record import (
    EXPIRES,
    FIELDS_EXPIRE,
    INDEXED,
    LOST_RECORD,
    PAGED,
    STRING,
    TYPE,
    Record,
    decode_record,
    encode_record,
    expiry_of,
    generation_of,
    is_lost,
    version_of,
)
from quoit.data.tally import expiry_changes, expiry_s

__all__ = ["EngineGet", "EngineGetMany", "EngineScan", "View"]

EngineGet = Callable[[bytes], bytes | None]
EngineGetMany = Callable[[list[bytes]], Iterable[bytes | None]]
EngineScan = Callable[[bytes, bytes], Iterable[tuple[bytes, bytes]]]

_ABSENT = b""
"""Marks a key that the overlay does not contain, where None marks a deleted key. No record is empty."""
_NO_KEY = b""
_FEW = 16
_LARGE_BYTES = 64 << 10
"""Every command on a record or page copies it, so no command on a larger one is certain to be short."""
_WARY_COMMANDS = 1024
_NOTICE_BYTES = 160
"""What each of the two notifications about an expired key takes at most, besides the key."""
_DROP_BYTES = GENERATION_BYTES + ITEM_HEAD_BYTES_MAX
"""What the deletion of all pages of a key takes."""
_MAIN_BYTE, _PAGE_BYTE = MAIN[0], PAGE[0]

_Undo = tuple[bytes, bytes | None, int, int]
"""(engine key, previous overlay value or _ABSENT, database, change of its key count). A flush adds one
with _NO_KEY for its change of the count."""


class Savable(Protocol):
    """An open collection."""

    def save(self) -> None:
        """Write all changes."""
        ...


class View:
    """The data of one shard. Invariant: at most one batch or read runs at a time, and the engine does not
    change meanwhile.

    saw_expired  whether this read met an expired key or field, or this batch deleted one or told a contract
                 that it is gone, even if that was undone
    left_expired  whether this batch had no room to delete an expired key
    listener     hears at once what expiry has done, or None if nobody wants to know (notices.py)
    counts       the shard's counts (see tally.py) before this batch, or None if the node did not pass them
    deletions    when keys of this shard were last deleted, without batches in flight
    is_counted   whether the counts are right. After damage (runtime/lost.py), nobody knows for certain which
                 keys existed, so some new keys are not counted, and some deletions of nothing are
    value_bytes_max  length of the longest string that a command may create
    bytes_max  limits the effects of a batch
    deadline   that of the running command, or None if nothing may interrupt it. With one, reading a key or a
               page may raise Overdue
    wary       how many more commands the runner has to time although they are usually short, because one has
               read a large record or page
    is_locked  while a contract runs: whether a transaction has locked keys of a command that it calls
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
    _last      the engine key that was read last, and `_last_raw` its record, so that a command which
               reads a key and then writes it reads the engine once
    _transactions  engine key -> intent or decision, None if deleted (shard/intents.py)
    """

    __slots__ = (
        "_batch", "_below", "_below_deletions", "_bytes", "_clock", "_deleted", "_deltas", "_draws",
        "_drops", "_engine_get", "_engine_get_many", "_engine_scan", "_expiries", "_expiring", "_first_seq",
        "_firsts", "_generations", "_last", "_last_raw", "_new_pages", "_now_ms", "_order", "_overlay",
        "_ranges", "_ranges_before", "_seed", "_seq", "_touched", "_transactions", "_undo", "bytes_max",
        "counts", "deadline", "deletions", "has_reopened", "held", "is_counted", "is_locked", "left_expired",
        "listener", "may_hold", "saw_expired", "slot_high", "slot_low", "value_bytes_max", "wary",
    )  # fmt: skip

    def __init__(
        self,
        engine_get: EngineGet,
        engine_scan: EngineScan,
        slot_low: Slot,
        slot_high: Slot,
        deletions: Deletions | None = None,
        value_bytes_max: int = limits.BULK_BYTES_DEFAULT,
        engine_get_many: EngineGetMany | None = None,
        bytes_max: int = 0,
    ) -> None:
        """Without `engine_get_many`, the view reads pages one at a time. `bytes_max` limits
        the effects; 0 means ENTRY_BYTES_MAX."""
        self._engine_get = engine_get
        self._engine_get_many = engine_get_many or partial(map, engine_get)
        self._engine_scan = engine_scan
        self.slot_low = slot_low
        self.slot_high = slot_high
        self.deletions = deletions or Deletions(0)
        self.value_bytes_max = value_bytes_max
        self.bytes_max = bytes_max or limits.ENTRY_BYTES_MAX
        self.is_counted = True
        self.is_locked: Callable[[int, Any, list[bytes]], bool] | None = None
        self._draws = self._seed = 0
        self.wary = 0
        self._clock: Callable[[], int] = lambda: 0
        self.listener: Callable[[View, int, bytes, str], None] | None = None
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
        self._last = _NO_KEY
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
        if not self.held:
            return None
        found, kept = self.held.get((db, key), (None, 0))
        if found is not None:
            self.has_reopened = True
            self.keep_room(size)
            self.held[db, key] = found, kept + size
        return found

    def hold(self, db: int, key: bytes, collection: "Savable", size: int) -> None:
        """Leave a changed collection open, for whose changes `size` bytes are enough. Raises BatchFull."""
        if (db, key) not in self.held:
            self.keep_room(size)
            self.held[db, key] = collection, size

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
            place = firsts.setdefault(physical, len(undo)) if physical != _NO_KEY else len(undo)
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
            self._bytes -= _item_bytes(physical, overlay.pop(physical, _ABSENT))
            if before != _ABSENT:
                overlay[physical] = before
                self._bytes += _item_bytes(physical, before)
            deltas[db] = deltas.get(db, 0) - change
        del self._undo[kept:]
        self._touched = set()
        if not kept:
            self._firsts = {}
        del self._ranges[ranges_kept:]
        if not overlay and not self._ranges:
            # If the batch ends without effects, the next one uses the same values of the write counter.
            self._deleted.clear()
        self._last = _NO_KEY

    # What the running command has changed (scripts/contracts.py)

    def written(self, prefixes: tuple[bytes, ...]) -> list[bytes]:
        """The engine keys that the command has written or deleted, perhaps repeatedly, if their keys begin
        with one of these prefixes. Keys that a flush has removed are left out."""
        found = []
        for physical, _, _, _ in self._undo:
            if (
                physical.startswith(prefixes, HEAD_BYTES)
                and physical[0] == _MAIN_BYTE
                and physical in self._overlay
            ):
                found.append(physical)
        return found

    def records_before(self, written: list[bytes]) -> Iterator[tuple[bytes, bytes | None]]:
        """(engine key, its record when the command began), once for each key. The record is None if the key
        did not exist, had expired or was lost, and if the command has flushed its database. All records
        together may not fit into the memory. The caller may write meanwhile."""
        firsts = self._overlay_before()
        flushed = [db for one, _, db, _ in self._undo if one == _NO_KEY] if self._ranges else []
        ranges = self._ranges[:]
        for physical in dict.fromkeys(written):
            raw = None if physical[1] in flushed else self._raw_before(physical, firsts, ranges)
            if raw and is_lost(raw):
                raw = None
            elif raw and raw[0] & EXPIRES and self.now_ms > expiry_of(raw):
                self.saw_expired = True
                raw = None
            yield physical, raw

    def value_before(self, physical: bytes, raw: bytes | None) -> bytes | bool:
        """What `value` returned when the command began. `raw` is from `records_before`."""
        if raw is None or raw[0] & TYPE != STRING:
            return raw is not None
        payload = decode_record(raw).payload
        if not raw[0] & PAGED:
            return payload
        return for_contracts(
            physical,
            payload,
            partial(self._raw_before, firsts=self._overlay_before(), ranges=self._ranges),
        )

    def value(self, physical: bytes) -> bytes | bool:
        """The value of a string, True for any other type or a string that is too long (chunks.py), and False
        if the key does not exist."""
        raw = self._live_record(physical)
        if raw is None or raw[0] & TYPE != STRING:
            return raw is not None
        payload = decode_record(raw).payload
        return for_contracts(physical, payload, self.page) if raw[0] & PAGED else payload

    def _overlay_before(self) -> dict[bytes, bytes | None]:
        """What the overlay had under the engine keys that the command has changed, or _ABSENT."""
        return {physical: before for physical, before, _, _ in reversed(self._undo)}

    def _raw_before(
        self, physical: bytes, firsts: dict[bytes, bytes | None], ranges: list[tuple[bytes, bytes]]
    ) -> bytes | None:
        raw = firsts[physical] if physical in firsts else self._overlay.get(physical, _ABSENT)
        if raw != _ABSENT:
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

    # Reading

    def _raw(self, physical: bytes) -> bytes | None:
        """The record of an engine key, even if it has expired."""
        if not self._batch:
            return self._engine_get(physical)
        raw = self._overlay.get(physical, _ABSENT)
        return self._unchanged(physical) if raw is _ABSENT else raw

    def _unchanged(self, physical: bytes) -> bytes | None:
        """What `_raw` returns for an engine key that is not in the overlay."""
        if self._last == physical:
            return self._last_raw
        if self._ranges and covered(self._ranges, physical):
            raw = None
        elif not self._below or (raw := self._in_flight(physical)) is _ABSENT:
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

    def _live_or_lost(self, physical: bytes) -> bytes | None:
        """Like `_live_record`, but returns LOST_RECORD instead of raising CommandError."""
        raw = self._replaced(physical)
        if raw is not None and raw[0] & EXPIRES and self.now_ms > expiry_of(raw):
            self._expired(physical)
            return None
        return raw

    def _raw_below(self, physical: bytes) -> bytes | None:
        raw = self._in_flight(physical)
        return self._engine_get(physical) if raw == _ABSENT else raw

    def _in_flight(self, physical: bytes) -> bytes | None:
        """What earlier batches in flight wrote under an engine key, or _ABSENT if they did not change it."""
        for effects in reversed(self._below):
            if physical in effects.items:
                return effects.items[physical]
            if effects.ranges and covered(effects.ranges, physical):
                return None
        return _ABSENT

    def _live_record(self, physical: bytes) -> bytes | None:
        raw = self._raw(physical)
        if raw is None:
            return None
        if len(raw) > _LARGE_BYTES:
            self.wary = _WARY_COMMANDS
        if raw[0] & EXPIRES:
            if self.now_ms > expiry_of(raw):
                self._expired(physical)
                return None
            if is_lost(raw):
                raise CommandError(LOST)
        return raw

    def _expired(self, physical: bytes) -> None:
        notices = 0 if self.listener is None else 2 * (_NOTICE_BYTES + len(physical))
        if not self._batch:
            self.saw_expired = True
        elif self._bytes + _item_bytes(physical, None) + _DROP_BYTES + notices <= self.bytes_max:
            self.saw_expired = True
            self._remove(physical, physical[1])
            self.tell(physical[1], physical[HEAD_BYTES:], "expired")
        else:
            # A later batch deletes the key. It stays invisible until then, because time stamps never fall and
            # this batch's is already later than the expiry time.
            self.left_expired = True

    def tell(self, db: int, key: bytes, event: str) -> None:
        """Tell the listener what expiry has done to a key. Raises BatchFull."""
        if self.listener is not None:
            self.listener(self, db, key, event)

    def get(self, db: int, key: bytes) -> Record | None:
        """The record of a key, or None if the key does not exist or has expired."""
        raw = self._live_record(physical_key(db, key))
        if self.deadline is not None:
            self.deadline.spend(1 + (len(raw) >> 10) if raw else 1)
        return None if raw is None else decode_record(raw)

    def get_string(self, db: int, key: bytes) -> bytes | None:
        """The value of a string, or None if the key does not exist. Raises CommandError for other types."""
        physical = physical_key(db, key)
        if self._batch:
            raw = self._raw(physical)
        else:
            raw = self._engine_get(physical)
        if self.deadline is not None:
            self.deadline.spend(1 + (len(raw) >> 10) if raw else 1)
        if raw is None:
            return None
        head = raw[0]
        if head == STRING:
            return raw[9:]
        if head & EXPIRES:
            if self.now_ms > expiry_of(raw):
                self._expired(physical)
                return None
            if is_lost(raw):
                raise CommandError(LOST)
            if head == STRING | EXPIRES:
                return raw[17:]
        if head & TYPE == STRING:
            return joined(physical, decode_record(raw).payload, self.page)
        raise CommandError(WRONGTYPE)

    def get_string_record(self, db: int, key: bytes) -> Record | None:
        """Like `get`, with the whole string as payload. Raises CommandError for other types."""
        record = self.get(db, key)
        if record is not None and record.type != STRING:
            if record.type & TYPE != STRING:
                raise CommandError(WRONGTYPE)
            record.payload = joined(physical_key(db, key), record.payload, self.page)
            record.type = STRING
            if len(record.payload) > _LARGE_BYTES:
                self.wary = _WARY_COMMANDS
        return record

    def exists(self, db: int, key: bytes) -> bool:
        """Whether the key exists and has not expired."""
        raw = self._live_record(physical_key(db, key))
        if self.deadline is not None:
            self.deadline.spend(1 + (len(raw) >> 10) if raw else 1)
        return raw is not None

    def has_written(self, db: int, key: bytes) -> bool:
        """Whether this batch has written or deleted the key."""
        return physical_key(db, key) in self._overlay

    def written_version(self, db: int, key: bytes) -> int:
        """The version that this batch has given a key, even if it has expired. ABSENT if it is deleted."""
        raw = self._overlay[physical_key(db, key)]
        return ABSENT if raw is None else version_of(raw)

    def version(self, db: int, key: bytes) -> int:
        """The version that WATCH compares. Keys that do not exist have one too: see deletions.py."""
        physical = physical_key(db, key)
        raw = self._live_or_lost(physical)
        if raw is not None:
            return version_of(raw)
        last = self._seq if self._ranges else self._deleted.get(group_of(physical), 0)
        if self._below:
            if self._below_deletions is None:
                self._below_deletions = Deletions(0)
                for effects in self._below:
                    self._below_deletions.note(effects)
            last = max(last, self._below_deletions.last(physical))
        return ABSENT | max(last, self.deletions.last(physical))

    def owns(self, db: int, key: bytes) -> bool:
        """Whether the key belongs to this shard."""
        return self.slot_low <= slot_for(db, key) <= self.slot_high

    def require(self, db: int, keys: list[bytes]) -> None:
        """Raise KeyElsewhere unless all of these keys belong to this shard."""
        for key in keys:
            self.spend(1)
            if not self.owns(db, key):
                raise KeyElsewhere([(db, key) for key in keys])

    def count(self, db: int) -> int:
        """Number of keys of `db` in this shard, including expired keys that are not deleted yet."""
        if self.counts is None:
            ranges = database_ranges(db, self.slot_low, self.slot_high)[:1]
            return sum(1 for low, high in ranges for _ in self._merged(low, high))
        return self.counts.get(db, 0) + self._deltas.get(db, 0)

    def _is_empty(self, db: int) -> bool:
        """Whether `db` certainly has no keys in this shard. The engine may take long to find that out after
        many deletions."""
        return self.is_counted and self.counts is not None and not self.count(db)

    # Writing

    def put(
        self, db: int, key: bytes, type_: int, payload: bytes, expire_ms: int = 0, kept: int = 0
    ) -> None:
        """Write a key's record and replace any old one. With `expire_ms` 0 the key never expires. The pages
        of the old record are deleted, unless their generation is `kept` or that of the new record. Raises
        CommandError if the key is too long, and BatchFull if the batch would no longer fit into an entry."""
        physical = physical_key(db, key)
        overlay = self._overlay
        old = before = overlay.get(physical, _ABSENT)
        seq = self._seq + 1
        raw = encode_record(type_, seq, expire_ms, payload)
        size = self._bytes + len(raw)
        change = 0
        if before is None:
            change = 1
        elif before is _ABSENT:
            if not self._batch:
                raise violation("a read must not write")
            size += len(physical) + ITEM_HEAD_BYTES_MAX
            try:
                old = self._unchanged(physical)
            except CommandError:
                old = self._replaced(physical)
            if old is None:
                change = 1
                if len(key) > limits.KEY_BYTES_MAX:
                    raise CommandError(KEY_TOO_LONG)
            elif is_lost(old):
                change = 1
            if old is not None and old[0] & INDEXED:
                if self.left_expired and 0 < expiry_of(old) < self.now_ms:
                    # The key must be deleted first, or the listener would never hear that it has expired.
                    raise BatchFull
                self._note_expiry(physical, old)
        else:
            size -= len(before)
        if size > self.bytes_max:
            raise BatchFull
        self._undo.append((physical, before, db, change))
        self._seq = seq
        self._bytes = size
        overlay[physical] = raw
        if change:
            self._deltas[db] = self._deltas.get(db, 0) + 1
        elif old and old[0] & PAGED:
            self._drop_pages(physical, old, kept or generation_of(raw))
        if expire_ms or type_ & FIELDS_EXPIRE:
            self._expiring = True

    def _note_expiry(self, physical: bytes, old: bytes) -> None:
        """This batch replaces or deletes a record that the expiry index refers to."""
        self._expiring = True
        if old[0] & EXPIRES and not is_lost(old):
            self._expiries[physical] = expiry_s(old)

    def _drop_pages(self, physical: bytes, old: bytes, kept: int) -> None:
        """Delete the pages of the record `old`, unless their generation is `kept`."""
        generation = generation_of(old)
        if generation != kept:
            self.put_page(generation_prefix(physical, generation), None)
            self._drops = True

    def delete(self, db: int, key: bytes) -> bool:
        """Delete a key. Returns False if it did not exist. Raises BatchFull as `put` does."""
        physical = physical_key(db, key)
        if self._live_or_lost(physical) is None:
            return False
        self._remove(physical, db)
        return True

    def _remove(self, physical: bytes, db: int, kept: int = 0) -> None:
        """Delete an existing record, and its pages unless their generation is `kept`."""
        invariant(self._batch, "a read must not write")
        old = before = self._overlay.get(physical, _ABSENT)
        size = self._bytes + _item_bytes(physical, None) - _item_bytes(physical, before)
        if size > self.bytes_max:
            raise BatchFull
        if before == _ABSENT:
            old = self._replaced(physical)
            if old and old[0] & INDEXED:
                self._note_expiry(physical, old)
        change = 0 if old and is_lost(old) else -1
        self._undo.append((physical, before, db, change))
        self._bytes = size
        self._overlay[physical] = None
        if change:
            self._deltas[db] = self._deltas.get(db, 0) - 1
        self._seq += 1
        self._deleted[group_of(physical)] = self._seq
        if old and old[0] & PAGED:
            self._drop_pages(physical, old, kept)

    def copy(self, db: int, key: bytes, to_db: int, to_key: bytes) -> None:
        """Copy an existing key and replace `to_key`. Raises BatchFull as `put` does."""
        record = self.get(db, key)
        invariant(record is not None, "a key that is copied exists")
        if record is None:
            return
        payload = record.payload
        if record.type & PAGED:
            generation = self.generation()
            new = generation_prefix(physical_key(to_db, to_key), generation)
            for address, page in self.pages_of(db, key, record):
                self.put_page(new + address[GENERATION_BYTES:], page)
            payload = generation.to_bytes(8, "big") + payload[8:]
        self.put(to_db, to_key, record.type, payload, record.expire_ms)

    def move(self, db: int, key: bytes, to_db: int, to_key: bytes) -> None:
        """Rename an existing key or move it to another database, and replace the key that was there. Raises
        BatchFull as `put` does."""
        old, new = physical_key(db, key), physical_key(to_db, to_key)
        if old[:4] != new[:4]:
            self.copy(db, key, to_db, to_key)
            self._remove(old, db)
            return
        # The addresses of pages contain the database and the slot but no key, so the pages can stay.
        record = self.get(db, key)
        invariant(record is not None, "a key that is moved exists")
        if record is not None:
            self.put(to_db, to_key, record.type, record.payload, record.expire_ms)
            paged = record.type & PAGED
            self._remove(old, db, int.from_bytes(record.payload[:8], "big") if paged else 0)

    # Pages of collections (data/collections)

    def generation(self) -> int:
        """A new unique number for a collection that is about to get its first page."""
        self._seq += 1
        return self._seq

    def page(self, address: bytes) -> bytes | None:
        """A page as this batch or read sees it, or None if it does not exist."""
        if self.deadline is not None:
            self.deadline.spend(1)
        raw = self._overlay.get(address, _ABSENT) if self._batch else _ABSENT
        if raw is _ABSENT:
            raw = self._raw_below(address) if self._below else self._engine_get(address)
        if raw is not None and len(raw) > _LARGE_BYTES:
            self.wary = _WARY_COMMANDS
            self.spend(len(raw) >> 10)
        return raw

    def page_each(self, addresses: list[bytes]) -> Iterable[bytes | None]:
        """What `page` returns for each address, in order. Reads the engine only once."""
        self.spend(len(addresses))
        if not self._batch:
            return self._engine_get_many(addresses)
        newer = {}
        for address in addresses:
            raw = self._overlay.get(address, _ABSENT)
            if raw == _ABSENT:
                raw = self._in_flight(address)
            if raw != _ABSENT:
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
        for (items, flushed), generations in zip(changes, self._generations, strict=True):
            changed = {one: items[one] for one in generations.get(generation, ()) if one in items}
            ranges = [] if flushed and is_library(prefix) else flushed
            if changed or ranges:
                pairs = apply_overlay(pairs, changed, ranges, prefix, high)
        return pairs

    def pages_of(self, db: int, key: bytes, record: Record) -> Iterator[tuple[bytes, bytes]]:
        """(address, page) of all pages that belong to a key's record, in order."""
        if not record.type & PAGED:
            return iter(())
        generation = int.from_bytes(record.payload[:8], "big")
        return self.pages(generation_prefix(physical_key(db, key), generation))

    def put_page(self, address: bytes, page: bytes | None) -> None:
        """Write a page, or delete it if `page` is None. Raises BatchFull as `put` does."""
        if not self._batch:
            raise violation("a read must not write")
        overlay = self._overlay
        before = overlay.get(address, _ABSENT)
        size = self._bytes + len(page or b"") - len(before or b"")
        if before == _ABSENT:
            size += len(address) + ITEM_HEAD_BYTES_MAX
            self._new_pages.append(address)
        if size > self.bytes_max:
            raise BatchFull
        if address not in self._touched:
            self._touched.add(address)
            self._undo.append((address, before, 0, 0))
        self._bytes = size
        overlay[address] = page

    # Transactions over several shards (shard/intents.py)

    def lend(self, db: int, key: bytes) -> Iterator[tuple[bytes, bytes]]:
        """(engine key, record or page) of everything that belongs to a key, for another view. Empty if the
        key does not exist. The record comes first. All pages together may not fit into the memory."""
        physical = physical_key(db, key)
        raw = self._live_record(physical)
        if raw is not None:
            yield physical, raw
            yield from self.pages_of(db, key, decode_record(raw))

    def lend_locked(self, db: int, key: bytes) -> Iterator[tuple[bytes, bytes]]:
        """What `lend` returns for a key that a transaction locks. A key that has expired is included, because
        only the transaction may delete it."""
        physical = physical_key(db, key)
        raw = self._raw(physical)
        if raw is not None:
            yield physical, raw
            yield from self.pages_of(db, key, decode_record(raw))

    def lend_matching(
        self, db: int, matches: Callable[[bytes], bool]
    ) -> Iterator[tuple[bytes, bytes]]:
        """What `lend` returns for all keys that match. Includes keys that have expired but are not deleted
        yet, because a read must not delete them while a transaction locks them."""
        for low, high in database_ranges(db, self.slot_low, self.slot_high)[:1]:
            for physical, raw in self._merged(low, high):
                key = physical[HEAD_BYTES:]
                if matches(key):
                    yield physical, raw
                    yield from self.pages_of(db, key, decode_record(raw))

    def adopt(self, physical: bytes, raw: bytes | None) -> None:
        """Write a record or page that another view has computed from lent ones, or delete it. The record gets
        a new version. Pages are deleted only if the other view said so. Raises BatchFull as `put` does."""
        if physical[0] == _PAGE_BYTE:
            self._drops = self._drops or len(physical) == GENERATION_BYTES
            self.put_page(physical, raw)
            return
        db, key = split_physical(physical)
        old = self._replaced(physical)
        kept = generation_of(old) if old is not None else 0
        if raw is not None:
            record = decode_record(raw)
            self.put(db, key, record.type, record.payload, record.expire_ms, kept)
        elif old is not None:
            self._remove(physical, db, kept)

    def put_transaction(self, key: bytes, record: bytes | None) -> None:
        """Write or delete an intent or a decision. A command that does this must not fail afterwards, because
        `command_undo` does not undo it. Raises BatchFull as `put` does."""
        size = self._bytes + _item_bytes(key, record)
        if size > self.bytes_max:
            raise BatchFull
        self._bytes = size
        self._transactions[key] = record

    def flush_db(self, db: int) -> None:
        """Delete all keys of `db` in this shard. The changes of libraries stay, also their deletions. The
        caller must write the other pages of libraries again (commands/keyspace.py)."""
        invariant(self._batch, "a read must not write")
        overlay = self._overlay
        dropped = [
            physical for physical in overlay if physical[1] == db and not is_library(physical)
        ]
        total = (self.counts or {}).get(db, 0)
        if not total and not dropped and self.is_counted:
            return
        undo = self._undo
        self._order = []
        for physical in dropped:
            before = overlay.pop(physical)
            undo.append((physical, before, db, 0))
            self._bytes -= _item_bytes(physical, before)
        for pair in database_ranges(db, self.slot_low, self.slot_high):
            if pair not in self._ranges:
                self._ranges.append(pair)
        change = -total - self._deltas.get(db, 0)
        self._deltas[db] = -total
        undo.append((_NO_KEY, _ABSENT, db, change))
        self._last = _NO_KEY
        self._seq += 1

    # Iteration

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

    def scan(
        self, db: int, position: int = 0, pattern: bytes = b"*"
    ) -> Iterator[tuple[bytes, bytes]]:
        """(engine key, record) of the keys of `db` in this shard, in the order of their SCAN positions,
        starting at `position`. An expired key comes with an empty record, so that the caller can stop among
        millions of them; a batch also deletes it. Some views leave out keys that do not match `pattern`
        (shard/borrowed.py)."""
        ranges = database_ranges(db, self.slot_low, self.slot_high)
        if not ranges or self._is_empty(db):
            return
        low, high = ranges[0]
        start = scan_start(db, position)
        now_ms = self.now_ms
        deadline = self.deadline
        for physical, raw in self._merged(max(low, start), high, pattern):
            if deadline is not None:
                deadline.spend(1)
            if raw[0] & EXPIRES and now_ms > expiry_of(raw):
                self._expired(physical)
                yield physical, b""
            else:
                yield physical, raw

    def keys(self, db: int, pattern: bytes = b"*") -> Iterator[bytes]:
        """The keys of `db` in this shard, at least those that match `pattern`."""
        for physical, raw in self.scan(db, 0, pattern):
            if raw:
                yield physical[HEAD_BYTES:]

    def restart_draws(self, seed: int) -> None:
        """Let `draw` begin again, with `seed` instead of the shard's time unless it is 0."""
        self._seed, self._draws = seed, 0

    def draw(self, below: int) -> int:
        """A pseudo-random number in [0, below) that depends only on the shard's time and a counter.

        SplitMix64 (Steele, Lea and Flood, 2014) is good enough for RANDOMKEY, and pure packages must not
        use any other randomness.
        """
        self._draws += 1
        mask = (1 << 64) - 1
        mixed = ((self._seed or self.now_ms) + self._draws * 0x9E3779B97F4A7C15) & mask
        mixed = ((mixed ^ (mixed >> 30)) * 0xBF58476D1CE4E5B9) & mask
        mixed = ((mixed ^ (mixed >> 27)) * 0x94D049BB133111EB) & mask
        return (mixed ^ (mixed >> 31)) % below


def _item_bytes(physical: bytes, raw: bytes | None) -> int:
    """Upper bound of what an overlay item adds to the size of the effects; 0 for _ABSENT."""
    if raw is None:
        return len(physical) + ITEM_HEAD_BYTES_MAX
    return len(physical) + ITEM_HEAD_BYTES_MAX + len(raw) if raw else 0
