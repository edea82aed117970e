"""The latest commands that kept a node busy for long, for SLOWLOG."""

from collections import deque
from collections.abc import Callable
from typing import Any

import msgspec

__all__ = ["SlowCommand", "SlowLog"]

_WORDS_MAX = 32
_WORD_BYTES_MAX = 128
_WRAPPERS = (b"WITHIN", b"WITHIN.WRITE")
"""Nodes put one of these and two slots before a client's command on all keys (commands/keyspace.py)."""


class SlowCommand(msgspec.Struct, frozen=True):
    """A command and how long it ran, without the time in which it waited for other nodes or the disk."""

    number: int
    began_s: int
    took_us: int
    words: list[bytes]


class SlowLog:
    """than_us  commands that run for longer are kept; a negative number keeps none
    kept     the newest first
    wall_ms  returns the Unix time
    """

    __slots__ = ("_number", "kept", "than_us", "wall_ms")

    def __init__(self, wall_ms: Callable[[], int] = lambda: 0) -> None:
        self.wall_ms = wall_ms
        self.than_us = 10_000
        self.kept: deque[SlowCommand] = deque(maxlen=128)
        self._number = 0

    def note(self, name: str, args: Any, took_us: int) -> None:
        """A command took this long. Its arguments may be those of something that is not a single command."""
        if 0 <= self.than_us <= took_us:
            words = _shortened(args) if type(args) is list else [name.encode()]
            began_s = (self.wall_ms() - took_us // 1000) // 1000
            self.kept.appendleft(SlowCommand(self._number, began_s, took_us, words))
            self._number += 1

    def keep(self, count: int) -> None:
        """Keep at most so many commands from now on."""
        self.kept = deque(list(self.kept)[:count], maxlen=count)


def _shortened(args: list[bytes]) -> list[bytes]:
    """The arguments as Redis logs them."""
    if args and args[0] in _WRAPPERS:
        args = args[3:]
    words = args if len(args) <= _WORDS_MAX else args[: _WORDS_MAX - 1]
    kept = [
        word
        if len(word) <= _WORD_BYTES_MAX
        else b"%b... (%d more bytes)" % (word[:_WORD_BYTES_MAX], len(word) - _WORD_BYTES_MAX)
        for word in words
    ]
    if len(args) > _WORDS_MAX:
        kept.append(b"... (%d more arguments)" % (len(args) - len(words)))
    return kept
