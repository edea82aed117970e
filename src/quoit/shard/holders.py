"""Who has got what a blocking pop took, if its client counts its commands.

Such a client may send the pop several times, each time through another node. Each of these *attempts* has a
random number, which is even for the first attempt and odd for a repetition. The pop's receipt lists the
attempts that were given its reply, so every later leader knows them. They stand before the reply:

    "@" count(u8) { attempt(u64 BE) holds(u8) } reply

An attempt holds the element from before its node gets the reply, until that node says that it will not hand
it over. The element goes back when the last holder says so. The receipt is then void: it has no reply, and
another attempt can run the command again.

A client repeats a command only if it has not got the reply. So the first attempt holds nothing once there is
a repetition. Nobody knows the order of repetitions, so each holds the element until it says otherwise.

If the client's repetition of any blocking command finds nothing, it leaves a void receipt with the attempt 0.
So the first attempt cannot take something after the client was told that the time is over.

If the last holder only releases the element, and pushes it afterwards (node/services/returning.py), the
receipt also lists the complement of its number, which holds nothing. So it can ask again after a lost reply.
"""

import struct
from typing import Self

__all__ = ["HOLDERS_LEVEL", "MARK", "UNNAMED", "Holders", "attempt_number"]

HOLDERS_LEVEL = 9
"""The cluster's level from which nodes number attempts. Older releases would send the list to a client."""
UNNAMED = 1
"""Stands for repetitions without a number: those of nodes that have not yet heard of that level, and those
of commands that give nothing back."""
MARK = b"@"
"""No reply begins with this."""
_COUNT_MAX = 255
_ALL_BITS = (1 << 64) - 1

_entry = struct.Struct(">Q?")


def attempt_number(random: int, *, is_again: bool) -> int:
    """The number of a new attempt, made of a random number below 2 ** 62."""
    return 2 * (random + 1) + is_again


class Holders:
    """The attempts in one receipt.

    holds  attempt -> whether it still holds the element. None is ever removed, or holds it a second time
    """

    __slots__ = ("holds",)

    def __init__(self, holds: dict[int, bool]) -> None:
        self.holds = holds

    @classmethod
    def split(cls, body: bytes) -> tuple[Self, bytes]:
        """The attempts and the reply in a receipt without its head. Most receipts have no attempts."""
        if body[:1] != MARK:
            return cls({}), body
        end = 2 + body[1] * _entry.size
        return cls(dict(_entry.iter_unpack(body[2:end]))), body[end:]

    def before(self, reply: bytes) -> bytes:
        """The opposite of `split`."""
        if not self.holds:
            return reply
        entries = b"".join(_entry.pack(*pair) for pair in self.holds.items())
        return MARK + bytes([len(self.holds)]) + entries + reply

    @property
    def is_void(self) -> bool:
        """Whether the element has gone back."""
        return bool(self.holds) and not any(self.holds.values())

    @property
    def age(self) -> int:
        """A number that rises with each change."""
        return sum(2 - holds for holds in self.holds.values())

    @property
    def have_changed(self) -> bool:
        """Whether any attempt has released the element, or more than one has got it."""
        return self.age > 1

    def admits(self, attempt: int) -> bool:
        """Whether this attempt may get an element. It may not if its client has certainly left it."""
        if attempt in self.holds:
            return self.holds[attempt]
        return len(self.holds) < _COUNT_MAX and (attempt % 2 == 1 or not self.holds)

    def is_last(self, attempt: int) -> bool:
        """Whether this attempt holds the element, and no other one does."""
        return [one for one, holds in self.holds.items() if holds] == [attempt]

    def add(self, attempt: int) -> None:
        """An attempt that is admitted gets the element."""
        self.holds = {one: holds and one % 2 == 1 for one, holds in self.holds.items()}
        self.holds[attempt] = True

    def release(self, attempt: int) -> None:
        """This attempt does not hand the element over."""
        self.holds[attempt] = False

    def note_last(self, attempt: int) -> None:
        """This attempt has released the element when no other one held it."""
        if len(self.holds) < _COUNT_MAX:
            self.holds[attempt ^ _ALL_BITS] = False

    def was_last(self, attempt: int) -> bool:
        """Whether `note_last` was called for this attempt."""
        return attempt ^ _ALL_BITS in self.holds
