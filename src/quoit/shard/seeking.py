"""Finds the place of a moment (history_clock.py) among the entries of one shard, by bisection."""

from collections.abc import Callable, Iterable

import msgspec

from quoit.base.errors import Corruption
from quoit.quorum.agreement import EFFECTS, TAKE, Entry

__all__ = ["Read", "first_moment", "givers", "last_until"]

Read = Callable[[int], Entry]
"""Returns the entry at an index. Raises Corruption."""

_MOMENT = 9
"""The place of the moment in the arrays of Effects and of Take."""
_fields = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode


def _numbers(entry: Entry, *places: int) -> list[int]:
    """Some fields of an entry, without decoding the others. Those that older releases lack are 0."""
    try:
        fields = _fields(entry.data)
        return [
            msgspec.msgpack.decode(fields[at], type=int) if at < len(fields) else 0 for at in places
        ]
    except msgspec.MsgspecError as error:
        raise Corruption(f"entry {entry.index} cannot be read: {error}") from error


def first_moment(read: Read, low: int, high: int) -> tuple[int, int] | None:
    """(index, moment) of the first entry with effects from `low` to `high`, or None."""
    for index in range(low, high + 1):
        entry = read(index)
        if entry.kind == EFFECTS:
            return index, _numbers(entry, _MOMENT)[0]
    return None


def last_until(read: Read, low: int, high: int, moment: int) -> int:
    """The last entry with effects from `low` to `high` that is not later than `moment`, or `low` - 1."""
    found = low - 1
    while low <= high:
        middle = (low + high) // 2
        first = first_moment(read, middle, high)
        if first is None or first[1] > moment:
            high = middle - 1
        else:
            found, low = first[0], first[0] + 1
    return found


def givers(entries: Iterable[Entry]) -> dict[int, int]:
    """The shards whose slots these entries take, each with its last moment."""
    takes = (_numbers(entry, 0, _MOMENT) for entry in entries if entry.kind == TAKE)
    return {take[0]: take[1] for take in takes}
