"""A hash, whose fields can have their own expiry times.

The record contains the earliest of these times (record.py), so reading a hash without expired fields costs
nothing extra. If the hash has pages, part 1 orders the fields by expiry time (tree.py): each entry is
`expire_ms(u64 BE) field`, and page 0 is [next free page number, root of the tree].

When a batch opens the hash, it removes the expired fields. A read that finds some reports that (view.py)."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import islice

import msgspec

from quoit.data.collections.expiring import Expiring, Value
from quoit.data.collections.map import Map
from quoit.data.collections.pages import PAGE_BYTES
from quoit.data.collections.tree import Inner, Leaf, Tree
from quoit.data.deadline import sorted_in_runs
from quoit.data.effects import HEAD_BYTES_MAX
from quoit.data.layers import WARY_COMMANDS
from quoit.data.record import HASH
from quoit.data.view import View

__all__ = ["Hash"]

_ORDER = 1
_REMOVED_MAX = 1000
_REMOVED_BYTES_MAX = 1 << 20
"""Opening a hash removes at most this many expired fields, and none after it has changed pages with so many
bytes. So the command stays short and has room. The others remain invisible until a later batch removes
them."""
_REMOVED_QUICKLY = 64
"""A command that removes more fields is no longer short, even if it is HLEN."""
_REMOVED_FROM_EXCERPT_MAX = 4
"""If an excerpt has more expired fields, they are left to its shard, because each would take a round trip."""
_MAKE_UP_PART = 8
"""`save` stops removing expired fields once they have taken this part of the room left in the batch."""

_encode = msgspec.msgpack.Encoder().encode
_decode_order = msgspec.msgpack.Decoder(tuple[int, Leaf | Inner]).decode


def _entry(expire_ms: int, name: bytes) -> bytes:
    return expire_ms.to_bytes(8, "big") + name


class Hash(Map):
    """See the module's docstring.

    _order  the tree of expiry times, loaded on demand; Invariant: None while the hash has no pages
    _added  how many fields got an expiry time, if opening the hash has found expired ones, else None.
            `save` removes as many, or they could pile up in a busy hash
    """

    __slots__ = ("_added", "_order")

    def __init__(self, view: View, db: int, key: bytes) -> None:
        """Raises CommandError if the key holds another type."""
        super().__init__(view, db, key, HASH)
        self._order: Tree | None = None
        self._added: int | None = None
        if self.field_expire_ms and view.now_ms > self.field_expire_ms:
            self._remove_due()

    def _open_order(self) -> Tree:
        if self._order is None:
            raw = self.pages.load(_ORDER, 0)
            next_, root = _decode_order(raw) if raw else (1, None)
            self._order = Tree(self.pages, _ORDER, next_, root, sorted_=True)
        return self._order

    @property
    def removable(self) -> int:
        """How many expired fields a batch removes one by one, at most, when it opens the hash."""
        return min(self._due, _REMOVED_MAX) if len(self) else 0

    def _remove_due(self) -> None:
        view = self.view
        if self._large is None:
            self._due = sum(self._live(value) is None for value in self._small.values())
        else:
            self._due = self._open_order().rank(_entry(view.now_ms, b""))
        view.saw_expired = True
        if not view.is_batch:
            return
        are_many = self._due > _REMOVED_FROM_EXCERPT_MAX
        if are_many and len(self) and self.pages.is_excerpt():
            return
        self._added = 0
        is_half_full = view.size - HEAD_BYTES_MAX > view.bytes_max // 2
        can_wait = self._large is not None and len(self) > 0
        if can_wait and (is_half_full or view.has_written(self.db, self.key)):
            # A script or transaction may open this hash thousands of times, or hundreds of others. So it only
            # makes up for what it adds.
            return
        self.changed = True
        if len(self):
            self._remove_first(self.removable, _REMOVED_BYTES_MAX)
        else:
            # All fields have expired, so `save` deletes the whole key.
            view.tell(self.db, self.key, "hexpired")
            view.tell(self.db, self.key, "del")
        self.save()

    def _remove_first(self, count: int, bytes_max: int) -> None:
        """Remove the `count` fields that expired first, until pages with `bytes_max` have changed."""
        order = None if self._large is None else self._open_order()
        entries = sorted(self._small_entries()) if order is None else order.walk()
        removed = self._erase_within((entry[8:] for entry in islice(entries, count)), bytes_max)
        self._due -= removed
        if removed > _REMOVED_QUICKLY:
            self.view.wary = WARY_COMMANDS
        if order is not None:
            order.splice(0, removed, [])
        self.view.tell(self.db, self.key, "hexpired")

    def _erase_within(self, names: Iterator[bytes], bytes_max: int) -> int:
        """Remove fields until pages with `bytes_max` have changed, and return how many. The caller updates
        the tree of expiry times."""
        if self._large is None or self._large.about_bytes() <= bytes_max:
            # All pages fit, and to measure them would take longer than to remove the fields.
            together = list(names)
            self._erase_expired(together)
            return len(together)
        removed = changed_bytes = 0
        for name in names:
            self._erase_expired([name])
            removed += 1
            changed_bytes += len(name) + self._large.page_bytes(name)
            if changed_bytes > bytes_max:
                break
        return removed

    def _erase_expired(self, names: list[bytes]) -> None:
        """Remove those of the fields that have expired. Usually all have. But after an accepted loss, the
        tree can lack entries that it counts, or have the old time of a lost field that was written again."""
        for name, value in super()._erase(names).items():
            if self._live(value) is not None:
                super()._write(name, value)

    def about_bytes(self) -> int:
        """See Collection."""
        has_order = self._large is not None and self.field_expire_ms
        return super().about_bytes() + (self._open_order().about_bytes() if has_order else 0)

    # Expiry times

    def expiry(self, name: bytes) -> int | None:
        """When a field expires in Unix milliseconds, 0 if never, or None if the field does not exist."""
        value = self._find(name)
        if self._live(value) is None:
            return None
        return value.expire_ms if isinstance(value, Expiring) else 0

    def expiring(self) -> Iterator[tuple[int, bytes]]:
        """(expiry time, field) of all fields with an expiry time, the next one to expire first."""
        if self._large is None:
            entries = iter(sorted(self._small_entries()))
        else:
            entries = self._open_order().walk()
        for entry in entries:
            yield int.from_bytes(entry[:8], "big"), entry[8:]

    def put(self, name: bytes, value: bytes, expire_ms: int) -> None:
        """Set the value and the expiry time of a field. With `expire_ms` 0 it never expires."""
        self._write(name, Expiring(expire_ms, value) if expire_ms else value)

    def replace(self, name: bytes, value: bytes) -> None:
        """Set the value of a field and keep its expiry time."""
        self.put(name, value, (self.expiry(name) or 0) if self.field_expire_ms else 0)

    # All changes of fields must also update the tree of expiry times

    def _write(self, name: bytes, value: Value) -> Value | None:
        old = super()._write(name, value)
        self._forget(name, old)
        if isinstance(value, Expiring):
            if self._large is not None:
                self._open_order().add(_entry(value.expire_ms, name))
            if self._added is not None and not isinstance(old, Expiring):
                self._added += 1
            # `save` replaces this by the earliest expiry time.
            self.field_expire_ms = self.field_expire_ms or value.expire_ms
        return old

    def _erase(
        self, names: Iterable[bytes], keep: Callable[[Value], Value] | None = None
    ) -> dict[bytes, Value]:
        if self._due:
            # To remove an expired field here would look like the command's own change (notices.py).
            names = [name for name in names if self.get(name) is not None]
        gone = super()._erase(names, keep)
        if self.field_expire_ms:
            for name, old in gone.items():
                self._forget(name, old)
        return gone

    def _forget(self, name: bytes, old: Value | None) -> None:
        if isinstance(old, Expiring):
            if self._live(old) is None:
                self._due -= 1
            if self._large is not None:
                self._open_order().remove(_entry(old.expire_ms, name))

    def update(self, items: Mapping[bytes, bytes]) -> None:
        """Like `set` for each item, but faster."""
        if self.field_expire_ms:
            for name in items:
                self._forget(name, self._find(name))
        super().update(items)

    def save(self) -> None:
        """Write all changes. If the hash is empty, delete the key."""
        if not self.changed:
            return
        if self._added and self._due:
            room = self.view.bytes_max - self.view.size
            self._remove_first(min(self._added, self._due), room // _MAKE_UP_PART)
            self._added = 0
        if self.field_expire_ms:
            self.field_expire_ms = self._first_expiry()
        was_small = self._large is None
        super().save()
        if self._large is None:
            self._order = None
            return
        if was_small and self.field_expire_ms:
            self._open_order().splice(0, 0, sorted_in_runs(self._small_entries(), self.view.spend))
        if self._order is not None:
            order = self._order
            root = order.pack(PAGE_BYTES)
            page = b"\x92" + _encode(order.next) + root if len(order) else None
            self.pages.store(_ORDER, 0, page)

    def _first_expiry(self) -> int:
        if self._large is None:
            first = min(self._small_entries(), default=b"")
        elif self._order is None:
            return self.field_expire_ms
        else:
            first = next(self._order.walk(), b"")
        return int.from_bytes(first[:8], "big")

    def _small_entries(self) -> list[bytes]:
        return [
            _entry(value.expire_ms, name)
            for name, value in self._small.items()
            if isinstance(value, Expiring)
        ]
