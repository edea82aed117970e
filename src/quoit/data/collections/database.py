"""A string that contains a SQLite file. Its chunks (text.py) are SQLite's pages. From level 9 on, part 1 of
its pages lists the latest commits, in msgpack:

    page 0         [key, version, filled, [commit...]]; each commit writes it
    pages 1..32    [commit...]: a ring of what page 0 has contained whenever it was full

    key      the first 8 bytes of the SHA-1 of the engine key under which the commits were made
    version  the record's version after the last commit. Each of the others ends where the next one begins
    filled   how often page 0 was full since the list began
    commit   [version before, [number of a page that it has changed or removed...]]

The list tells clients which of their cached pages are still good. It counts only while the record has this
key and this version. Every other write gives the record a higher version, and the versions of one key never
repeat. So no other command has to know of the list: it may be kept, copied or dropped."""

from collections.abc import Iterator
from hashlib import sha1

import msgspec

from quoit.base import limits
from quoit.data.collections.text import Text
from quoit.data.errors import CommandError
from quoit.data.keys import physical_key
from quoit.data.record import CHUNK_BYTES, COMMITS_PART
from quoit.data.view import View

__all__ = ["RING_PAGES", "Database", "pages_in"]

RING_PAGES = 32
_FULL_COMMITS = 32
_FULL_NUMBERS = 256
"""Page 0 is full with so many commits, or so many numbers in them."""
_CHANGED_PAGES_MAX = 4 * limits.SQL_PAGES_MAX
"""If more pages have changed, a client is told that the changes are unknown."""
_CUT_PAGES_MAX = 4 * limits.SQL_PAGES_MAX
_CUTS_TOO_MUCH = (
    f"ERR a commit cannot remove more than {_CUT_PAGES_MAX} pages from a large database, nothing was "
    "changed; upload the new file and use SQL.SWAP"
)

_Commit = tuple[int, list[int]]
_encode = msgspec.msgpack.Encoder().encode
_decode_head = msgspec.msgpack.Decoder(tuple[bytes, int, int, list[_Commit]]).decode
_decode_commits = msgspec.msgpack.Decoder(list[_Commit]).decode


def pages_in(length: int) -> int:
    """How many pages a file of this length has."""
    return -(-length // CHUNK_BYTES)


class Database(Text):
    """A SQLite file, or an empty one if the key does not exist.

    version  the record's version, or 0 if the key does not exist
    """

    __slots__ = ("version",)

    def __init__(self, view: View, db: int, key: bytes) -> None:
        """Raises CommandError if the key holds another type."""
        super().__init__(view, db, key)
        self.version = view.version(db, key) if view.exists(db, key) else 0

    def changed_since(self, version: int) -> list[int] | None:
        """The numbers of the pages that were changed or removed after this version, in order. None if that is
        not known."""
        if version == self.version:
            return []
        found: dict[int, None] = {}
        for before, numbers in self._commits():
            found.update(dict.fromkeys(numbers))
            if before < version or len(found) > _CHANGED_PAGES_MAX:
                break
            if before == version:
                return sorted(found)
        return None

    def read_pages(self, numbers: list[int]) -> list[bytes]:
        """These pages. Beyond the end of the file they are zeros."""
        if not self.pages.generation:
            return [self.read(one * CHUNK_BYTES, (one + 1) * CHUNK_BYTES) for one in numbers]
        stored = self.pages.load_each(0, numbers)
        return [(page or b"").ljust(CHUNK_BYTES, b"\0") for page in stored]

    def commit(self, length: int, pages: dict[int, bytes]) -> None:
        """Give the file this length, and write these pages, which lie within it. Raises CommandError."""
        filled, commits = self._head()
        count, old_count = pages_in(length), pages_in(len(self))
        last, rest = divmod(length, CHUNK_BYTES)
        if rest and (last in pages or length < len(self)):
            # If the file grows again, the rest of this page must be zeros.
            page = pages[last] if last in pages else self.read_pages([last])[0]
            pages = {**pages, last: page[:rest]}
        cut = range(count, old_count)
        if not self.pages.generation or len(cut) > _CUT_PAGES_MAX:
            if self.pages.generation and count > limits.SQL_PAGES_MAX:
                raise CommandError(_CUTS_TOO_MUCH)
            self._begin_again([one for one in range(min(count, old_count)) if one not in pages])
            filled = 0
        else:
            for number in cut:
                self.pages.store(0, number, None)
        for number, page in pages.items():
            self._store(number, page)
        self._length = length
        if len(pages) + len(cut) > _CHANGED_PAGES_MAX:
            self._save_with(0, [])
            return
        listed = sum([len(numbers) for _, numbers in commits])
        if len(commits) >= _FULL_COMMITS or listed >= _FULL_NUMBERS:
            self.pages.store(COMMITS_PART, 1 + filled % RING_PAGES, _encode(commits))
            filled, commits = filled + 1, []
        self._save_with(filled, [*commits, (self.version, [*pages, *cut])])

    def replace(self, other: bytes) -> None:
        """Take the value of an existing string of the same slot, which is deleted. The key keeps its own time
        to live."""
        view = self.view
        view.move(self.db, other, self.db, self.key)
        record = view.get(self.db, self.key)
        if record is not None:
            view.put(self.db, self.key, record.type, record.payload, self._expire_ms)
        self.version = view.version(self.db, self.key)

    def _begin_again(self, kept: list[int]) -> None:
        """Move these pages to a new generation. All others go with the old one."""
        pages = self.read_pages(kept)
        self.pages.start_over()
        for number, page in zip(kept, pages, strict=True):
            self._store(number, page)

    def _save_with(self, filled: int, commits: list[_Commit]) -> None:
        # The list needs the record's new version, and the record needs a generation.
        self.pages.store(COMMITS_PART, 0, None)
        self.changed = True
        self.save()
        self.version = self.view.version(self.db, self.key)
        self.pages.store(COMMITS_PART, 0, _encode((self._name(), self.version, filled, commits)))

    def _head(self) -> tuple[int, list[_Commit]]:
        """`filled` and the commits of page 0, if they have led to the present version."""
        raw = self.pages.load(COMMITS_PART, 0)
        if raw is not None:
            name, version, filled, commits = _decode_head(raw)
            if version == self.version and name == self._name():
                return filled, commits
        return 0, []

    def _commits(self) -> Iterator[_Commit]:
        """The commits that have led to the present version, newest first."""
        filled, commits = self._head()
        yield from reversed(commits)
        for place in reversed(range(filled)[-RING_PAGES:]):
            raw = self.pages.load(COMMITS_PART, 1 + place % RING_PAGES)
            if raw is None:
                return
            yield from reversed(_decode_commits(raw))

    def _name(self) -> bytes:
        return sha1(physical_key(self.db, self.key), usedforsecurity=False).digest()[:8]
