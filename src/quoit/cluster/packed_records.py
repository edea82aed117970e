"""A sequence of records that lie encoded in one buffer.

Records that stay for hours would otherwise be scattered between short-lived objects. Each would keep a page
of the heap that the node could give back, so they would take several times their size.
"""

from array import array
from collections.abc import Iterable, Iterator
from typing import Generic, Protocol, TypeVar

import msgspec

__all__ = ["PackedRecords"]

_SPARE = 1
"""One unused byte stays at the start. If a deletion begins at index 0, a bytearray only skips those bytes,
and later has to be copied to new memory. After any other deletion, it reuses the same memory."""
_GAP_DIVISOR = 64
"""The gap that deleted records leave at the start is closed only when it exceeds `size` divided by this.
Closing it moves all other records, and a starting node deletes thousands in a row."""


class _Timed(Protocol):
    @property
    def t(self) -> float: ...


R = TypeVar("R", bound=_Timed)


class PackedRecords(Generic[R]):
    """Reading returns copies. Nobody may change the sequence while iterating over it.

    times   the `t` of each record, for searches that decode nothing; read only
    _sizes  the bytes of each record in `_data`
    _first  where the first record begins in `_data`; Invariant: at least _SPARE
    """

    def __init__(self, kind: type[R], records: Iterable[R] = ()) -> None:
        self._decode = msgspec.msgpack.Decoder(kind).decode
        self._data = bytearray(_SPARE)
        self._first = _SPARE
        self._sizes = array("I")
        self.times = array("d")
        for record in records:
            self.insert(len(self), record)

    @property
    def size(self) -> int:
        """The bytes of all records."""
        return len(self._data) - self._first

    def __len__(self) -> int:
        return len(self._sizes)

    def __getitem__(self, place: int) -> R:
        return self._decode(self._data[self._span(place)])

    def __delitem__(self, place: int) -> None:
        span = self._span(place)
        del self._sizes[place], self.times[place]
        if span.start == self._first:
            self._first = span.stop
        else:
            del self._data[span]
        if self._first > _SPARE + self.size // _GAP_DIVISOR:
            del self._data[_SPARE : self._first]
            self._first = _SPARE

    def __iter__(self) -> Iterator[R]:
        start = self._first
        for size in self._sizes:
            yield self._decode(self._data[start : start + size])
            start += size

    def __reversed__(self) -> Iterator[R]:
        end = len(self._data)
        for size in reversed(self._sizes):
            yield self._decode(self._data[end - size : end])
            end -= size

    def insert(self, place: int, record: R) -> None:
        """Put the record before the one at `place`, which is between 0 and the length."""
        packed, start = msgspec.msgpack.encode(record), self._start(place)
        self._data[start:start] = packed
        self._sizes.insert(place, len(packed))
        self.times.insert(place, record.t)

    def _span(self, place: int) -> slice:
        size = self._sizes[place]
        start = self._start(place % len(self))
        return slice(start, start + size)

    def _start(self, place: int) -> int:
        """Counts from the nearer end, because nearly all changes happen at the ends."""
        if place < len(self) // 2:
            return self._first + sum(self._sizes[:place])
        return len(self._data) - sum(self._sizes[place:])
