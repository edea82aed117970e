"""Replies with many values.

A short command such as MGET can name one large value thousands of times, so their sum has a limit: that of
the replies of a whole transaction.
"""

from collections.abc import Iterable

from quoit.base import limits
from quoit.data.errors import CommandError
from quoit.data.view import View
from quoit.wire import resp

__all__ = ["Room", "array_in_parts", "bounded", "too_large", "values_reply"]

_PART_VALUES = 4096
"""Formatting this many short values takes about a millisecond."""


def too_large() -> CommandError:
    """The error for values beyond the limit."""
    return CommandError(
        f"ERR the values are too large together (at most {limits.TRANSACTION_REPLIES_BYTES_MAX >> 20} MiB), "
        "nothing was changed; ask for fewer at a time"
    )


class Room:
    """How many bytes a reply may still get, for commands that build it piece by piece."""

    __slots__ = ("_left",)

    def __init__(self) -> None:
        self._left = limits.TRANSACTION_REPLIES_BYTES_MAX

    def take(self, piece: bytes) -> bytes:
        """Count the piece and return it. Raises CommandError if the pieces exceed the limit."""
        self._left -= len(piece)
        if self._left < 0:
            raise too_large()
        return piece


def bounded(values: Iterable[bytes | None]) -> list[bytes | None]:
    """The values as a list. Raises CommandError as soon as they exceed the limit."""
    found = []
    room = limits.TRANSACTION_REPLIES_BYTES_MAX
    for value in values:
        if value:
            room -= len(value)
            if room < 0:
                raise too_large()
        found.append(value)
    return found


def values_reply(values: Iterable[bytes | None], proto: int) -> bytes:
    """An array with null for missing values. Raises CommandError if the values exceed the limit."""
    null = resp.null(proto)
    return resp.array([null if value is None else resp.bulk(value) for value in bounded(values)])


def array_in_parts(view: View, values: list[bytes]) -> bytes:
    """An array of values. Raises Overdue. It formats them in parts, because millions at once would take much
    more time and memory than reading them has."""
    if len(values) <= _PART_VALUES:
        return resp.bulk_array(values)
    parts = [b"*%d\r\n" % len(values)]
    for first in range(0, len(values), _PART_VALUES):
        view.spend(_PART_VALUES)
        parts.append(resp.bulk_array(values[first : first + _PART_VALUES]).partition(b"\r\n")[2])
    return b"".join(parts)
