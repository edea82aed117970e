"""A cache and a write buffer in memory, in front of the engine.

The cache (cache.py) holds records that are read or written often. It is never stale, because the engine has
no other writer.

The buffer holds new writes until `settle` moves them into the engine, a few at a time. A put into RocksDB's
memtable costs 1-2 us and holds the GIL. The memtable does not survive a crash before it is flushed either, so
the delay loses nothing, and a record that is written often is put only once. This reduced the time for a SET
with pipelines of 16 on one node from 11.3 to 7.4 us.

The node's own records ("!") contain the applied index. They move last, so after a crash the data may be newer
than that index but never older. Applying the log again from there produces the same state, because effects
contain complete records, not changes to them.
"""

from collections.abc import Iterator
from itertools import chain, islice

from quoit.storage.api import Engine, Group, dropped_range
from quoit.storage.cache import NOTHING, RecordCache
from quoit.storage.sorted_keys import SortedKeys

__all__ = ["BufferedEngine"]

_OVERHEAD_BYTES = 160
"""Overhead of a dict entry with two bytes objects."""
_MISSING = b"\0not here"
_DATA = (ord("m"), ord("s"), ord("t"))
"""First bytes of the engine keys of users' records and pages, and of transactions (shard/intents.py)."""
_INDEX = 0x78
_INDEX_LOW, _INDEX_HIGH = b"x", b"y"
_RECORDS_MAX = 100_000
_REST_MAX = 50_000
"""Receipts and the node's own records move into the engine all at once, and the node waits for that."""
_DELETIONS_MAX = 10_000
_PIECE_BYTES = 512 * 1024
"""One call of `settle` moves about this many bytes, and twice as many as were written since the last one."""
_PIECE_RECORDS = 2000
"""When the whole buffer has to move at once, each write to the engine has at most so many data records."""
_STEP_RECORDS = 32
_FEW_PART = 16
"""New keys are put in order one by one if they are at most this part of the others."""

Items = dict[bytes, bytes | None]


def _is_mixed(first: bytes, last: bytes) -> bool:
    return first[0] != last[0] and not (first[0] in _DATA and last[0] in _DATA)


class SortedLayer:
    """Buffered items that can be iterated in order. Each iteration sorts only new keys, unless they are many.

    _items  the owner may add and replace items, but never removes one
    _keys   the keys of the first `_listed` items
    """

    __slots__ = ("_items", "_keys", "_listed")

    def __init__(self, items: Items) -> None:
        self._items = items
        self._keys = SortedKeys()
        self._listed = 0

    def over(
        self, below: Iterator[tuple[bytes, bytes]], low: bytes, high: bytes
    ) -> Iterator[tuple[bytes, bytes]]:
        """The pairs of `below` merged with these items. Valid until the next write."""
        items = self._items
        if not items:
            return below
        if self._listed < len(items):
            self._list_new()
        keys = self._keys.between(low, high)
        first = next(keys, None)
        return below if first is None else _merge_items(below, items, first, keys)

    def _list_new(self) -> None:
        new = list(islice(reversed(self._items), len(self._items) - self._listed))
        if len(new) * _FEW_PART <= self._listed:
            for key in new:
                self._keys.add(key)
        else:
            self._keys = SortedKeys(chain(self._keys, new))
        self._listed += len(new)


def _merge_items(
    below: Iterator[tuple[bytes, bytes]], items: Items, ahead: bytes | None, rest: Iterator[bytes]
) -> Iterator[tuple[bytes, bytes]]:
    """The pairs of `below` merged with the items under the key `ahead` and the `rest`, which follow it."""
    last = None
    for key, value in below:
        while ahead is not None and ahead <= key:
            newer = items[ahead]
            if newer is not None:
                yield ahead, newer
            last, ahead = ahead, next(rest, None)
        if last != key:
            yield key, value
    if ahead is not None:
        for key in chain((ahead,), rest):
            newer = items[key]
            if newer is not None:
                yield key, newer


