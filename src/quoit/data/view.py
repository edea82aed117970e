"""The keys of one shard as commands see them: with types, versions and expiry times.

A view runs a batch or a read (layers.py). When a batch meets an expired key, it deletes the key as one of its
effects. A read only sets `saw_expired`. The node then runs the command again in a batch, because replicas
must agree on the deletion first.
"""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from quoit.base import limits
from quoit.base.check import invariant, violation
from quoit.base.ids import Slot
from quoit.data.chunks import for_contracts, joined
from quoit.data.deletions import ABSENT, Deletions, group_of
from quoit.data.effects import ITEM_HEAD_BYTES_MAX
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
    flushed_ranges,
    generation_prefix,
    is_library,
    physical_key,
    scan_start,
    slot_for,
    split_physical,
)
from quoit.data.layers import (
    LARGE_BYTES,
    NO_KEY,
    UNTOUCHED,
    WARY_COMMANDS,
    EngineGet,
    EngineGetMany,
    EngineScan,
    Layers,
    item_bytes,
)
from quoit.data.record import (
    EXPIRES,
    FIELDS_EXPIRE,
    INDEXED,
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
from quoit.data.tally import expiry_s

__all__ = ["EngineGet", "EngineGetMany", "EngineScan", "View"]

_NOTICE_BYTES = 160
"""What each of the two notifications about an expired key takes at most, besides the key."""
_DROP_BYTES = GENERATION_BYTES + ITEM_HEAD_BYTES_MAX
"""What the deletion of all pages of a key takes."""
_MAIN_BYTE, _PAGE_BYTE = MAIN[0], PAGE[0]


def _value_of(physical: bytes, raw: bytes | None, page: EngineGet) -> bytes | bool:
    """What `View.value` returns for this record, whose chunks `page` reads."""
    if raw is None or raw[0] & TYPE != STRING:
        return raw is not None
    payload = decode_record(raw).payload
    return for_contracts(physical, payload, page) if raw[0] & PAGED else payload


class View(Layers):
    """The keys of one shard.

    listener     hears at once what expiry has done, or None if nobody wants to know (notices.py)
    deletions    when keys of this shard were last deleted, without batches in flight
    is_counted   whether the counts are right. After damage (runtime/lost.py), nobody knows for certain which
                 keys existed, so some new keys are not counted, and some deletions of nothing are
    value_bytes_max  length of the longest string that a command may create
    is_locked  while a contract runs: whether a transaction has locked keys of a command that it calls
    """

    __slots__ = (
        "_draws", "_seed", "deletions", "is_counted", "is_locked", "listener", "slot_high", "slot_low",
        "value_bytes_max",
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
        super().__init__(engine_get, engine_scan, engine_get_many, bytes_max)
        self.slot_low = slot_low
        self.slot_high = slot_high
        self.deletions = deletions or Deletions(0)
        self.value_bytes_max = value_bytes_max
        self.is_counted = True
        self.is_locked: Callable[[int, Any, list[bytes]], bool] | None = None
        self._draws = self._seed = 0
        self.listener: Callable[[View, int, bytes, str], None] | None = None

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

    def deleted_among(self, written: list[bytes]) -> set[bytes]:
        """Those engine keys from `written` that are deleted now."""
        return {physical for physical in written if self._overlay[physical] is None}

    def values_before(self, written: list[bytes]) -> Iterator[tuple[bytes, bytes | bool]]:
        """(engine key, what `value` returned when the command began), once for each key. The value is also
        False if the key was lost, and if the command has flushed its database. All values together may not
        fit into the memory. The caller may write meanwhile, but may undo only what it has written since it
        got the last value."""
        firsts: dict[bytes, bytes | None] = {}
        noted = 0
        flushed = [db for one, _, db, _ in self._undo if one == NO_KEY] if self._ranges else []
        raw_before = partial(self._raw_before, firsts, self._ranges[:])
        for physical in dict.fromkeys(written):
            # The caller may have changed chunks of this string that the command had left alone.
            for changed, before, _, _ in self._undo[noted:]:
                firsts.setdefault(changed, before)
            noted = len(self._undo)
            raw = None if physical[1] in flushed else raw_before(physical)
            if raw and is_lost(raw):
                raw = None
            elif raw and raw[0] & EXPIRES and self.now_ms > expiry_of(raw):
                self.saw_expired = True
                raw = None
            yield physical, _value_of(physical, raw, raw_before)

    def value(self, physical: bytes) -> bytes | bool:
        """The value of a string, True for any other type or a string that is too long (chunks.py), and False
        if the key does not exist."""
        return _value_of(physical, self._live_record(physical), self.page)

    # Reading

    def _live_or_lost(self, physical: bytes) -> bytes | None:
        """Like `_live_record`, but returns LOST_RECORD instead of raising CommandError."""
        raw = self._replaced(physical)
        if raw is not None and raw[0] & EXPIRES and self.now_ms > expiry_of(raw):
            self._expired(physical)
            return None
        return raw

    def _live_record(self, physical: bytes) -> bytes | None:
        raw = self._raw(physical)
        if raw is None:
            return None
        if len(raw) > LARGE_BYTES:
            self.wary = WARY_COMMANDS
            self._read_bytes += len(raw)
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
        elif self._bytes + item_bytes(physical, None) + _DROP_BYTES + notices <= self.bytes_max:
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
        if len(raw) > LARGE_BYTES:
            self.wary = WARY_COMMANDS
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
            return self._joined(physical, decode_record(raw).payload)
        raise CommandError(WRONGTYPE)

    def get_string_record(self, db: int, key: bytes) -> Record | None:
        """Like `get`, with the whole string as payload. Raises CommandError for other types."""
        record = self.get(db, key)
        if record is not None and record.type != STRING:
            if record.type & TYPE != STRING:
                raise CommandError(WRONGTYPE)
            record.payload = self._joined(physical_key(db, key), record.payload)
            record.type = STRING
        return record

    def _joined(self, physical: bytes, payload: bytes) -> bytes:
        """The whole of a string that is stored in chunks."""
        value = joined(physical, payload, self.page)
        if len(value) > LARGE_BYTES:
            self.wary = WARY_COMMANDS
        return value

    def pages_of(self, db: int, key: bytes, record: Record) -> Iterator[tuple[bytes, bytes]]:
        """(address, page) of all pages that belong to a key's record, in order."""
        if not record.type & PAGED:
            return iter(())
        generation = int.from_bytes(record.payload[:8], "big")
        return self.pages(generation_prefix(physical_key(db, key), generation))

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
        if self.left_expired and (expired := self._replaced(physical)) is not None:
            # There was no room to delete the key, so no deletion shows that it has existed.
            last = max(last, version_of(expired))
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
        self,
        db: int,
        key: bytes,
        type_: int,
        payload: bytes,
        expire_ms: int = 0,
        kept: int = 0,
        any_length: bool = False,
    ) -> None:
        """Write a key's record and replace any old one. With `expire_ms` 0 the key never expires. The pages
        of the old record are deleted, unless their generation is `kept` or that of the new record. Raises
        CommandError if a new key is too long, unless it may have `any_length`. Raises BatchFull if the batch
        would no longer fit into an entry."""
        physical = physical_key(db, key)
        overlay = self._overlay
        old = before = overlay.get(physical, UNTOUCHED)
        seq = self._seq + 1
        raw = encode_record(type_, seq, expire_ms, payload)
        size = self._bytes + len(raw)
        change = 0
        if before is None:
            change = 1
        elif before is UNTOUCHED:
            if not self._batch:
                raise violation("a read must not write")
            size += len(physical) + ITEM_HEAD_BYTES_MAX
            try:
                old = self._unchanged(physical)
            except CommandError:
                old = self._replaced(physical)
            if old is None or is_lost(old):
                change = 1
            if old is not None and old[0] & INDEXED:
                if self.left_expired and 0 < expiry_of(old) < self.now_ms:
                    # The key must be deleted first, or the listener would never hear that it has expired.
                    raise BatchFull
                self._note_expiry(physical, old)
        else:
            size -= len(before)
        if change and len(key) > limits.KEY_BYTES_MAX and not any_length:
            raise CommandError(KEY_TOO_LONG)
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
        old = before = self._overlay.get(physical, UNTOUCHED)
        size = self._bytes + item_bytes(physical, None) - item_bytes(physical, before)
        if size > self.bytes_max:
            raise BatchFull
        if before == UNTOUCHED:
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

    def flush_db(self, db: int) -> None:
        """Delete all keys of `db` in this shard. The function libraries stay."""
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
            self._bytes -= item_bytes(physical, before)
        for pair in flushed_ranges(db, self.slot_low, self.slot_high):
            if pair not in self._ranges:
                self._ranges.append(pair)
        change = -total - self._deltas.get(db, 0)
        self._deltas[db] = -total
        undo.append((NO_KEY, UNTOUCHED, db, change))
        self._last = NO_KEY
        self._seq += 1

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
        yet, because a read must not delete them while a transaction locks them. Raises Overdue."""
        for low, high in database_ranges(db, self.slot_low, self.slot_high)[:1]:
            for physical, raw in self._merged(low, high):
                self.spend(1 + ((len(physical) + len(raw)) >> 10))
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
            # The other view has checked the key, and the COMMIT of a transaction must not fail.
            self.put(db, key, record.type, record.payload, record.expire_ms, kept, any_length=True)
        elif old is not None:
            self._remove(physical, db, kept)

    # Iteration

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
                # The caller may compare the name with a pattern, byte by byte.
                deadline.spend(1 + (len(physical) >> 10))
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
        """A pseudo-random number in [0, below), from the shard's time, its first slot and a counter.

        SplitMix64 (Steele, Lea and Flood, 2014) is good enough for RANDOMKEY, and pure packages must not
        use any other randomness.
        """
        self._draws += 1
        mask = (1 << 64) - 1
        # The counters of two shards stay equal if a program always draws from both.
        seed = self._seed or self.now_ms + (self.slot_low << 48)
        mixed = (seed + self._draws * 0x9E3779B97F4A7C15) & mask
        mixed = ((mixed ^ (mixed >> 30)) * 0xBF58476D1CE4E5B9) & mask
        mixed = ((mixed ^ (mixed >> 27)) * 0x94D049BB133111EB) & mask
        return (mixed ^ (mixed >> 31)) % below
