"""Reads the whole of a string that is stored in chunks. collections/text.py reads and writes parts of one.

The functions take the string's engine key, the payload of its record, and a function that reads a page.
"""

from collections.abc import Callable

from quoit.base import limits
from quoit.data.errors import TOO_LONG_TO_READ, CommandError
from quoit.data.keys import generation_prefix
from quoit.data.record import CHUNK_BYTES, COMMITS_PART

__all__ = ["for_contracts", "is_too_long", "joined"]

_Page = Callable[[bytes], bytes | None]


def is_too_long(length: int, is_database: Callable[[], bool]) -> bool:
    """Whether a command must not read so many bytes of a string with chunks, because that would stop the
    node. Only SQLite databases grow beyond the limit for values. Other strings are longer only if the
    operator has let SET store them so."""
    return length > limits.BULK_BYTES_DEFAULT and (length > limits.ENTRY_BYTES_MAX or is_database())


def _cannot_join(physical: bytes, payload: bytes, page: _Page) -> bool:
    prefix = generation_prefix(physical, int.from_bytes(payload[:8], "big"))
    commits = prefix + bytes([COMMITS_PART]) + bytes(4)
    return is_too_long(int.from_bytes(payload[8:], "big"), lambda: page(commits) is not None)


def for_contracts(physical: bytes, payload: bytes, page: _Page) -> bytes | bool:
    """The whole string, or True if it `is_too_long`."""
    return _cannot_join(physical, payload, page) or joined(physical, payload, page)


def joined(physical: bytes, payload: bytes, page: _Page) -> bytes:
    """The whole string. Raises CommandError if it `is_too_long`."""
    if _cannot_join(physical, payload, page):
        raise CommandError(TOO_LONG_TO_READ)
    prefix = generation_prefix(physical, int.from_bytes(payload[:8], "big"))
    length = int.from_bytes(payload[8:], "big")
    numbers = range(-(-length // CHUNK_BYTES))
    chunks = [page(prefix + number.to_bytes(5, "big")) or b"" for number in numbers]
    return b"".join([chunk.ljust(CHUNK_BYTES, b"\0") for chunk in chunks])[:length]
