"""A hash table in pages: linear hashing (Litwin, 1980).

A name's *place* is its CRC32. With `2**k + s` pages, a page covers `2**(32-k)` places, but the first `2*s`
pages cover half as many. The number of a page is the first place that it covers. So splitting a page never
renumbers another, and a scan that continues from a place misses nothing, even if the table grew or shrank
meanwhile."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sized
from typing import Generic, TypeVar
from zlib import crc32

import msgspec

from quoit.data.collections.pages import PAGE_BYTES, PAGE_HEAD_BYTES, Pages
from quoit.data.deadline import counted

__all__ = ["PLACES", "Buckets", "LinearHash"]

PLACES = 1 << 32
_HEADS_BYTES = 4
"""What the encoding of a name and its value takes besides them."""
_NAMES_PER_PAGE = 12
_EMPTY_PAGES_MAX = 10_000
"""One call of `scan` passes at most this many empty pages. A client that deletes names in the order of a scan
can leave millions in a row."""

_ATTEMPTS_MIN = 2_000
_ATTEMPTS_PER_NAME = 100
"""Finding a random name takes up to 32 attempts on average, and usually five."""

_RESIZES_PER_NAME = 8
"""A change adds or removes at most this many pages for each name, and later changes go on. This keeps up with
names and values of any length. If a hash with a million long values gets short ones, the next HDEL would
otherwise merge most of its pages at once."""
_RESIZES_PART = 8
"""A command splits or merges no more pages once those have taken this part of a batch, because it needs the
rest for its own changes."""

_encode = msgspec.msgpack.Encoder().encode
_decode_bytes = msgspec.msgpack.Decoder(dict[bytes, bytes]).decode

_Value = TypeVar("_Value", bound=Sized)


class LinearHash(Generic[_Value]):
    """A mapping from names to values.

    count  number of names
    size   bytes of all names and values
    width  number of pages, including empty ones
    part   the part of the collection that contains these pages (pages.py)
    changed  page number -> page that `pack` will write
    _resized  bytes of the pages that splits and merges have changed since the last `pack`
    """

    __slots__ = ("_decode", "_resized", "changed", "count", "pages", "part", "size", "width")

    def __init__(
        self,
        decode: Callable[[bytes], dict[bytes, _Value]],
        pages: Pages,
        part: int,
        count: int = 0,
        size: int = 0,
        width: int = 1,
    ) -> None:
        """`decode` decodes a page."""
        self._decode = decode
        self.pages = pages
        self.part = part
        self.count = count
        self.size = size
        self.width = width
        self.changed: dict[int, dict[bytes, _Value]] = {}
        self._resized = 0

    # Pages

    def _cover(self, place: int) -> tuple[int, int]:
        """(first place, number of places) of the page that covers `place`."""
        bits = self.width.bit_length() - 1
        if place >> (32 - bits) < self.width - (1 << bits):
            bits += 1  # this page has been split already
        covers = 1 << (32 - bits)
        return place & -covers, covers

    def _load(self, number: int) -> dict[bytes, _Value]:
        page = self.changed.get(number)
        if page is not None:
            return page
        raw = self.pages.load(self.part, number)
        return self._decode(raw) if raw else {}

    def _store(self, number: int, page: dict[bytes, _Value]) -> None:
        self.changed[number] = page
        # Changed pages are not read from the view again, so nothing else counts this work.
        deadline = self.pages.view.deadline
        if deadline is not None:
            deadline.spend(1)

    def pack(self) -> None:
        """Write all changed pages."""
        for number, page in self.changed.items():
            self.pages.store(self.part, number, _encode(page) if page else None)
        self.changed = {}
        self._resized = 0

    # Reading

    def get(self, name: bytes) -> _Value | None:
        """The value of a name, or None if the name does not exist."""
        return self._load(self._cover(crc32(name))[0]).get(name)

    def page_bytes(self, name: bytes) -> int:
        """The size of the page that has, or would have, a name."""
        return _bytes(self._load(self._cover(crc32(name))[0]))

    def stored_pages(self) -> Iterator[tuple[bytes, bytes]]:
        """See Collection."""
        for number in self._numbers():
            address = self.pages.address(self.part, number)
            if raw := self.pages.view.page(address):
                yield address, raw

    def about_bytes(self) -> int:
        """About how many bytes all pages take."""
        return self.size + self.count * _HEADS_BYTES + self.width * PAGE_HEAD_BYTES

    def has_long_items(self) -> bool:
        """Whether an average name and its value fill a page. If so, callers should not hold them all."""
        return self.size > self.count * PAGE_BYTES

    def walk(self) -> Iterator[dict[bytes, _Value]]:
        """Names and values, page by page. Fetches pages in advance, so callers should consume all of them."""
        if self.changed:
            yield from map(self._load, self._numbers())
            return
        page_bytes = max(self.size // self.width, PAGE_BYTES)
        for raw in self.pages.load_each(self.part, self._numbers(), page_bytes):
            yield self._decode(raw) if raw else {}

    def _numbers(self) -> Iterator[int]:
        place = 0
        while place < PLACES:
            number, covers = self._cover(place)
            yield number
            place = number + covers

    def scan(self, place: int, count: int, visit: Callable[[dict[bytes, _Value]], None]) -> int:
        """Pass pages with about `count` names to `visit`, starting at `place`, and return the next place, or
        0 at the end. A whole iteration visits every name that exists all the time, even if the table grows or
        shrinks between calls. A call may find no names although more follow."""
        empty = 0
        while place < PLACES and count > 0 and empty < _EMPTY_PAGES_MAX:
            # Fetching several pages at once is not faster here (benchmarks/prefetch.py).
            number, covers = self._cover(place)
            if page := self._load(number):
                visit(page)
                count -= len(page)
            else:
                empty += 1
            place = number + covers
        return place % PLACES

    def sample(
        self, count: int, keep: Callable[[_Value], bytes | None], *, distinct: bool
    ) -> list[tuple[bytes, bytes]] | None:
        """`count` random names, each with what `keep` returns for its value. None rejects a name. The table
        must have more than `count` acceptable ones.

        Returns None after too many attempts. That happens only if nearly all names have expired, or if a few
        pages contain nearly all names, because a client has chosen names with similar CRC32s. The caller
        should then read all names.
        """
        draw = self.pages.view.draw
        widest = PLACES >> (self.width.bit_length() - 1)
        tries = 4 * self.count // self.width + 4
        found: list[tuple[bytes, bytes]] = []
        seen: set[bytes] = set()
        for _ in range(_ATTEMPTS_MIN + _ATTEMPTS_PER_NAME * count):
            number, covers = self._cover(draw(PLACES))
            page = self._load(number)
            # The names of an unusually full page get a smaller chance, but each of them gets one.
            at = draw(max(tries if covers == widest else (tries + 1) // 2, len(page)))
            if at >= len(page):
                continue
            name, value = list(page.items())[at]
            if (distinct and name in seen) or (kept := keep(value)) is None:
                continue
            seen.add(name)
            found.append((name, kept))
            if len(found) == count:
                return found
        return None

    # Writing

    def set(self, name: bytes, value: _Value) -> _Value | None:
        """Set the value of a name and return the old one."""
        number = self._cover(crc32(name))[0]
        page = self._load(number)
        old = page.get(name)
        if old == value:
            return old
        page[name] = value
        self._store(number, page)
        self._count(name, old, value)
        if self._is_full(self.width) and self._may_resize():
            self._grow()
        return old

    def update(self, items: Mapping[bytes, _Value]) -> None:
        """Like `set` for each item, but writes each page only once."""
        if not self.count:
            size = sum(map(len, items)) + sum(map(len, items.values()))
            while self._is_full(self.width, len(items), size):
                self.width += 1
        pages: dict[int, dict[bytes, _Value]] = {}
        for name, value in counted(items.items(), self.pages.view.spend):
            pages.setdefault(self._cover(crc32(name))[0], {})[name] = value
        for number, added in pages.items():
            page = self._load(number)
            for name, value in added.items():
                self._count(name, page.get(name), value)
            self._store(number, page | added)
        for _ in range(_RESIZES_PER_NAME * len(items)):
            if not (self._is_full(self.width) and self._may_resize()):
                break
            self._grow()

    def remove(self, name: bytes) -> _Value | None:
        """Remove a name and return its value, or None if the name did not exist."""
        return self.discard([name]).get(name)

    def discard(
        self, names: Iterable[bytes], keep: Callable[[_Value], _Value] | None = None
    ) -> dict[bytes, _Value]:
        """Remove names and return those that existed with their values, or with what `keep` leaves of these.
        Writes each page only once."""
        pages: dict[int, list[bytes]] = {}
        for name in names:
            pages.setdefault(self._cover(crc32(name))[0], []).append(name)
        gone: dict[bytes, _Value] = {}
        for number, some in pages.items():
            page = self._load(number)
            before = len(page)
            for name in some:
                if (value := page.pop(name, None)) is not None:
                    self.size -= len(name) + len(value)
                    gone[name] = value if keep is None else keep(value)
            if len(page) < before:
                self._store(number, page)
        self.count -= len(gone)
        for _ in range(_RESIZES_PER_NAME * len(gone)):
            if self.width == 1 or self._is_full(self.width // 4) or not self._may_resize():
                break
            self._shrink()
        return gone

    # Size

    def _count(self, name: bytes, old: _Value | None, new: _Value) -> None:
        if old is None:
            self.count += 1
            self.size += len(name) + len(new)
        else:
            self.size += len(new) - len(old)

    def _is_full(self, width: int, count: int = 0, size: int = 0) -> bool:
        """Whether `width` pages are too few, because of the number of names or the number of bytes. A table
        with long names may have up to two pages per name."""
        count = count or self.count
        too_many = count > width * _NAMES_PER_PAGE
        return too_many or ((size or self.size) > width * PAGE_BYTES and width < 2 * count)

    def _may_resize(self) -> bool:
        return self._resized <= self.pages.view.bytes_max // _RESIZES_PART

    def _halves(self) -> tuple[int, int]:
        """The numbers of the two pages that result from the next split."""
        bits = self.width.bit_length() - 1
        first = (self.width - (1 << bits)) << (32 - bits)
        return first, first + (1 << (31 - bits))

    def _grow(self) -> None:
        first, second = self._halves()
        page = self._load(first)
        # After a large update of a small table, a page may have many thousands of names.
        self.pages.view.spend(len(page) // _NAMES_PER_PAGE)
        moved = {name: value for name, value in page.items() if crc32(name) >= second}
        if moved:
            if first not in self.changed:  # Otherwise these bytes are written anyway.
                self._resized += _bytes(page)
            self._store(first, {name: page[name] for name in page if name not in moved})
            self._store(second, moved)
        self.width += 1

    def _shrink(self) -> None:
        self.width -= 1
        first, second = self._halves()
        moved = self._load(second)
        if moved:
            page = self._load(first) | moved
            self._resized += _bytes(page)
            self._store(first, page)
            self._store(second, {})


def _bytes(page: Mapping[bytes, Sized]) -> int:
    return sum(map(len, page)) + sum(map(len, page.values()))


class Buckets(LinearHash[bytes]):
    """A mapping from names to bytes."""

    __slots__ = ()

    def __init__(
        self, pages: Pages, part: int, count: int = 0, size: int = 0, width: int = 1
    ) -> None:
        super().__init__(_decode_bytes, pages, part, count, size, width)
