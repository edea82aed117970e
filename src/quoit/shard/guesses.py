"""Guesses which keys a script will use next, so that a node can fetch them together (Borrowed.search).

Scripts usually compute the names of their keys from a list or a counter:

    for _, id in ipairs(redis.call('SMEMBERS', 'ids')) do sum = sum + redis.call('GET', 'price:' .. id) end
    for i = 1, ARGV[1] do sum = sum + redis.call('GET', 'price:' .. i) end

A wrong guess only costs the time to read a key.
"""

import re
from collections.abc import Iterator
from itertools import islice

from quoit.base.limits import KEY_BYTES_MAX
from quoit.data.collections.hash import Hash
from quoit.data.collections.list import List
from quoit.data.collections.map import Map
from quoit.data.collections.sorted_set import SortedSet
from quoit.data.errors import CommandError
from quoit.data.record import HASH, LIST, SET, SORTED_SET, TYPE
from quoit.data.view import View

__all__ = ["Guesses", "elements"]

_NAME_BYTES_MAX = 128
"""Longer keys are compared with the elements of lists only as a whole."""
_NAMES_BYTES_MAX = 2 * 1024 * 1024
"""The size of the names that are guessed by counting on from one key."""
_ELEMENTS_MAX = 100_000
_SURE = 16
"""An element of a list that is shorter may be in the name of a key by chance."""
_NUMBER = re.compile(rb"(0|[1-9][0-9]{0,14})([^0-9]*)$")


def elements(view: View, db: int, key: bytes, most: int = _ELEMENTS_MAX) -> list[bytes]:
    """The first elements of a list, set, sorted set or hash. Empty for other keys."""
    try:
        record = view.get(db, key)
    except CommandError:
        return []  # It is lost (runtime/lost.py), although it may have expired for the commands.
    type_ = None if record is None else record.type & TYPE
    found: Iterator[bytes] = iter(())
    if type_ == LIST:
        found = List(view, db, key).walk()
    elif type_ == SORTED_SET:
        found = (member for member, _ in SortedSet(view, db, key).walk())
    elif type_ == SET:
        found = (member for member, _ in Map(view, db, key, SET).items())
    elif type_ == HASH:
        found = (part for pair in Hash(view, db, key).items() for part in pair)
    return list(islice(found, most))


class Guesses:
    """places  element -> (a list that contains it, its position there)"""

    __slots__ = ("places",)

    def __init__(self) -> None:
        self.places: dict[bytes, tuple[list[bytes], int]] = {}

    def learn(self, found: list[bytes]) -> None:
        """Add a list. Names of keys may contain its elements."""
        if len(found) > 1:
            self.places.update({one: (found, place) for place, one in enumerate(found) if one})

    def relatives(self, key: bytes, used: dict[bytes, None], count: int) -> list[bytes]:
        """Keys whose names are formed like that of `key`, with the elements next to the one in its name, or
        with the following numbers if the keys `used` suggest that. Each kind has at most 2 * `count`."""
        found: list[bytes] = []
        if len(key) > KEY_BYTES_MAX:
            return found  # No such key can exist, and the search for its number would take long.
        start, end = self._element_in(key)
        if start < end:
            members, place = self.places[key[start:end]]
            near = members[place + 1 : place + 1 + count] + members[max(0, place - count) : place]
            found = [key[:start] + one + key[end:] for one in near if len(one) <= _NAME_BYTES_MAX]
            if len(members) >= _SURE:
                return found
        number = _NUMBER.search(key)
        if number is not None:
            count = min(count, _NAMES_BYTES_MAX // len(key))
            head, value, tail = key[: number.start()], int(number[1]), number[2]
            for step in (1, -1):
                if b"%b%d%b" % (head, value - step, tail) in used:
                    following = range(value + step, value + step * (count + 1), step)
                    found += [b"%b%d%b" % (head, one, tail) for one in following if one >= 0]
        return found

    def _element_in(self, key: bytes) -> tuple[int, int]:
        """The start and end of the longest known element in `key`; equal if there is none."""
        size = len(key)
        for length in range(size, 0, -1) if size <= _NAME_BYTES_MAX else (size,):
            for start in range(size - length + 1):
                if key[start : start + length] in self.places:
                    return start, start + length
        return 0, 0
