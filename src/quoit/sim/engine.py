"""The engine of a simulated node: a memory engine that can lose its last writes in a crash.

The real engine has no log of its own. After a crash it has everything up to its last finished flush, and
perhaps more, because it also flushes by itself when a table is full. Each write is atomic, and writes
become durable in order. A crash therefore removes any number of the newest writes that were not flushed.

Durable data may also suffer flipped bits. As in the real engine, a checksum finds them when the data are
read.
"""

import random
from collections.abc import Iterator

from quoit.base.errors import EngineDamaged
from quoit.storage.api import Group
from quoit.storage.memory import MemoryEngine

__all__ = ["SimEngine"]

_END = b"\xff" * 16
_BLOCK = 8
"""The most records in one block."""


class SimEngine:
    """An implementation of storage.api.Engine.

    durable  the records that certainly survive a crash
    pending  the writes after the last flush, oldest first
    damaged  durable key whose value has flipped bits -> that value
    noticed  whether a read has found a damaged value
    """

    def __init__(
        self, durable: dict[bytes, bytes] | None = None, damaged: dict[bytes, bytes] | None = None
    ) -> None:
        self.durable = dict(durable or {})
        self.pending: list[list[Group]] = []
        self.damaged = dict(damaged or {})
        self.noticed = False
        self._store = _filled(self.durable)
        self.get = self.read = self._checked_get if self.damaged else self._store.get

    def get_many(self, keys: list[bytes]) -> list[bytes | None]:
        return [self.get(key) for key in keys]

    def write(self, groups: list[Group]) -> None:
        """Apply groups of changes, either all or none."""
        self._store.write(groups)
        self.pending.append([(list(ranges), dict(items)) for ranges, items in groups])

    def fill(self, items: dict[bytes, bytes | None]) -> None:
        self.write([([], items)])

    def scan(
        self, low: bytes, high: bytes, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        pairs = self._store.scan(low, high, reverse=reverse)
        return self._checked(pairs) if self.damaged else pairs

    def _checked_get(self, key: bytes) -> bytes | None:
        value = self._store.get(key)
        if value is not None and self.damaged.get(key) == value:
            self.noticed = True
            raise EngineDamaged(f"a read failed: checksum mismatch at {key!r}")
        return value

    def _checked(self, pairs: Iterator[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
        for key, value in pairs:
            if self.damaged.get(key) == value:
                self.noticed = True
                raise EngineDamaged(f"a scan failed: checksum mismatch at {key!r}")
            yield key, value

    def flip(self, rng: random.Random) -> bytes | None:
        """Flip a bit in each record of a block of durable data. Newer writes may hide the damage from reads.

        Returns the first key of the block, or None if nothing is durable."""
        keys = sorted(key for key, value in self.durable.items() if value)
        if not keys:
            return None
        first = rng.randrange(0, len(keys))
        rewritten = {key for groups in self.pending for _, items in groups for key in items}
        for key in keys[first : first + rng.randrange(1, _BLOCK + 1)]:
            value = bytearray(self.durable[key])
            value[rng.randrange(0, len(value))] ^= 1 << rng.randrange(0, 8)
            if key not in rewritten and self._store.get(key) == self.durable[key]:
                self._store.write([([], {key: bytes(value)})])
            self.durable[key] = self.damaged[key] = bytes(value)
        self.get = self.read = self._checked_get
        return keys[first]

    def walk(self, low: bytes, high: bytes) -> Iterator[tuple[bytes, bytes]]:
        return self.scan(low, high)

    @property
    def full(self) -> bool:
        """Always False, because this engine buffers nothing."""
        return False

    @property
    def buffered_records(self) -> int:
        """Always 0, because this engine buffers nothing."""
        return 0

    @property
    def is_behind(self) -> bool:
        """Always False, because no write of this engine waits for the disk."""
        return False

    def settle(self, records: int) -> bool:
        """Do nothing, because this engine buffers nothing."""
        return True

    def begin_flush(self) -> int:
        """Begin a flush of all writes up to now. Returns their number, which `end_flush` needs."""
        return len(self.pending)

    def end_flush(self, count: int) -> None:
        """Finish a flush: make the first `count` pending writes durable."""
        store = _filled(self.durable)
        for groups in self.pending[:count]:
            store.write(groups)
        self.durable = dict(store.scan(b"", _END))
        for key in [key for key, value in self.damaged.items() if self.durable.get(key) != value]:
            del self.damaged[key]
        del self.pending[:count]

    def flush(self) -> None:
        """Make all writes durable at once."""
        self.end_flush(self.begin_flush())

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
        """Not implemented, because nodes do not use it."""
        raise NotImplementedError

    def counts(self) -> dict[str, int]:
        return {}

    def bytes_used(self) -> int:
        return self._store.bytes_used()

    def close(self) -> None:
        """Do nothing, because there is nothing to release."""

    def after_crash(self, rng: random.Random) -> "SimEngine":
        """The engine that the next process finds after a crash."""
        if self.pending and rng.random() < 0.5:
            self.end_flush(rng.randrange(0, len(self.pending) + 1))
        return self.copy()

    def copy(self) -> "SimEngine":
        """Make another engine with the same durable records."""
        return SimEngine(self.durable, self.damaged)


def _filled(pairs: dict[bytes, bytes]) -> MemoryEngine:
    store = MemoryEngine()
    items: dict[bytes, bytes | None] = dict(pairs)
    store.write([([], items)])
    return store
