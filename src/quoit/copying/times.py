"""Converts expiry times from the source's time to the target's, so that keys live as long as they would have.

A key of quoit expires by the time of its shard, which stays ahead for long after a wrong clock
(shard/clock.py). TIME does not show that. Shards differ from each other, and can split, merge or jump during
a copy, so both sides are asked whenever a key that expires is read.
"""

import time
from collections.abc import Callable, Mapping
from typing import Any

import msgspec

from quoit.copying.guarding import first_error
from quoit.copying.store import Command, Store
from quoit.copying.value import Value

__all__ = ["Converter", "Pairs"]

Pairs = dict[bytes, tuple[Value | None, Value | None]]
"""name -> (what the source has, what the target has)"""

_SKEW_MS = 1000
"""How far the clocks of healthy nodes may differ."""
_DRIFT = 0.01
"""How much more slowly a shard's time runs while it is ahead."""
_LAST_MS = (1 << 63) - 1


class _Offset(msgspec.Struct, frozen=True):
    """A shard's time minus our monotonic clock, and by how much that can be wrong."""

    ms: int
    error_ms: int


class Converter:
    """The conversions of one run.

    _since_ms  when it first converted a time, on the monotonic clock; None if it has not
    _error_ms  the greatest error that a conversion can have had
    """

    def __init__(self, source: Store, target: Store) -> None:
        self._source, self._target = source, target
        self._since_ms: int | None = None
        self._error_ms = 0

    def slack_ms(self) -> int:
        """How far a time that this run has written can be from a new conversion. 0 until it converts one."""
        if self._since_ms is None:
            return 0
        drift_ms = int((_monotonic_ms() - self._since_ms) * _DRIFT)
        return self._skew_ms() + 2 * self._error_ms + drift_ms

    def converted(self, db: int, there: int, pairs: Pairs) -> Pairs:
        """The pairs with all expiry times in the target's time. A time stays as it is if the user of a side
        may not learn the time of the key's shard."""
        if not (self._source.is_quoit or self._target.is_quoit):
            return pairs
        ours = {key: one for key, (one, _) in pairs.items() if _expires(one)}
        theirs = {key: other for key, (_, other) in pairs.items() if key in ours or _expires(other)}
        origins, goals = _offsets(self._source, db, ours), _offsets(self._target, there, theirs)
        found = dict(pairs)
        for key, (one, other) in pairs.items():
            if goal := goals.get(key) or origins.get(key):
                by_ms, now_ms = self._shift(origins.get(key, goal), goal), _monotonic_ms() + goal.ms
                found[key] = _moved(one, by_ms, now_ms), _moved(other, 0, now_ms)
        return found

    def _skew_ms(self) -> int:
        """The difference that the clocks of the nodes explain. It is left alone, so that times stay exact."""
        return _SKEW_MS + abs(self._source.ahead_ms - self._target.ahead_ms)

    def _shift(self, origin: _Offset, goal: _Offset) -> int:
        by_ms, error_ms = goal.ms - origin.ms, goal.error_ms + origin.error_ms
        if abs(by_ms) <= self._skew_ms() + error_ms:
            return 0
        self._since_ms = self._since_ms or _monotonic_ms()
        self._error_ms = max(self._error_ms, error_ms)
        return by_ms


def _monotonic_ms() -> int:
    return time.monotonic_ns() // 1_000_000


def _expires(value: Value | None) -> bool:
    return value is not None and bool(value.expires_ms or value.fields_ms)


def _moved(value: Value | None, by_ms: int, now_ms: int) -> Value | None:
    if value is None:
        return None

    def moved(ms: int) -> int:
        return min(max(ms + by_ms, 1), _LAST_MS)

    return msgspec.structs.replace(
        value,
        expires_ms=value.expires_ms and moved(value.expires_ms),
        fields_ms={name: moved(ms) for name, ms in value.fields_ms.items()},
        now_ms=now_ms,
    )


def _offsets(store: Store, db: int, values: Mapping[bytes, Value | None]) -> dict[bytes, _Offset]:
    """The offset of each key's shard, if that tells its time."""
    if not store.is_quoit:
        return dict.fromkeys(values, _Offset(store.now_ms() - _monotonic_ms(), 0))
    found: dict[bytes, _Offset] = {}

    def ask(question: Callable[[bytes], list[Command]], parse: Callable[[Any], int | None]) -> None:
        blocks = {key: block for key in values if key not in found and (block := question(key))}
        if not blocks:
            return
        before_ms = _monotonic_ms()
        replies = iter(store.ask(db, [command for block in blocks.values() for command in block]))
        error_ms = (_monotonic_ms() - before_ms) // 2 + 1
        for key, block in blocks.items():
            own = [next(replies) for _ in block]
            has_failed = first_error(own) or first_error(own[-1])
            if not has_failed and (now_ms := parse(own[-1])) is not None:
                found[key] = _Offset(now_ms - before_ms - error_ms, error_ms)

    # A key may have no time to live, and a user may lack the right to run scripts.
    ask(lambda key: _both_times(key, values[key]), _difference)
    ask(lambda key: [("EVAL_RO", "return redis.call('TIME')", 1, key)], _time_ms)
    return found


def _both_times(key: bytes, value: Value | None) -> list[Command]:
    """A transaction that reads an expiry time and its time to live, or nothing if the value has none."""
    if value is None or not _expires(value):
        return []
    if value.expires_ms:
        return [("MULTI",), ("PEXPIRETIME", key), ("PTTL", key), ("EXEC",)]
    field = (key, "FIELDS", 1, max(value.fields_ms, key=value.fields_ms.__getitem__))
    return [("MULTI",), ("HPEXPIRETIME", *field), ("HPTTL", *field), ("EXEC",)]


def _difference(replies: list[Any]) -> int | None:
    """The shard's time from the reply to `_both_times`, or None if the expiry time is gone."""
    expires_ms, left_ms = (one[0] if isinstance(one, list) else one for one in replies)
    return expires_ms - left_ms if left_ms >= 0 else None


def _time_ms(reply: list[bytes]) -> int:
    return int(reply[0]) * 1000 + int(reply[1]) // 1000
