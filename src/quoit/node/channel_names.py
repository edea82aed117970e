"""The names to which clients subscribe, and which of them include a channel.

A name begins with a letter for its kind: "c" for a channel, "p" for a pattern, "s" for a sharded channel.
"""

import re

from quoit.data.glob import Glob
from quoit.node.prefixes import Prefixes

__all__ = ["CHANNEL", "PATTERN", "SHARDED", "Names"]

CHANNEL, PATTERN, SHARDED = b"c", b"p", b"s"
_WILDCARD = re.compile(rb"[*?[\\]")
"""Ends the part of a pattern that stands for itself."""


class Names:
    """How many subscribers a node has for each name.

    _prefixes  the names in `patterns`, each under its text before the first wildcard
    """

    __slots__ = ("_prefixes", "channels", "patterns")

    def __init__(self) -> None:
        self.channels: dict[bytes, int] = {}
        self.patterns: dict[bytes, tuple[Glob, int]] = {}
        self._prefixes: Prefixes[bytes] = Prefixes()

    def set(self, name: bytes, count: int) -> None:
        """The node has so many subscribers for `name` now."""
        if name[:1] != PATTERN:
            if count:
                self.channels[name] = count
            else:
                self.channels.pop(name, None)
            return
        prefix = _WILDCARD.split(name[1:], maxsplit=1)[0]
        if count:
            self.patterns[name] = Glob(name[1:]), count
            self._prefixes.add(prefix, name)
        else:
            self.patterns.pop(name, None)
            self._prefixes.discard(prefix, name)

    def matching(self, name: bytes) -> list[bytes]:
        """The patterns that include the channel `name`, the oldest first."""
        if not self.patterns or name[:1] != CHANNEL:
            return []
        word = name[1:]
        candidates = self._prefixes.candidates(word)
        return [pattern for pattern in candidates if self.patterns[pattern][0].matches(word)]

    def receivers(self, name: bytes) -> int:
        """How many subscriptions include the channel `name`."""
        found = self.channels.get(name, 0)
        for pattern in self.matching(name):
            found += self.patterns[pattern][1]
        return found

    def all(self) -> dict[bytes, int]:
        """Name -> number of subscribers."""
        return {**self.channels, **{name: count for name, (_, count) in self.patterns.items()}}
