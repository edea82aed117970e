"""A mapping from names to values. It implements sets, whose values are empty, and hashes (hash.py).

record without pages   {name: value}
record with pages      [number of names, bytes of names and values, number of pages] (buckets.py)

The value of a hash field with an expiry time is [expire_ms, value].
"""

from collections.abc import Iterable, Iterator, Mapping

import msgspec

from quoit.base import limits
from quoit.data.collections.buckets import LinearHash
from quoit.data.collections.expiring import Expiring, Value
from quoit.data.collections.pages import INLINE_BYTES, Collection
from quoit.data.deadline import WALK_WORK
from quoit.data.errors import CommandError
from quoit.data.view import View

__all__ = ["Map"]

_NAMES_PER_DRAW = 32
"""Reading this many names in sequence takes about as long as fetching a random one."""

_TOO_MANY = (
    f"ERR at most {limits.RANDOM_MEMBERS_MAX} members and {limits.FORWARDED_REPLY_BYTES_MAX >> 20} MiB "
    "can be drawn at once; repeat the command for more"
)


_encode = msgspec.msgpack.Encoder().encode
_decode_values = msgspec.msgpack.Decoder(dict[bytes, bytes | Expiring]).decode
_decode_large = msgspec.msgpack.Decoder(tuple[int, int, int]).decode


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

    def scan(self, place: int, count: int) -> tuple[int, dict[bytes, bytes]]:
        """See `LinearHash.scan`."""
        following, found = (
            (0, self._small) if self._large is None else self._large.scan(place, count)
        )
        return following, dict(self._live_items(found.items()))

    def sample(self, count: int, *, with_values: bool = False) -> list[tuple[bytes, bytes]]:
        """Random names with their values: `count` distinct ones, or all if there are fewer. A negative
        `count` returns -count names that may repeat. The collection must not be empty.

        Repeated long names could fill the memory. So this raises CommandError if the names, and with
        `with_values` their values, would be too large.
        """
        if count < 0:
            drawn = self._draw(-count)
            size = sum(len(name) + (len(value) if with_values else 0) for name, value in drawn)
            if size > limits.FORWARDED_REPLY_BYTES_MAX:
                raise CommandError(_TOO_MANY)
            return drawn
        if not count:
            return []
        few = self._draw_few(count, distinct=True)
        if few is not None:
            return few
        items = list(self.items())
        if count < len(items):
            for at in range(count):
                other = at + self.view.draw(len(items) - at)
                items[at], items[other] = items[other], items[at]
        return items[:count]

    def _draw(self, count: int) -> list[tuple[bytes, bytes]]:
        if count > limits.RANDOM_MEMBERS_MAX:
            raise CommandError(_TOO_MANY)
        few = self._draw_few(count, distinct=False)
        if few is not None:
            return few
        items = list(self.items())
        return [items[self.view.draw(len(items))] for _ in range(count)]

    def _draw_few(self, count: int, *, distinct: bool) -> list[tuple[bytes, bytes]] | None:
        """`count` random names with their values, or None if reading all names is faster."""
        if self._large is None or count * _NAMES_PER_DRAW >= len(self):
            return None
        found = self._large.sample(
            count, lambda one: self._live(one) is not None, distinct=distinct
        )
        return None if found is None else list(self._live_items(found))

    # Writing

    def _write(self, name: bytes, value: Value) -> Value | None:
        """Store the value of a name and return the old one."""
        self.changed = True
        if self._large is not None:
            return self._large.set(name, value)
        old = self._small.get(name)
        self._small[name] = value
        return old

    def _erase(self, names: Iterable[bytes]) -> dict[bytes, Value]:
        """Remove names and return those that existed with their stored values."""
        if self._large is None:
            gone = {name: self._small.pop(name) for name in names if name in self._small}
        else:
            gone = self._large.discard(names)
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
        return sum(1 for _ in self._live_items(self._erase(names).items()))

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
