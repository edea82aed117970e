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

    _sharded   how many of the names in `channels` are those of sharded channels
    _prefixes  the names in `patterns`, each under its text before the first wildcard
    _globs     those that a message was compared with. Compiling all patterns of a peer could take seconds
    """

    __slots__ = ("_globs", "_prefixes", "_sharded", "channels", "patterns")

    def __init__(self) -> None:
        self.channels: dict[bytes, int] = {}
        self.patterns: dict[bytes, int] = {}
        self._sharded = 0
        self._globs: dict[bytes, Glob] = {}
        self._prefixes: Prefixes[bytes] = Prefixes()

    def set(self, name: bytes, count: int) -> None:
        """The node has so many subscribers for `name` now."""
        if name[:1] == SHARDED:
            self._sharded += bool(count) - (name in self.channels)
        if name[:1] != PATTERN:
            if count:
                self.channels[name] = count
            else:
                self.channels.pop(name, None)
            return
        prefix = _WILDCARD.split(name[1:], maxsplit=1)[0]
        if count:
            self.patterns[name] = count
            self._prefixes.add(prefix, name)
        else:
            self.patterns.pop(name, None)
            self._globs.pop(name, None)
            self._prefixes.discard(prefix, name)

    def count(self, name: bytes) -> int:
        """How many subscribers the node has for `name` itself."""
        return (self.patterns if name[:1] == PATTERN else self.channels).get(name, 0)

    def matching(self, name: bytes) -> list[bytes]:
        """The patterns that include the channel `name`, the oldest first."""
        if not self.patterns or name[:1] != CHANNEL:
            return []
        word = name[1:]
        candidates = self._prefixes.candidates(word)
        compiled = self._globs.get
        return [one for one in candidates if (compiled(one) or self._compile(one)).matches(word)]

    def _compile(self, pattern: bytes) -> Glob:
        glob = self._globs[pattern] = Glob(pattern[1:])
        return glob

    def receivers(self, name: bytes) -> int:
        """How many subscriptions include the channel `name`."""
        found = self.channels.get(name, 0)
        for pattern in self.matching(name):
            found += self.patterns[pattern]
        return found

    def kinds(self) -> dict[bytes, int]:
        """The letter of each kind -> how many names of that kind have subscribers."""
        channels = len(self.channels) - self._sharded
        return {CHANNEL: channels, PATTERN: len(self.patterns), SHARDED: self._sharded}

    def all(self) -> dict[bytes, int]:
        """Name -> number of subscribers."""
        return self.channels | self.patterns
