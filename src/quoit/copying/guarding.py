"""Runs the commands that write a key only if no client has changed the key since the copy has read it.

A missing key is created by a script. WATCH would not do for it, because quoit also aborts a transaction when
another key of a missing key's slot is deleted. Other keys are watched, read again, and written in one MULTI.
"""

from collections.abc import Mapping
from itertools import chain

from quoit.copying.errors import Refused
from quoit.copying.reading import Unread, read_large, read_small
from quoit.copying.store import Command, Store
from quoit.copying.value import descends, fingerprint

__all__ = ["CHANGED", "Expected", "Writes", "create", "first_error", "write_watched"]

Expected = Mapping[bytes, bytes]
"""key -> the fingerprint of the value that the copy has read. It is empty if the key was missing."""
Writes = dict[bytes, list[Command]]
"""key -> the commands that write it. They must run at one moment."""

CHANGED = "a client has written it meanwhile"
_ATTEMPTS = 5
_CREATE = """
if redis.call('EXISTS', KEYS[1]) == 1 then return 0 end
local at = 1
while at <= #ARGV do
  local last = at + tonumber(ARGV[at])
  local ok, reply = pcall(function() return redis.call(unpack(ARGV, at + 1, last)) end)
  if not ok then
    redis.call('UNLINK', KEYS[1])
    return -1
  end
  at = last + 1
end
return 1
"""
"""ARGV has each command behind its number of words. Returns 1, 0 if the key exists, or -1 for a failure."""


def first_error(reply: object) -> Exception | None:
    """The reply if it is an error, or the first error in the reply to EXEC."""
    parts = reply if isinstance(reply, list) else [reply]
    return next((part for part in parts if isinstance(part, Exception)), None)


def create(store: Store, db: int, writes: Writes) -> Writes:
    """Create keys that are still missing. Returns the writes that were not done, for `write_watched`, which
    needs no right to run scripts and finds the reason."""
    scripts = [
        ("EVAL", _CREATE, 1, key, *chain.from_iterable((len(one), *one) for one in commands))
        for key, commands in writes.items()
    ]
    replies = store.ask(db, scripts)
    return {key: writes[key] for key, reply in zip(writes, replies, strict=True) if reply != 1}


def write_watched(store: Store, db: int, writes: Writes, expected: Expected) -> dict[bytes, str]:
    """Write the keys that are as expected, or missing. The commands must fit into one transaction. Returns
    why for each key that was not written."""
    if len(writes) == 1:
        for _ in range(_ATTEMPTS):
            if (failures := _attempt(store, db, writes, expected)) is not None:
                return failures
        return dict.fromkeys(writes, "it changes too often in the target")
    try:
        if (failures := _attempt(store, db, writes, expected)) is not None:
            return failures
    except Refused:
        pass  # A proxy may refuse to watch keys of several slots.
    failures = {}
    for key, commands in writes.items():
        failures |= write_watched(store, db, {key: commands}, expected)
    return failures


def _attempt(store: Store, db: int, writes: Writes, expected: Expected) -> dict[bytes, str] | None:
    """Like `write_watched`, but returns None if nothing was written and no single key is to blame."""
    with store.guarding(db, list(writes)) as run:
        keys = _unchanged(store, db, list(writes), expected)
        commands = [command for key in keys for command in writes[key]]
        replies = run([("MULTI",), *commands, ("EXEC",)])
    failures = dict.fromkeys((key for key in writes if key not in keys), CHANGED)
    if not isinstance(replies[-1], list):
        error = first_error(replies)
        return dict.fromkeys(writes, store.says(error)) if error and len(writes) == 1 else None
    results = iter(replies[-1])
    for key in keys:
        if error := first_error([next(results) for _ in writes[key]]):
            failures[key] = store.says(error)
    return failures


def _unchanged(store: Store, db: int, keys: list[bytes], expected: Expected) -> list[bytes]:
    """Those of the keys that are as expected, or missing."""
    found = []
    for key, small in zip(keys, read_small(store, db, keys), strict=True):
        try:
            value = read_large(store, db, key) if isinstance(small, Unread) else small
        except Refused:
            continue  # The copy could read it before, so it has changed.
        if value is None or descends(fingerprint(value), expected[key]):
            found.append(key)
    return found
