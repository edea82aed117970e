"""The values that a command names one by one, as MGET does.

A short command can name one large value thousands of times, so their sum has a limit: that of the replies of
a whole transaction.
"""

from collections.abc import Iterable

from quoit.base import limits
from quoit.data.errors import CommandError
from quoit.wire import resp

__all__ = ["Room", "bounded", "too_large", "values_reply"]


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
