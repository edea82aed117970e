"""A mapping from names to values. It implements sets, whose values are empty, and hashes (hash.py).

record without pages   {name: value}
record with pages      [number of names, bytes of names and values, number of pages] (buckets.py)

The value of a hash field with an expiry time is [expire_ms, value].
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import chain
from typing import TypeVar

import msgspec

from quoit.base import limits
from quoit.data.collections.buckets import LinearHash
from quoit.data.collections.expiring import Expiring, Value
from quoit.data.collections.pages import INLINE_BYTES, Collection
from quoit.data.deadline import WALK_WORK, counted
from quoit.data.errors import CommandError
from quoit.data.view import View

__all__ = ["Map"]

_NAMES_PER_DRAW = 32
"""Reading this many names in sequence takes about as long as fetching a random one."""

_TOO_MANY = (
    f"ERR at most {limits.RANDOM_MEMBERS_MAX} members and {limits.FORWARDED_REPLY_BYTES_MAX >> 20} MiB "
    "can be drawn at once; repeat the command for more"
)

_Item = TypeVar("_Item")

_encode = msgspec.msgpack.Encoder().encode
_decode_values = msgspec.msgpack.Decoder(dict[bytes, bytes | Expiring]).decode
_decode_large = msgspec.msgpack.Decoder(tuple[int, int, int]).decode


def _emptied(value: Value) -> Value:
    return b"" if isinstance(value, bytes) else Expiring(value.expire_ms, b"")


class Map(Collection):
    """Do not change the map while iterating over it.

    _due  number of expired names that are still stored; `len` does not count them
    """

    __slots__ = ("_due", "_large", "_small")

    def __init__(self, view: View, db: int, key: bytes, type_: int) -> None:
        """Raises CommandError if the key holds another type."""
        super().__init__(view, db, key, type_)
        self._due = 0
        self._small: dict[bytes, Value] = {}
        self._large: LinearHash[Value] | None = None
        if self.pages.generation:
            self._large = LinearHash(_decode_values, self.pages, 0, *_decode_large(self.payload))
        elif self.payload:
            self._small = _decode_values(self.payload)

    def __len__(self) -> int:
        return (len(self._small) if self._large is None else self._large.count) - self._due

    def about_bytes(self) -> int:
        """See Collection."""
        return 0 if self._large is None else self._large.about_bytes()

    # Reading

    def _find(self, name: bytes) -> Value | None:
        """The stored value of a name, even if it has expired."""
        return self._small.get(name) if self._large is None else self._large.get(name)

    def _live(self, value: Value | None) -> bytes | None:
        """The value without its expiry time, or None if it has expired."""
        if value is None or isinstance(value, bytes):
            return value
        return value.value if self.view.now_ms <= value.expire_ms else None

    def _live_items(self, items: Iterable[tuple[bytes, Value]]) -> Iterator[tuple[bytes, bytes]]:
        for name, stored in items:
            value = stored if isinstance(stored, bytes) else self._live(stored)
            if value is not None:
                yield name, value

    def get(self, name: bytes) -> bytes | None:
        """The value of a name, or None if the name does not exist."""
        return self._live(self._find(name))

    def items(self) -> Iterator[tuple[bytes, bytes]]:
        """All names and values. A small collection returns them in the order of insertion."""
        self.view.spend(WALK_WORK)
        if self._large is None:
            yield from self._live_items(self._small.items())
        else:
            for page in self._large.walk():
                yield from self._live_items(page.items())

    def names(self) -> Iterator[bytes]:
        """The names that `items` returns. This is faster unless some have an expiry time."""
        if self.field_expire_ms:
            return (name for name, _ in self.items())
        self.view.spend(WALK_WORK)
        return iter(self._small) if self._large is None else chain.from_iterable(self._large.walk())

    def scan(
        self,
        place: int,
        count: int,
        matches: Callable[[bytes], bool] | None,
        *,
        with_values: bool = False,
    ) -> tuple[int, list[bytes]]:
        """(next place, matching names). With `with_values`, each name is followed by its value. See
        `LinearHash.scan`."""
        found: list[bytes] = []

        def visit(page: dict[bytes, Value]) -> None:
            for name, stored in page.items():
                value = stored if isinstance(stored, bytes) else self._live(stored)
                if value is not None and (matches is None or matches(name)):
                    found.append(name)
                    if with_values:
                        found.append(value)

        if self._large is None:
            visit(self._small)
            return 0, found
        return self._large.scan(place, count, visit), found

    def sample(self, count: int, *, with_values: bool = False) -> list[tuple[bytes, bytes]]:
        """Random names with their values: `count` distinct ones, or all if there are fewer. A negative
        `count` returns -count names that may repeat. The collection must not be empty. Without `with_values`,
        the values may be empty.

        Repeated long names could fill the memory. So this raises CommandError if the names, and with
        `with_values` their values, would be too large.
        """
        if not count:
            return []
        if count < -limits.RANDOM_MEMBERS_MAX:
            raise CommandError(_TOO_MANY)
        large, drawn = self._large, None
        if large is not None:
            if abs(count) * _NAMES_PER_DRAW < len(self):
                keep = self._live if with_values else lambda one: self._live(_emptied(one))
                drawn = large.sample(abs(count), keep, distinct=count > 0)
            if drawn is None and large.has_long_items():
                drawn = self._draw_by_rank(count, with_values)
        if drawn is None:
            drawn = self._draw(count, list(self.items()))
        if count < 0:
            size = sum(len(name) + (len(value) if with_values else 0) for name, value in drawn)
            if size > limits.FORWARDED_REPLY_BYTES_MAX:
                raise CommandError(_TOO_MANY)
        return drawn

    def _draw(self, count: int, items: list[_Item]) -> list[_Item]:
        """Random items, with `count` as in `sample`. Reorders the list."""
        if count < 0:
            return [items[self.view.draw(len(items))] for _ in range(-count)]
        if count < len(items):
            for at in counted(range(count), self.view.spend):
                other = at + self.view.draw(len(items) - at)
                items[at], items[other] = items[other], items[at]
        return items[:count]

    def _draw_by_rank(self, count: int, with_values: bool) -> list[tuple[bytes, bytes]] | None:
        """Read all names, but keep only the drawn ones. Returns None if some are missing, because the length
        still includes pages that a damaged disk has lost."""
        ranks = self._draw(count, list(range(len(self))))
        wanted = set(ranks)
        found = {
            rank: (name, value if with_values else b"")
            for rank, (name, value) in enumerate(self.items())
            if rank in wanted
        }
        return [found[rank] for rank in ranks] if len(found) == len(wanted) else None

    # Writing

    def _write(self, name: bytes, value: Value) -> Value | None:
        """Store the value of a name and return the old one."""
        self.changed = True
        if self._large is not None:
            return self._large.set(name, value)
        old = self._small.get(name)
        self._small[name] = value
        return old

    def _erase(
        self, names: Iterable[bytes], keep: Callable[[Value], Value] | None = None
    ) -> dict[bytes, Value]:
        """Remove names and return those that existed with their stored values. A map with pages returns only
        what `keep` leaves of each value."""
        if self._large is None:
            gone = {name: self._small.pop(name) for name in names if name in self._small}
        else:
            gone = self._large.discard(names, keep)
        self.changed = self.changed or bool(gone)
        return gone

    def set(self, name: bytes, value: bytes = b"") -> bytes | None:
        """Set the value of a name and return the old one."""
        return self._live(self._write(name, value))

    def update(self, items: Mapping[bytes, bytes]) -> None:
        """Like `set` for each item, but faster."""
        self.changed = self.changed or bool(items)
        if self._large is not None:
            self._large.update(items)
        else:
            self._small.update(items)

    def remove(self, name: bytes) -> bytes | None:
        """Remove a name and return its value, or None if the name did not exist."""
        return self._live(self._erase([name]).get(name))

    def discard(self, names: Iterable[bytes]) -> int:
        """Remove names and return how many existed. Faster than `remove` for each."""
        return sum(1 for _ in self._live_items(self._erase(names, _emptied).items()))

    def save(self) -> None:
        """Write all changes. If the collection is empty, delete the key."""
        if not self.changed:
            return
        if not len(self):
            self._small, self._large, self._due = {}, None, 0
            self._delete()
            return
        if self._large is None:
            payload = _encode(self._small)
            if len(payload) <= INLINE_BYTES:
                self._put(payload)
                return
            self._large = LinearHash(_decode_values, self.pages, 0)
            self._large.update(self._small)
        large = self._large
        large.pack()
        self._put(_encode((large.count, large.size, large.width)))
