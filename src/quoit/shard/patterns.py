"""Replaces many key patterns of a transaction with their common prefix.

A transaction over several shards begins again for each pattern whose keys it has not read, and each pattern
takes a pass over the whole database. A script that calls KEYS in a loop usually varies only the end of its
pattern. So the keys with the common prefix also serve the patterns that are still to come.
"""

import re
from collections.abc import Collection, Iterable

from quoit.shard.intents import Key

__all__ = ["WIDE_BYTES_MAX", "is_covered", "widened"]

WIDE_BYTES_MAX = 512 * 1024
"""How much all shards together show for a prefix. The transaction may need only a small part of it."""
_UNRELATED_MIN = 4
"""So many patterns without a common prefix are worth an attempt to read the whole database."""
_SPECIAL = re.compile(rb"[*?\[\\]")


def widened(patterns: list[Key], too_wide: Collection[Key]) -> list[Key]:
    """Patterns that match at least the same keys. No new one is in `too_wide`."""
    found = []
    databases = dict.fromkeys([db for db, _ in patterns])
    groups = [[one for one in patterns if one[0] == db] for db in databases]
    while groups:
        group = groups.pop()
        prefix = _common([_prefix(pattern) for _, pattern in group])
        wide = (group[0][0], prefix + b"*")
        if len(group) < (2 if prefix else _UNRELATED_MIN):
            found += group
        elif wide not in too_wide:
            found.append(wide)
        else:
            by_next_byte: dict[bytes, list[Key]] = {}
            for one in group:
                by_next_byte.setdefault(_prefix(one[1])[len(prefix) :][:1], []).append(one)
            found += by_next_byte.pop(b"", [])
            groups += by_next_byte.values()
    return found


def is_covered(db: int, pattern: bytes, read: Iterable[Key]) -> bool:
    """Whether each key that matches the pattern certainly matches one of `read`."""
    return any(
        other == pattern or (pattern.startswith(other[:-1]) and other == _prefix(other) + b"*")
        for other_db, other in read
        if other_db == db
    )


def _common(prefixes: list[bytes]) -> bytes:
    """What all of them begin with."""
    first, last = min(prefixes), max(prefixes)
    return next((first[:at] for at, byte in enumerate(first) if byte != last[at]), first)


def _prefix(pattern: bytes) -> bytes:
    """What all matching keys begin with."""
    return _SPECIAL.split(pattern, maxsplit=1)[0]