class BufferedEngine:
    """An implementation of storage.api.Engine on top of another one. `cache_bytes` and `buffer_bytes` are
    approximate limits.

    hits, misses  reads that the cache could and could not answer
    ahead         misses that `get_many` fetched together
    unused        those of them that its callers did not consume

    _data, _index, _rest  buffered items: users' data, the expiry index ("x"), the node's own records and
                          receipts
    _deletions            how many of the writes in _data were deletions
    _dropped              generations whose pages were deleted, as in storage.api.dropped_range
    _frozen               the items that `settle` is moving, or None; _moving iterates over them. The next
                          _moving_data of them are not records of the node
    _seen_bytes           what _buffered_bytes was at the last call of `settle`
    _seen_records         the same for the number of items in _data
    _data_keys, _frozen_keys  ordered views of _data and _frozen
    _index_start          the engine has no index entry below this key
    """

    __slots__ = (
        "_buffer_bytes", "_buffered_bytes", "_cached", "_data", "_data_keys", "_deletions", "_dropped",
        "_engine", "_frozen", "_frozen_keys", "_index", "_index_start", "_moving", "_moving_data", "_rest",
        "_seen_bytes", "_seen_records", "_use", "ahead", "cache", "hits", "misses", "unused",
    )  # fmt: skip

    def __init__(self, engine: Engine, cache_bytes: int, buffer_bytes: int) -> None:
        self._engine = engine
        self._buffer_bytes = buffer_bytes
        self.cache = RecordCache(cache_bytes)
        self._cached = self.cache.values
        self._use = self.cache.used.add
        self.hits = self.misses = self.ahead = self.unused = 0
        self._data: Items = {}
        self._index: Items = {}
        self._index_start = _INDEX_LOW
        self._rest: Items = {}
        self._buffered_bytes = self._seen_bytes = self._seen_records = 0
        self._deletions = 0
        self._dropped: list[bytes] = []
        self._frozen: Items | None = None
        self._data_keys = SortedLayer(self._data)
        self._frozen_keys = SortedLayer({})
        self._moving: Iterator[tuple[bytes, bytes | None]] = iter(())
        self._moving_data = 0

    # Reading

    def get(self, key: bytes) -> bytes | None:
        """See Engine."""
        value = self._cached.get(key)
        if value is None:
            return self._get_uncached(key)
        self.hits += 1
        self._use(key)
        return value or None

    read = get

    def _get_uncached(self, key: bytes) -> bytes | None:
        value = self._get_buffered(key)
        if value is _MISSING:
            value = self._engine.get(key)
        if key[0] in _DATA:
            self.misses += 1
            value = value or NOTHING
            self.cache.update({key: value}, len(key), len(value))
            return value or None
        return value

    def get_many(self, keys: list[bytes]) -> Iterator[bytes | None]:
        """See Engine."""
        values = [self._cached.get(key) for key in keys]
        missing = [key for key, value in zip(keys, values, strict=True) if value is None]
        fetched = self._fetch(missing) if missing else {}
        for key, value in zip(keys, values, strict=True):
            if value is None:
                self.unused -= 1
                yield fetched[key] or None
            else:
                self.hits += 1
                if key in self._cached:  # The fetch may have evicted it.
                    self._use(key)
                yield value or None

    def _fetch(self, keys: list[bytes]) -> dict[bytes, bytes]:
        """Read records that are not in the cache from the buffer or the engine, and add them to the cache."""
        found = {key: self._get_buffered(key) for key in keys}
        rest = [key for key, value in found.items() if value is _MISSING]
        found.update(zip(rest, self._engine.get_many(rest), strict=True))
        fetched = {key: value or NOTHING for key, value in found.items()}
        self.cache.update(fetched, sum(map(len, fetched)), sum(map(len, fetched.values())))
        self.misses += len(keys)
        self.ahead += len(keys)
        self.unused += len(keys)
        return fetched

    def _get_buffered(self, key: bytes) -> bytes | None:
        for items in (self._data, self._index, self._rest, self._frozen):
            if items:
                value = items.get(key, _MISSING)
                if value is not _MISSING:
                    return value
        return _MISSING

    def scan(
        self, low: bytes, high: bytes, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """See Engine. Moves all buffered items into the engine first. For the expiry index, which is scanned
        often, it moves only the index."""
        if low >= _INDEX_LOW and high <= _INDEX_HIGH:
            self._settle_index()
            if low <= self._index_start and not reverse:
                return self._scan_index_start(high)
        else:
            self._settle_all()
        return self._engine.scan(low, high, reverse=reverse)

    def _scan_index_start(self, high: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Scan the expiry index from its first entry on. Keys expire in the order of the index, and RocksDB
        keeps a tombstone of each deleted entry for minutes. Passing 600,000 of them takes 0.1 s, so each is
        passed only once."""
        if self._index_start >= high:
            return iter(())
        pairs = self._engine.scan(self._index_start, high)
        first = next(pairs, None)
        self._index_start = high if first is None else first[0]
        return pairs if first is None else chain((first,), pairs)

    def walk(self, low: bytes, high: bytes) -> Iterator[tuple[bytes, bytes]]:
        """See Engine. Merges the buffered items with the engine's. Only for users' records and pages."""
        pairs = self._engine.walk(low, high)
        for layer in (self._frozen_keys, self._data_keys):
            pairs = layer.over(pairs, low, high)
        return pairs

    # Writing

    def write(self, groups: list[Group]) -> None:
        """See Engine."""
        for ranges, items in groups:
            if ranges or (items and _is_mixed(next(iter(items)), next(reversed(items)))):
                self._write_through(groups)
                return
        for _, items in groups:
            if not items:
                continue
            first = next(iter(items))[0]
            if first in _DATA:
                self._data.update(items)
                self._cache(items)
            elif first == _INDEX:
                self._index.update(items)
            else:
                self._rest.update(items)

    def _cache(self, items: Items) -> None:
        if not all(items.values()):
            deleted = [key for key, value in items.items() if value is None]
            self._deletions += len(deleted)
            self._dropped.extend(filter(dropped_range, deleted))
            self.cache.forget(deleted)
            self._buffered_bytes += len(deleted) * _OVERHEAD_BYTES + sum(map(len, deleted))
            items = {key: value for key, value in items.items() if value is not None}
        key_bytes = sum(map(len, items))
        value_bytes = sum(map(len, items.values()))  # type: ignore[arg-type]
        self.cache.update(items, key_bytes, value_bytes)  # type: ignore[arg-type]
        self._buffered_bytes += len(items) * _OVERHEAD_BYTES + key_bytes + value_bytes

    def _write_through(self, groups: list[Group]) -> None:
        """Write groups that delete ranges or mix kinds of records directly to the engine, after everything
        that was buffered before."""
        self._settle_all()
        self._engine.write(groups)
        for _, items in groups:
            self._note_index(items)
        self.cache.clear()

    def fill(self, items: Items) -> None:
        """See Engine. Bypasses the buffer, which contains nothing from a deleted range, and updates only
        records that are already in the cache. Buffered deletions of index entries go first, or they would
        delete those of `items` later."""
        self._settle_index()
        known = {key: value or NOTHING for key, value in items.items() if key in self._cached}
        self.cache.update(known, 0, sum(map(len, known.values())))
        self._engine.write([([], items)])
        self._note_index(items)

    # Moving the buffer into the engine

    @property
    def full(self) -> bool:
        """See Engine."""
        has_many = len(self._data) > _RECORDS_MAX or len(self._rest) > _REST_MAX
        return has_many or self._buffered_bytes > self._buffer_bytes

    @property
    def buffered_records(self) -> int:
        """See Engine."""
        return len(self._data) + len(self._index) + len(self._rest)

    @property
    def is_behind(self) -> bool:
        """See Engine."""
        return self._engine.is_behind

    def settle(self, records: int) -> bool:
        """See Engine."""
        if self._frozen is None:
            self._freeze()
        # Move twice as much as was added. Otherwise each flush of a bulk load would have more than the last.
        room = _PIECE_BYTES + 2 * (self._buffered_bytes - self._seen_bytes)
        records = max(records, 2 * (len(self._data) - self._seen_records))
        self._seen_bytes, self._seen_records = self._buffered_bytes, len(self._data)
        if not self._move_piece(records, room):
            return False
        self._frozen = None
        self._frozen_keys = SortedLayer({})
        return True

    def _move_piece(self, records: int, room: int) -> bool:
        """Move up to so many frozen records, or about `room` bytes. Return whether none is left. If the write
        fails, they remain to be moved."""
        piece: Items = {}
        data_before = self._moving_data
        while room > 0 and (count := min(records - len(piece), self._moving_data, _STEP_RECORDS)):
            step = dict(islice(self._moving, count))
            self._moving_data -= count
            room -= sum(map(len, filter(None, step.values())))
            piece.update(step)
        last = not self._moving_data and len(piece) < records
        if last:
            # The node's own records come last, so that their applied index never exceeds the data. They move
            # together, because a split changes the records of two shards.
            piece.update(self._moving)
        try:
            if piece:
                self._engine.write([([], piece)])
        except Exception:
            # A node that stops may still move the rest. Its applied index would then cover missing data.
            self._moving, self._moving_data = chain(piece.items(), self._moving), data_before
            raise
        return last

    def _move_frozen(self) -> None:
        """Move all frozen items. A write holds the GIL, so a single large one would silence the thread that
        tells the peers that this node is still working (runtime/beacon.py), and they would replace it."""
        while not self._move_piece(_PIECE_RECORDS, _PIECE_BYTES):
            pass

    def _freeze(self) -> None:
        self._settle_index()
        frozen, self._data = self._data, {}
        self._data_keys = SortedLayer(self._data)
        if self._dropped:
            # Leave out the pages of deleted collections, such as the pages of a queue that was emptied.
            dropped, self._dropped = dict.fromkeys(self._dropped), []
            size = len(next(iter(dropped)))
            frozen = {
                key: value
                for key, value in frozen.items()
                if key in dropped or key[:size] not in dropped
            }
        self._moving_data = len(frozen)
        frozen.update(self._rest)
        self._rest = {}
        self._buffered_bytes = self._seen_bytes = self._seen_records = self._deletions = 0
        self._frozen = frozen
        self._frozen_keys = SortedLayer(frozen)
        self._moving = iter(frozen.items())

    def _settle_index(self) -> None:
        if self._index:
            self._engine.write([([], self._index)])
            index, self._index = self._index, {}
            self._note_index(index)

    def _note_index(self, items: Items) -> None:
        """Note that the engine now has the index entries among these items."""
        start = self._index_start
        new = [key for key, value in items.items() if key < start and value is not None]
        self._index_start = min([key for key in new if key[0] == _INDEX], default=start)

    def _settle_all(self) -> None:
        """Move everything now. If a sequence of `settle` calls is under way, its next call finishes it."""
        under_way = self._frozen is not None
        if under_way:
            self._move_frozen()
        if self._data or self._index or self._rest:
            self._freeze()
            self._move_frozen()
        self._frozen = {} if under_way else None
        self._frozen_keys = SortedLayer({})
        self._moving = iter(())

    # Other methods of Engine

    def flush(self) -> None:
        """See Engine."""
        self._engine.flush()

    @property
    def wants_compaction(self) -> bool:
        """See Engine. Scans pass over buffered deletions, too, and more slowly than the engine does."""
        return self._deletions > _DELETIONS_MAX or self._engine.wants_compaction

    def compact(self) -> None:
        """See Engine."""
        self._engine.compact()

    def erase(self) -> None:
        """See Engine."""
        self._engine.erase()

    @property
    def reserve_bytes(self) -> int:
        """See Engine."""
        return self._engine.reserve_bytes

    def interrupt(self) -> None:
        """See Engine."""
        self._engine.interrupt()

    def checkpoint(self, path: str) -> None:
        """See Engine."""
        self._settle_all()
        self._engine.checkpoint(path)

    def counts(self) -> dict[str, int]:
        """See Engine."""
        return {
            "cache_hits": self.hits,
            "cache_misses": self.misses,
            "cache_bytes": self.cache.bytes,
            "pages_ahead": self.ahead,
            "pages_unused": self.unused,
        }

    def bytes_used(self) -> int:
        """See Engine."""
        return self._engine.bytes_used()

    def close(self) -> None:
        """See Engine."""
        self._engine.close()
