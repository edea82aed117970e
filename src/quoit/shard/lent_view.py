"""How commands see the records that several shards have lent to a transaction (borrowed.py)."""

from collections.abc import Callable, Iterator

from quoit.data.errors import KeyElsewhere
from quoit.data.keys import GENERATION_BYTES
from quoit.data.view import View
from quoit.shard.excerpts import Excerpts

__all__ = ["LentView"]


class LentView(View):
    """A view that knows which keys it has.

    is_whole    whether the transaction has locked all keys of a database
    is_matched  whether it also has all keys of the database that match a pattern
    matching    iterates over the lent records in a range that match such a pattern
    excerpts    knows of which collections only some pages were lent
    time_of     the time of the shard that has an engine key
    """

    __slots__ = ("excerpts", "is_matched", "is_whole", "matching", "time_of")

    is_whole: Callable[[int], bool]
    is_matched: Callable[[int, bytes], bool]
    matching: Callable[[bytes, bytes, bytes], Iterator[tuple[bytes, bytes]]]
    excerpts: Excerpts
    time_of: Callable[[bytes], int]

    def is_excerpt(self, address: bytes) -> bool:
        """See Layers."""
        return address[:GENERATION_BYTES] in self.excerpts.lent

    def scan(
        self, db: int, position: int = 0, pattern: bytes = b"*"
    ) -> Iterator[tuple[bytes, bytes]]:
        """See View."""
        if not (self.is_matched(db, pattern) and self.is_whole(db)):
            raise KeyElsewhere([], [(db, pattern)])
        return super().scan(db, position, pattern)

    def _stored(self, low: bytes, high: bytes, pattern: bytes) -> Iterator[tuple[bytes, bytes]]:
        # Keys that were read for other patterns would use up the COUNT of a SCAN, and slow down each call.
        if pattern == b"*":
            return super()._stored(low, high, pattern)
        return self.matching(low, high, pattern)

    def count(self, db: int) -> int:
        """See View."""
        self._require_whole(db)
        return super().count(db)

    def set_time(self, now_ms: int) -> None:
        """Let the following commands run at another time than the batch's."""
        self._now_ms = now_ms

    def values_before(self, written: list[bytes]) -> Iterator[tuple[bytes, bytes | bool]]:
        """See View. Contracts judge each key by its own shard's time, whichever command ran last."""
        values = super().values_before(written)
        for physical in dict.fromkeys(written):
            self.set_time(self.time_of(physical))
            yield next(values)

    def value(self, physical: bytes) -> bytes | bool:
        """See View. An earlier contract of the key may have called a command on another shard."""
        self.set_time(self.time_of(physical))
        return super().value(physical)

    def _is_empty(self, db: int) -> bool:
        return False

    def flush_db(self, db: int) -> None:
        """See View."""
        self._require_whole(db)
        # A database that is listed with no keys may have lost ones (Lent.counts).
        self.is_counted = db not in (self.counts or {})
        super().flush_db(db)

    def _require_whole(self, db: int) -> None:
        if not self.is_whole(db):
            raise KeyElsewhere([], [(db, None)])
