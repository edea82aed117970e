"""A string that commands can read and change in parts.

    record without pages   the string
    record with pages      length(u64 BE); part 0 contains chunks of 4 KiB without their trailing zeros

Changing a part of a string that is longer than 8 KiB divides it into chunks. Setting a bit of a large
bitmap then writes one chunk to the log instead of the whole string. SET stores a string in one piece again.
`View.get_string` joins the chunks, so only commands that access a part of a string need this module."""

from quoit.data.chunks import is_too_long
from quoit.data.collections.pages import Collection
from quoit.data.errors import TOO_LONG_TO_READ, CommandError
from quoit.data.record import CHUNK_BYTES, COMMITS_PART, STRING
from quoit.data.view import View

__all__ = ["Text"]

_WHOLE_BYTES_MAX = 8192
_SAMPLED_CHUNKS = 16


class Text(Collection):
    """A string, or an empty one if the key does not exist."""

    __slots__ = ("_length",)

    def __init__(self, view: View, db: int, key: bytes) -> None:
        """Raises CommandError if the key holds another type."""
        super().__init__(view, db, key, STRING)
        paged = self.pages.generation
        self._length = int.from_bytes(self.payload, "big") if paged else len(self.payload)

    def __len__(self) -> int:
        return self._length

    def about_bytes(self) -> int:
        """The length of a string with pages, including the zeros that are not stored."""
        return self._length if self.pages.generation else 0

    def about_stored_bytes(self) -> int:
        """See Collection. A sparse bitmap takes far less than its length."""
        chunks = -(-self.about_bytes() // CHUNK_BYTES)
        parts = min(chunks, _SAMPLED_CHUNKS)
        # The last chunk is seldom empty, so the sample takes the middle of each part and not its end.
        numbers = [(2 * part + 1) * chunks // (2 * parts) for part in range(parts)]
        size = sum(len(self.pages.load(0, number) or b"") for number in numbers)
        return size * chunks // max(parts, 1)

    def read(self, first: int, end: int) -> bytes:
        """The bytes from `first` to `end` (excluded). Beyond the end of the string they are zeros. Raises
        CommandError if the part `is_too_long`."""
        if not self.pages.generation:
            return self.payload[first : max(first, end)].ljust(end - first, b"\0")
        if is_too_long(end - first, lambda: self.pages.load(COMMITS_PART, 0) is not None):
            raise CommandError(TOO_LONG_TO_READ)
        start = first // CHUNK_BYTES
        chunks = [self._load(number) for number in range(start, -(-end // CHUNK_BYTES))]
        return b"".join(chunks)[first - start * CHUNK_BYTES : end - start * CHUNK_BYTES]

    def write(self, first: int, patch: bytes) -> None:
        """Overwrite a part, extending the string if necessary. Fills any gap with zeros."""
        end = first + len(patch)
        self.changed = True
        if not self.pages.generation:
            value = self.payload
            if max(end, self._length) <= _WHOLE_BYTES_MAX:
                self.payload = value[:first].ljust(first, b"\0") + patch + value[end:]
                self._length = len(self.payload)
                return
            for at in range(0, self._length, CHUNK_BYTES):
                self._store(at // CHUNK_BYTES, value[at : at + CHUNK_BYTES])
        self._length = max(end, self._length)
        for number in range(first // CHUNK_BYTES, -(-end // CHUNK_BYTES)):
            start = number * CHUNK_BYTES
            chunk = bytearray(self._load(number))
            part = patch[max(start - first, 0) : start + CHUNK_BYTES - first]
            at = max(first - start, 0)
            chunk[at : at + len(part)] = part
            self._store(number, bytes(chunk))

    def _load(self, number: int) -> bytes:
        return (self.pages.load(0, number) or b"").ljust(CHUNK_BYTES, b"\0")

    def _store(self, number: int, chunk: bytes) -> None:
        self.pages.store(0, number, chunk.rstrip(b"\0") or None)

    def save(self) -> None:
        """Write all changes."""
        if self.changed:
            paged = self.pages.generation
            self._put(self._length.to_bytes(8, "big") if paged else self.payload)
