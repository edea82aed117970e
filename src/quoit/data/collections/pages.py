"""What all collections share: opening and saving a key's value, and the addresses of its pages.

A collection with pages has a generation, which is a unique number. The record contains it, and it is part
of the pages' addresses. When the record is deleted or gets another generation, the view deletes all pages
of the old one with a single write, so deleting a large collection is as cheap as deleting a small one."""

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Self

from quoit.base import limits
from quoit.data.errors import WRONGTYPE, CommandError
from quoit.data.keys import generation_prefix, physical_key
from quoit.data.record import FIELDS_EXPIRE, PAGED, TYPE
from quoit.data.view import View

__all__ = [
    "INLINE_BYTES",
    "NUMBERS",
    "PAGE_BYTES",
    "PAGE_HEAD_BYTES",
    "TOGETHER_MIN",
    "Collection",
    "Pages",
]

INLINE_BYTES = 1024
"""A collection with a larger payload is stored in pages."""
PAGE_BYTES = 512
"""Approximate size of a page. Smaller pages need more reads, larger ones more log space for each write."""
PAGE_HEAD_BYTES = 20
"""What a page takes besides its entries: its address and the head of its encoding."""
NUMBERS = 1 << 32
"""How many pages a part of a collection can have. Larger numbers would belong to another part."""

TOGETHER_MIN = 8
"""Fetching fewer pages together is slower than fetching them one by one (benchmarks/prefetch.py)."""
_CHANGE_BYTES = 3 * PAGE_BYTES
"""A command on one element changes about this many bytes of pages, besides what it adds."""


class Pages:
    """The pages of one key. Each page belongs to a numbered part of the collection. For instance, one part
    of a sorted set contains its order.

    generation  0 until the first page is written
    """

    __slots__ = ("_physical", "_prefix", "generation", "view")

    def __init__(self, view: View, physical: bytes, generation: int) -> None:
        self.view = view
        self._physical = physical
        self._begin(generation)

    def _begin(self, generation: int) -> None:
        self.generation = generation
        self._prefix = generation_prefix(self._physical, generation) if generation else b""

    def address(self, part: int, number: int) -> bytes:
        """The engine key of a page."""
        return self._prefix + (part << 32 | number).to_bytes(5, "big")

    def is_excerpt(self) -> bool:
        """See Layers.is_excerpt."""
        return self.view.is_excerpt(self._prefix)

    def load(self, part: int, number: int) -> bytes | None:
        """A page, or None if it does not exist."""
        if not self.generation:
            return None
        return self.view.page(self.address(part, number))

    def load_each(
        self, part: int, numbers: Iterable[int], page_bytes: int = PAGE_BYTES
    ) -> Iterator[bytes | None]:
        """What `load` returns for each page, in order. Fetches as many pages of about `page_bytes` together
        as PAGES_AHEAD_BYTES_MAX allows, so callers should need all of them."""
        left = iter(numbers)
        together = max(limits.PAGES_AHEAD_BYTES_MAX // page_bytes, 1)
        while some := list(islice(left, together)):
            if len(some) < TOGETHER_MIN and not self.is_excerpt():
                for number in some:
                    yield self.load(part, number)
            else:
                yield from self.view.page_each([self.address(part, number) for number in some])

    def store(self, part: int, number: int, page: bytes | None) -> None:
        """Write a page, or delete it if `page` is None."""
        if not self.generation:
            self._begin(self.view.generation())
        self.view.spend(1)
        self.view.put_page(self.address(part, number), page)

    def start_over(self) -> None:
        """Abandon all pages. The next page that is written starts a new generation."""
        self._begin(0)


class Collection:
    """Base class of a key's value that a command has opened.

    payload  the record's payload without generation and field_expire_ms; b"" if the key does not exist
    changed  whether `save` has something to write
    field_expire_ms  when the first field of a hash expires, or 0 if none does
    """

    __slots__ = (
        "_expire_ms", "_type", "changed", "db", "field_expire_ms", "key", "pages", "payload", "view",
    )  # fmt: skip

    def __init__(self, view: View, db: int, key: bytes, type_: int) -> None:
        """Raises CommandError if the key holds another type."""
        self.view = view
        self.db = db
        self.key = key
        self.changed = False
        self.payload = b""
        self._type = type_
        self._expire_ms = 0
        self.field_expire_ms = 0
        generation = 0
        record = view.get(db, key)
        if record is not None:
            if record.type & TYPE != type_:
                raise CommandError(WRONGTYPE)
            self._expire_ms = record.expire_ms
            self.payload = record.payload
            if record.type & PAGED:
                generation = int.from_bytes(record.payload[:8], "big")
                self.payload = record.payload[8:]
            if record.type & FIELDS_EXPIRE:
                self.field_expire_ms = int.from_bytes(self.payload[:8], "big")
                self.payload = self.payload[8:]
        self.pages = Pages(view, physical_key(db, key), generation)

    @classmethod
    def reopen(cls, view: View, db: int, key: bytes, size: int, *type_: int) -> Self:
        """The value as earlier commands of the batch have left it, written or still open. The command adds at
        most `size` bytes and ends with `keep_open`. Raises BatchFull before anything has changed."""
        held = view.reopen(db, key, size + _CHANGE_BYTES)
        if held is None:
            return cls(view, db, key, *type_)
        if type(held) is not cls:
            raise CommandError(WRONGTYPE)
        return held

    def keep_open(self, size: int) -> None:
        """Like `save`, but the next commands of the batch may change the value before it is written. So
        its pages are decoded and encoded once, and not for each command. Small values are written at once,
        because that costs little."""
        if not self.changed:
            return
        view = self.view
        stays = view.may_hold and self.pages.generation and len(self) and not self.field_expire_ms
        if not (stays and view.hold(self.db, self.key, self, size + _CHANGE_BYTES)):
            view.let_go(self.db, self.key)
            self.save()

    def save(self) -> None:
        """Write all changes."""
        raise NotImplementedError

    def least_bytes(self) -> int:
        """How many bytes the pages take at least, judging by the record alone."""
        return 0

    def numbers_used(self) -> int:
        """How many page numbers the trees have used up, as far as the record shows it."""
        return 0

    def stored_pages(self) -> Iterator[tuple[bytes, bytes]]:
        """(address, page) of all pages of an unchanged collection, in any order. Reads them one by one, so
        unlike a scan it does not pass over deleted ones."""
        raise NotImplementedError

    def about_bytes(self) -> int:
        """About how many bytes the pages take, judging by a few of them."""
        raise NotImplementedError

    def about_stored_bytes(self) -> int:
        """Like `about_bytes`, but without the zeros that a string leaves out. It may miss parts of such a
        string, so it does not tell whether reading all pages is cheap."""
        return self.about_bytes()

    def __len__(self) -> int:
        raise NotImplementedError

    def _put(self, payload: bytes) -> None:
        generation, type_ = self.pages.generation, self._type
        if self.field_expire_ms:
            type_ |= FIELDS_EXPIRE
            payload = self.field_expire_ms.to_bytes(8, "big") + payload
        if generation:
            type_ |= PAGED
            payload = generation.to_bytes(8, "big") + payload
        self.view.put(self.db, self.key, type_, payload, self._expire_ms)
        self.changed = False

    def _delete(self) -> None:
        """Delete the key. Later additions create a new one."""
        self.view.delete(self.db, self.key)
        self.pages.start_over()
        self._expire_ms = self.field_expire_ms = 0
        self.changed = False
