"""An engine in memory. It can also simulate a crash that loses unflushed writes.

The data are in a dict, and a sorted list contains its keys. New and deleted keys are merged into the list
only when a scan needs the order, so reads and writes are as fast as those of a dict.
"""

from collections.abc import Iterator
from weakref import ReferenceType, ref

from quoit.base.check import invariant
from quoit.storage.api import Group, dropped_range
from quoit.storage.sorted_keys import SortedKeys

__all__ = ["MemoryEngine"]

_FEW_PART = 32
"""Changed keys are merged into the list one by one if they are at most this part of all keys."""


class _Scan:
    """An iterator over a range of the sorted list that reads the store lazily. Before the store changes,
    `detach` copies the remaining pairs, so the result never changes."""

    __slots__ = ("__weakref__", "_data", "_keys", "_taken")

    def __init__(self, data: dict[bytes, bytes], keys: Iterator[bytes]) -> None:
        self._data = data
        self._keys = keys
        self._taken: Iterator[tuple[bytes, bytes]] | None = None

    def __iter__(self) -> "_Scan":
        return self

    def __next__(self) -> tuple[bytes, bytes]:
        if self._taken is not None:
            return next(self._taken)
        key = next(self._keys)
        return key, self._data[key]

    def detach(self) -> None:
        """Copy the remaining pairs."""
        if self._taken is None:
            data = self._data
            self._taken = iter([(key, data[key]) for key in self._keys])


class MemoryEngine:
    """An implementation of storage.api.Engine.

    data      the pairs
    _order    the sorted list, without the changes in `_added` and `_removed`
    _durable  with `crashable`, the pairs that certainly survive a crash
    _pending  with `crashable`, the writes since then
    """

    def __init__(self, *, crashable: bool = False) -> None:
        self.data: dict[bytes, bytes] = {}
        self.get = self.read = self.data.get
        self._order = SortedKeys()
        self._added: dict[bytes, None] = {}
        self._removed: dict[bytes, None] = {}
        self._scans: list[ReferenceType[_Scan]] = []
        self._crashable = crashable
        self._durable: dict[bytes, bytes] = {}
        self._pending: list[list[Group]] = []

    def get_many(self, keys: list[bytes]) -> list[bytes | None]:
        """See Engine."""
        return [self.get(key) for key in keys]

    def write(self, groups: list[Group]) -> None:
        """See Engine."""
        if self._scans:
            self._detach()
        if self._crashable:
            self._pending.append([(list(ranges), dict(items)) for ranges, items in groups])
        data, added, removed = self.data, self._added, self._removed
        for ranges, items in groups:
            for low, high in ranges:
                self._delete_range(low, high)
            for key, value in items.items():
                if value is not None:
                    if key not in data:
                        if key in removed:
                            del removed[key]
                        else:
                            added[key] = None
                    data[key] = value
                elif (dropped := dropped_range(key)) is not None:
                    self._delete_range(*dropped)
                elif data.pop(key, None) is not None:
                    if key in added:
                        del added[key]
                    else:
                        removed[key] = None

    def _delete_range(self, low: bytes, high: bytes) -> None:
        self._sort()
        for key in self._order.between(low, high):
            del self.data[key]
        self._order.remove_between(low, high)

    def _sort(self) -> None:
        """Merge the changed keys into the sorted list."""
        keys, added, removed = self._order, self._added, self._removed
        if (len(added) + len(removed)) * _FEW_PART <= len(self.data):
            for key in removed:
                keys.remove(key)
            for key in added:
                keys.add(key)
        else:
            kept = [key for key in keys if key not in removed] if removed else keys
            self._order = SortedKeys([*kept, *added])
        removed.clear()
        added.clear()

    def fill(self, items: dict[bytes, bytes | None]) -> None:
        """See Engine."""
        self.write([([], items)])

    def scan(
        self, low: bytes, high: bytes, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """See Engine."""
        if self._added or self._removed:
            # Sorting changes the positions that active scans refer to.
            self._detach()
            self._sort()
        scan = _Scan(self.data, self._order.between(low, high, reverse=reverse))
        # A store that is only read never detaches its scans, so drop the finished ones here.
        self._scans = [one for one in self._scans if one() is not None]
        self._scans.append(ref(scan))
        return scan

    def _detach(self) -> None:
        for scan_ref in self._scans:
            scan = scan_ref()
            if scan is not None:
                scan.detach()
        self._scans.clear()

    def walk(self, low: bytes, high: bytes) -> Iterator[tuple[bytes, bytes]]:
        """See Engine."""
        return self.scan(low, high)

    @property
    def full(self) -> bool:
        """Nothing is buffered."""
        return False

    @property
    def buffered_records(self) -> int:
        """Nothing is buffered."""
        return 0

    @property
    def is_behind(self) -> bool:
        """There is no disk to wait for."""
        return False

    def settle(self, records: int) -> bool:
        """Nothing is buffered."""
        return True

    def begin_flush(self) -> int:
        """Begin a flush, and return how many pending writes it covers."""
        return len(self._pending)

    def end_flush(self, count: int) -> None:
        """Make the first `count` pending writes durable."""
        if self._crashable:
            self._durable = self._survivors(count)
            del self._pending[:count]

    def flush(self) -> None:
        """See Engine."""
        self.end_flush(self.begin_flush())

    def _survivors(self, count: int) -> dict[bytes, bytes]:
        twin = MemoryEngine()
        twin.data.update(self._durable)
        twin._added = dict.fromkeys(self._durable)
        for groups in self._pending[:count]:
            twin.write(groups)
        return twin.data

    def crash(self, kept: int = 0) -> "MemoryEngine":
        """The engine after a crash. It contains everything that was flushed, and the first `kept` writes
        after that, because the real engine sometimes flushes by itself."""
        invariant(self._crashable, "only a crashable engine knows what was flushed")
        twin = MemoryEngine(crashable=True)
        twin._durable = self._survivors(kept)
        twin.data.update(twin._durable)
        twin._order = SortedKeys(twin._durable)
        return twin

    @property
    def wants_compaction(self) -> bool:
        """Always False, because deleted data need no room."""
        return False

    def erase(self) -> None:
        """See Engine. There is nothing to do."""

    def compact(self) -> None:
        """See Engine. There is nothing to do."""

    @property
    def reserve_bytes(self) -> int:
        """Always 0, because deleted data need no room."""
        return 0

    def interrupt(self) -> None:
        """See Engine. There is nothing to do."""

    def checkpoint(self, path: str) -> None:
        """Do nothing, because this engine has no directory."""

    def counts(self) -> dict[str, int]:
        """See Engine."""
        return {}

    def bytes_used(self) -> int:
        """The size of all keys and values."""
        return sum(len(key) + len(value) for key, value in self.data.items())

    def close(self) -> None:
        """See Engine."""
