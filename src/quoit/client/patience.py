"""How long a blocking command may wait, so that the client's own time-out does not end it."""

import math
from typing import Any

from quoit.client.kinds import in_capitals, is_transaction, name_of

__all__ = ["TIMEOUT_S", "seconds", "seconds_of_pipeline"]

TIMEOUT_S = 10.0
"""The default of `socket_timeout`. It is longer than a node waits to learn the outcome of a write."""
_LAST = ("BLPOP", "BRPOP", "BLMOVE", "BRPOPLPUSH", "BZPOPMIN", "BZPOPMAX")
_FIRST = ("BLMPOP", "BZMPOP")
_STREAMS = ("XREAD", "XREADGROUP")
_BLOCKING = frozenset((*_LAST, *_FIRST, *_STREAMS, "SQL.BEGIN"))
_OPTION_WORDS = {"COUNT": 2, "GROUP": 3}
_FOREVER_S = 1e6
"""Sockets do not accept time-outs of any length."""


def seconds(words: tuple[Any, ...]) -> float:
    """The time that the server may take for a command besides the usual one: 0 if it does not block, and
    infinity if it waits for ever."""
    name = name_of(words[0])
    if name not in _BLOCKING:
        return 0.0
    # redis-py accepts "BLPOP queue 0" as one name.
    words = (*words[0].split(), *words[1:])
    try:
        if name == "SQL.BEGIN":
            # It never waits for ever.
            return min(max(0, int(words[5])) / 1000, _FOREVER_S)
        if name in _STREAMS:
            at = 1
            while (option := in_capitals(words[at])) != "BLOCK":
                if option == "STREAMS":
                    return 0.0
                # A group may have the name of an option.
                at += _OPTION_WORDS.get(option, 1)
            found = float(words[at + 1]) / 1000
        else:
            found = float(words[1] if name in _FIRST else words[-1])
    except (ValueError, TypeError, IndexError):
        return 0.0  # The server refuses it.
    if found == 0 or found > _FOREVER_S:
        return math.inf
    return found if found > 0 else 0.0


def seconds_of_pipeline(names: list[Any], commands: list[Any]) -> float:
    """Like `seconds`, for the commands with these names together. Nothing blocks in a transaction."""
    if _BLOCKING.isdisjoint(map(name_of, names)) or is_transaction(names):
        return 0.0
    total_s = sum(seconds(tuple(command)) for command in commands)
    return math.inf if total_s > _FOREVER_S else total_s
