"""The receipts that stay only because of a pin (forgetting.py). A leader notes each of them once, so that its
later looks for old receipts can skip them.
"""

from collections.abc import Iterator, Mapping
from itertools import filterfalse

from quoit.shard.receipt_format import TOO_OLD, Kept, pin_key, stamp_of, with_reply

__all__ = ["Pinned"]

PINNED_MAX = 10_000
"""A shard keeps this many old receipts for their pins, and as many pins. With one limit for both, all pins
would go first, because they are older."""


class Pinned:
    """Engine keys of receipts that are over two minutes old, the oldest first. Invariant: none of these
    receipts has changed since it was noted, except that it may have lost its reply.

    with_replies  those that still have their replies
    _applied      engine key -> receipt. `Receipts` owns this
    _pins         the pins themselves; _others: the receipts that they keep
    """

    __slots__ = ("_applied", "_others", "_pins", "with_replies")

    def __init__(self, applied: Mapping[bytes, bytes]) -> None:
        self._applied = applied
        self._pins: dict[bytes, None] = {}
        self._others: dict[bytes, None] = {}
        self.with_replies: dict[bytes, None] = {}

    def __len__(self) -> int:
        return len(self._pins) + len(self._others)

    def __contains__(self, key: bytes) -> bool:
        return key in self._others or key in self._pins

    def keeps(self, key: bytes, ended_ms: int) -> bool:
        """Whether the receipt has a pin, and neither of them is from before `ended_ms`."""
        pin = self._applied.get(pin_key(key))
        return pin is not None and min(stamp_of(pin), stamp_of(self._applied[key])) >= ended_ms

    def note(self, key: bytes, *, has_reply: bool) -> None:
        """The receipt is old, but its pin keeps it."""
        (self._pins if key == pin_key(key) else self._others)[key] = None
        if has_reply:
            self.with_replies[key] = None

    def renew(self, keys: list[bytes]) -> None:
        """These receipts no longer count as old. They must be among `with_replies`."""
        for key in keys:
            del self.with_replies[key]
            self._others.pop(key, None)

    def follow(self, changes: Kept) -> None:
        """Drop the keys whose receipts are about to change, unless they only lose their replies."""
        for noted in (self._pins, self._others):
            if noted:
                for key in filter(noted.__contains__, changes):
                    self.with_replies.pop(key, None)
                    if changes[key] != with_reply(self._applied[key], TOO_OLD):
                        del noted[key]

    def unnoted(self) -> Iterator[bytes]:
        """The keys of all other receipts, the oldest first."""
        keys = filterfalse(self._others.__contains__, self._applied)
        return filterfalse(self._pins.__contains__, keys)

    def ended(self, ended_ms: int) -> Iterator[bytes]:
        """The oldest keys, as far as there are too many or no pin keeps them any more."""
        for noted in (self._pins, self._others):
            surplus = len(noted) - PINNED_MAX
            for place, key in enumerate(noted):
                if place >= surplus and self.keeps(key, ended_ms):
                    break
                yield key
