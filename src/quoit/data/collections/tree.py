"""A sequence of entries in pages. It is a B+ tree whose inner pages count the entries below them, so that a
few reads find an entry by its rank or, in a sorted sequence, by its value.

    leaf    [0, [entry, ...]]
    inner   [1, [separator, ...], [page number, ...], [number of entries, ...]]

The root is stored in the key's record. While it is a leaf, there are no pages. A separator is the shortest
prefix of a child's first entry that is greater than the previous entry. In sequences that are not sorted it
is empty."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from itertools import accumulate

import msgspec

from quoit.data.collections.pages import (
    NUMBERS,
    PAGE_BYTES,
    PAGE_HEAD_BYTES,
    TOGETHER_MIN,
    Pages,
)
from quoit.data.errors import CommandError

__all__ = ["Inner", "Leaf", "Tree"]

_SAMPLES = tuple(13 * number % 32 / 32 for number in range(32))
"""The places at which a size is estimated. The first few are already spread over the whole sequence."""
_LARGE_SAMPLES_MAX = 4
_LARGE_SAMPLE_BYTES = 64 * 1024
_EXCERPT_PAGES_AHEAD = 32
_EXCERPT_BYTES_AHEAD = 1024 * 1024
"""A walk that goes on in an excerpt asks for so many pages at once, because it takes a round trip. It asks
for fewer if they would have more bytes, judging by the previous page."""
_INCOMPLETE = (
    "LOST a part of this value was in a damaged part of a disk; delete the key to use it again"
)
"""After an operator has accepted a loss, pages can be missing that the counts still include."""
_DEPTH_MAX = 500
"""Each level doubles the entries that a tree must have had, so only a cycle is deeper. A run that has lost
its lock can meet one (node/search.py), and its path would take a gigabyte before its time is over."""

_encode = msgspec.msgpack.Encoder().encode


class Leaf(msgspec.Struct, array_like=True, gc=False, tag=0):
    """A page with entries."""

    entries: list[bytes]


class Inner(msgspec.Struct, array_like=True, gc=False, tag=1):
    """A page that refers to other pages."""

    separators: list[bytes]
    numbers: list[int]
    counts: list[int]


_decode = msgspec.msgpack.Decoder(Leaf | Inner).decode

Path = list[tuple[Inner, int]]
"""The inner pages from the root to a leaf, each with the position of the next child."""


class Tree:
    """A sequence of entries.

    next     the next free page number. From NUMBERS on, the next that may be free, plus a multiple of NUMBERS
    root     Invariant: never an inner page without children
    sorted   whether the entries are unique and in ascending order
    changed  page number -> page that `pack` will write, or None if it will delete the page. So each page is
             written once, even if a command changes it repeatedly
    """

    __slots__ = ("changed", "next", "pages", "part", "root", "sorted")

    def __init__(
        self,
        pages: Pages,
        part: int,
        next_: int = 1,
        root: Leaf | Inner | None = None,
        *,
        sorted_: bool,
    ) -> None:
        self.pages = pages
        self.part = part
        self.next = next_
        self.root: Leaf | Inner = Leaf([]) if root is None else root
        self.sorted = sorted_
        self.changed: dict[int, Leaf | Inner | None] = {}

    def __len__(self) -> int:
        return _size(self.root)

    # Reading

    def _load(self, number: int) -> Leaf | Inner:
        if number in self.changed:
            return self.changed[number] or Leaf([])
        raw = self.pages.load(self.part, number)
        return _decode(raw) if raw is not None else Leaf([])

    def _load_each(self, numbers: list[int]) -> Iterator[Leaf | Inner]:
        if self.changed or (len(numbers) < TOGETHER_MIN and not self.pages.is_excerpt()):
            yield from map(self._load, numbers)
            return
        for raw in self.pages.load_each(self.part, numbers):
            yield _decode(raw) if raw is not None else Leaf([])

    def rank(self, entry: bytes) -> int:
        """The number of entries less than `entry` in a sorted sequence."""
        path, page = self._find(entry)
        before = sum(sum(parent.counts[:at]) for parent, at in path)
        return before + bisect_left(page.entries, entry)

    def get(self, key: bytes) -> bytes | None:
        """The entry that begins with `key` in a sorted sequence, or None. At most one entry may begin so."""
        _, page = self._find(key)
        at = bisect_left(page.entries, key)
        if at < len(page.entries) and page.entries[at].startswith(key):
            # The caller decodes it. If its page is the root or was changed, nothing else counts this work.
            self.pages.view.spend(1 + (len(page.entries[at]) >> 10))
            return page.entries[at]
        return None

    def stored_pages(self) -> Iterator[tuple[bytes, bytes]]:
        """See Collection."""
        numbers = self.root.numbers[:] if isinstance(self.root, Inner) else []
        while numbers:
            address = self.pages.address(self.part, numbers.pop())
            if raw := self.pages.view.page(address):
                yield address, raw
                if isinstance(page := _decode(raw), Inner):
                    numbers += page.numbers

    def about_bytes(self) -> int:
        """About how many bytes all entries take, judging by a few pages."""
        length = len(self)
        sizes = []
        large = 0
        for rank in dict.fromkeys(int(place * length) for place in _SAMPLES if length):
            _, page, _ = self._seek(rank)
            sizes.append((_bytes(page) + PAGE_HEAD_BYTES) / max(len(page.entries), 1))
            large += sizes[-1] > _LARGE_SAMPLE_BYTES
            if large == _LARGE_SAMPLES_MAX:
                break
        return round(sum(sizes) * length / max(len(sizes), 1))

    def end_pages(self) -> list[tuple[bytes, bytes]]:
        """(address, page) of the pages that lead to the first and the last entry."""
        found: dict[bytes, bytes] = {}
        for end in (0, -1):
            page = self.root
            while isinstance(page, Inner) and (
                raw := self.pages.load(self.part, page.numbers[end])
            ):
                found[self.pages.address(self.part, page.numbers[end])] = raw
                page = _decode(raw)
        return list(found.items())

    def _find(self, entry: bytes) -> tuple[Path, Leaf]:
        """The leaf that contains `entry` or would contain it."""
        path: Path = []
        page = self.root
        while isinstance(page, Inner):
            at = max(bisect_right(page.separators, entry) - 1, 0)
            path.append((page, at))
            if len(path) > _DEPTH_MAX:
                raise CommandError(_INCOMPLETE)
            page = self._load(page.numbers[at])
        return path, page

    def walk(self, rank: int = 0, sure: int = 0) -> Iterator[bytes]:
        """The entries, starting at a rank. The caller promises to consume at least `sure` of them, so their
        pages can be fetched together."""
        for entries in self._leaves(self.root, rank, sure, backwards=False):
            yield from entries

    def walk_back(self, rank: int, sure: int = 0) -> Iterator[bytes]:
        """The entries in reverse order, starting at a rank. For `sure` see `walk`."""
        for entries in self._leaves(self.root, len(self) - 1 - rank, sure, backwards=True):
            yield from entries

    def slice(self, first: int, end: int) -> list[bytes]:
        """The entries with first <= rank < end."""
        found: list[bytes] = []
        if first < end:
            self._collect(found, self.root, first, end)
        return found

    def _collect(self, found: list[bytes], page: Leaf | Inner, first: int, end: int) -> None:
        """Append the entries below a page with first <= rank < end. Ranks are relative to the page."""
        if isinstance(page, Leaf):
            found += page.entries[max(first, 0) : end]
            return
        counts = page.counts
        at, skip = _place(counts, max(first, 0))
        before = max(first, 0) - skip
        stop, ahead = at, before
        while stop < len(counts) and ahead < end:
            ahead += counts[stop]
            stop += 1
        for child in self._load_each(page.numbers[at:stop]):
            self._collect(found, child, first - before, end - before)
            before += counts[at]
            at += 1

    def _leaves(
        self, page: Leaf | Inner, skip: int, sure: int, *, backwards: bool
    ) -> Iterator[list[bytes]]:
        """The entries below a page, leaf by leaf, without the first `skip`."""
        if isinstance(page, Leaf):
            entries = page.entries[::-1] if backwards else page.entries
            yield entries[skip:] if skip else entries
            return
        step = -1 if backwards else 1
        numbers, counts = page.numbers[::step], page.counts[::step]
        at, skip = _place(counts, skip)
        child: Leaf | Inner | None = None
        while at < len(counts):
            end = at + 1
            ahead = counts[at] - skip
            while end < len(counts) and ahead < sure:
                ahead += counts[end]
                end += 1
            if child is not None and self.pages.is_excerpt():
                fitting = _EXCERPT_BYTES_AHEAD // (_bytes(child) + PAGE_HEAD_BYTES)
                end = max(end, at + min(fitting, _EXCERPT_PAGES_AHEAD))
            for child in self._load_each(numbers[at:end]):
                yield from self._leaves(child, skip, sure, backwards=backwards)
                sure -= counts[at] - skip
                skip = 0
                at += 1

    # Writing

    def splice(self, rank: int, gone: int, entries: list[bytes]) -> None:
        """Replace `gone` entries, starting at a rank, by others. Raises CommandError if they do not exist."""
        appended = len(entries) == 1 and rank == len(self)
        while True:
            path, page, at = self._seek(rank, inserting=not gone)
            if gone and path and not page.entries:
                # The page was lost. Its entries count as removed, or later ones would go in their place.
                parent, child = path[-1]
                gone = max(gone - (parent.counts[child] - at), 0)
                rank -= at
                self._store(path, page)
                continue
            here = min(gone, len(page.entries) - at)
            if gone and here <= 0:
                raise CommandError(_INCOMPLETE)
            gone -= here
            page.entries[at : at + here] = [] if gone else entries
            if not gone:
                self._keep(path, page, len(entries) - here, appended)
                return
            if path:
                gone -= self._drop_after(*path[-1], gone)
            self._store(path, page)

    def take(self, rank: int) -> bytes:
        """Remove the entry at a rank and return it. It must exist."""
        path, page, at = self._seek(rank)
        entry = page.entries.pop(at)
        self._keep(path, page, -1)
        return entry

    def _seek(self, rank: int, *, inserting: bool = False) -> tuple[Path, Leaf, int]:
        """(path, leaf, position) of the entry at a rank, or with `inserting` of the place for a new entry."""
        path: Path = []
        page = self.root
        while isinstance(page, Inner):
            child, rank = _place(page.counts, rank, inserting=inserting)
            path.append((page, child))
            if len(path) > _DEPTH_MAX:
                raise CommandError(_INCOMPLETE)
            page = self._load(page.numbers[child])
        return path, page, rank

    def _drop_after(self, parent: Inner, at: int, most: int) -> int:
        """Delete leaves after a child as long as they have less than `most` entries in total. Returns the
        number of deleted entries."""
        end = at + 1
        dropped = 0
        while end < len(parent.counts) and dropped + parent.counts[end] < most:
            dropped += parent.counts[end]
            self.changed[parent.numbers[end]] = None
            end += 1
        for column in (parent.separators, parent.numbers, parent.counts):
            del column[at + 1 : end]
        return dropped

    def add(self, entry: bytes) -> None:
        """Insert an entry into a sorted sequence. It must not exist yet."""
        path, page = self._find(entry)
        at = bisect_left(page.entries, entry)
        page.entries.insert(at, entry)
        last = at == len(page.entries) - 1
        self._keep(path, page, 1, last and all(child == len(up.counts) - 1 for up, child in path))

    def replace(self, key: bytes, entry: bytes) -> None:
        """Replace the entry that `get(key)` returns."""
        path, page = self._find(key)
        page.entries[bisect_left(page.entries, key)] = entry
        self._keep(path, page, 0)

    def remove(self, entry: bytes, *, is_key: bool = False) -> None:
        """Remove an entry from a sorted sequence. Raises CommandError if it is missing, because its page was
        lost. With `is_key`, `entry` is only a key for `get`, and the caller must have found it."""
        path, page = self._find(entry)
        at = bisect_left(page.entries, entry)
        if not is_key and page.entries[at : at + 1] != [entry]:
            raise CommandError(_INCOMPLETE)
        del page.entries[at]
        self._keep(path, page, -1)

    def _keep(self, path: Path, page: Leaf, more: int, appended: bool = False) -> None:
        """Like `_store`, for a leaf that has `more` entries than before. Usually this only updates counts."""
        # Changed pages are not read from the view again, so nothing else counts this work.
        deadline = self.pages.view.deadline
        if deadline is not None:
            deadline.spend(1)
        if not path or not page.entries or (more >= 0 and _bytes(page) > PAGE_BYTES):
            self._store(path, page, appended)
            return
        changed = self.changed
        below: Leaf | Inner = page
        for parent, at in reversed(path):
            parent.counts[at] += more
            changed[parent.numbers[at]] = below
            below = parent

    def _store(self, path: Path, page: Leaf | Inner, appended: bool = False) -> None:
        """Record a changed page, and update the pages above it. `appended` means that an entry was added at
        the end of the sequence. More will probably follow, so full pages stay full instead of being
        halved."""
        for parent, at in reversed(path):
            number = parent.numbers[at]
            if not _size(page):
                self.changed[number] = None
                del parent.separators[at], parent.numbers[at], parent.counts[at]
            else:
                parts = self._cut(page, appended)
                self.changed[number] = parts[0]
                parent.counts[at] = _size(parts[0])
                self._adopt(parent, at + 1, parts[0], parts[1:])
            page = parent
        # Until `pack`, the root can have so many children that adding up their counts would take long.
        if not _width(page):
            page = Leaf([])
        while isinstance(page, Inner) and len(page.numbers) == 1:
            # Replace a root with only one child by that child.
            number = page.numbers[0]
            page = self._load(number)
            self.changed[number] = None
        self.root = page

    def _adopt(
        self, parent: Inner, at: int, before: Leaf | Inner, children: list[Leaf | Inner]
    ) -> None:
        """Insert new children into `parent`. `before` is the child before them."""
        for child in children:
            number = self._new_number()
            parent.separators.insert(at, self._separator(before, child))
            parent.numbers.insert(at, number)
            parent.counts.insert(at, _size(child))
            self.changed[number] = child
            at += 1
            before = child

    def _new_number(self) -> int:
        """The number for a new page. A queue or stream that is never empty uses up all numbers in the end. It
        then begins again and passes over the pages that it still has, in growing steps if there are many."""
        step = 1
        while self.next >= NUMBERS and not self._is_free(self.next % NUMBERS):
            self.next += step
            step *= 2
        self.next += 1
        return (self.next - 1) % NUMBERS

    def _is_free(self, number: int) -> bool:
        """Whether no page has this number. Hashes use page 0 for something else."""
        if number in self.changed:
            return self.changed[number] is None
        return number > 0 and self.pages.load(self.part, number) is None

    def _separator(self, before: Leaf | Inner, page: Leaf | Inner) -> bytes:
        if not self.sorted:
            return b""
        if isinstance(page, Inner) or isinstance(before, Inner):
            return page.separators[0] if isinstance(page, Inner) else b""
        last, first = before.entries[-1], page.entries[0]
        # A search by halves, because entries may have a million bytes in common.
        sizes = range(1, len(first) + 1)
        return first[: sizes[bisect_left(sizes, True, key=lambda size: first[:size] > last)]]

    def _cut(self, page: Leaf | Inner, appended: bool = False) -> list[Leaf | Inner]:
        """The page, or several pages with its contents if it is too large. Inner pages keep at least two
        children. Otherwise a root with long separators would never become smaller."""
        width = _width(page)
        if width < (4 if isinstance(page, Inner) else 2) or _bytes(page) <= PAGE_BYTES:
            return [page]
        # One command can put millions of entries into a page.
        self.pages.view.spend(width >> 6)
        half = width - 1 if appended else width // 2
        return [*self._cut(_part(page, 0, half)), *self._cut(_part(page, half, width))]

    def pack(self, bytes_max: int) -> bytes:
        """Write all changed pages and return the encoded root for the key's record. Moves the contents of the
        root to new pages until it is not larger than `bytes_max`."""
        raw = _encode(self.root)
        while len(raw) > bytes_max and _width(self.root) > 1:
            parts = self._cut(self.root)
            number = self._new_number()
            root = Inner([b""], [number], [_size(parts[0])])
            self.changed[number] = parts[0]
            self._adopt(root, 1, parts[0], parts[1:])
            self.root = root
            raw = _encode(root)
        for number, page in self.changed.items():
            self.pages.store(self.part, number, None if page is None else _encode(page))
        self.changed = {}
        return raw


def _place(counts: list[int], rank: int, *, inserting: bool = False) -> tuple[int, int]:
    """(child that contains a rank, rank relative to that child). With `inserting`, a rank between two
    children belongs to the first."""
    # Check the first and the last child first, because queues use the ends.
    if rank < counts[0] + inserting:
        return 0, rank
    last = len(counts) - 1
    before = sum(counts) - counts[last]
    if rank >= before + inserting:
        return last, rank - before
    ends = list(accumulate(counts))
    child = bisect_left(ends, rank) if inserting else bisect_right(ends, rank)
    return child, rank - ends[child - 1]


def _bytes(page: Leaf | Inner) -> int:
    """The approximate length of an encoded page."""
    if isinstance(page, Leaf):
        return sum(map(len, page.entries)) + 2 * len(page.entries)
    return sum(map(len, page.separators)) + 7 * len(page.separators)


def _width(page: Leaf | Inner) -> int:
    return len(page.numbers) if isinstance(page, Inner) else len(page.entries)


def _size(page: Leaf | Inner) -> int:
    return sum(page.counts) if isinstance(page, Inner) else len(page.entries)


def _part(page: Leaf | Inner, first: int, end: int) -> Leaf | Inner:
    if isinstance(page, Leaf):
        return Leaf(page.entries[first:end])
    return Inner(page.separators[first:end], page.numbers[first:end], page.counts[first:end])
