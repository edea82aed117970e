"""Reads values, each as of one moment.

Small values are read many at a time. A large one is read in pieces under WATCH, so that the store can serve
others in between. If it changes meanwhile, it is read with one command, or a busy key would never be copied.
"""

from collections.abc import Callable, Iterator
from itertools import chain
from typing import Any

import redis

from quoit.base.limits import COPY_BATCH_BYTES, COPY_PIECE_BYTES, COPY_PIECE_ELEMENTS
from quoit.copying.errors import Denied, Refused, TooLarge
from quoit.copying.store import Command, Store, facts
from quoit.copying.value import Group, Stream, Value

__all__ = ["Unread", "read_large", "read_small"]

_SMALL_BYTES = 64 * 1024
_SMALL_ELEMENTS = 256
_ATTEMPTS = 5
_NO_KEY = -2
_COUNTER_MAX = 2**63 - 1

_FIRST_PIECE: dict[bytes, Callable[[bytes], Command]] = {
    b"string": lambda key: ("GETRANGE", key, 0, _SMALL_BYTES),
    b"list": lambda key: ("LRANGE", key, 0, _SMALL_ELEMENTS),
    b"set": lambda key: ("SSCAN", key, 0, "COUNT", _SMALL_ELEMENTS),
    b"hash": lambda key: ("HSCAN", key, 0, "COUNT", _SMALL_ELEMENTS),
    b"zset": lambda key: ("ZRANGE", key, 0, _SMALL_ELEMENTS, "WITHSCORES"),
    b"stream": lambda key: ("XINFO", "STREAM", key, "FULL", "COUNT", _SMALL_ELEMENTS),
}
_WHOLE: dict[bytes, Callable[[bytes], Command]] = {
    b"string": lambda key: ("GET", key),
    b"list": lambda key: ("LRANGE", key, 0, -1),
    b"set": lambda key: ("SMEMBERS", key),
    b"hash": lambda key: ("HGETALL", key),
    b"zset": lambda key: ("ZRANGE", key, 0, -1, "WITHSCORES"),
    b"stream": lambda key: ("XINFO", "STREAM", key, "FULL", "COUNT", 0),
}


class Unread:
    """Stands for a value that is large, finds its batch full, changed meanwhile, or has another problem."""


def read_small(store: Store, db: int, keys: list[bytes]) -> list[Value | Unread | None]:
    """The value of each key, None if it has none, or Unread if it needs `read_large`."""
    types = store.run(db, [("TYPE", key) for key in keys])
    known = [(key, type_) for key, type_ in zip(keys, types, strict=True) if type_ in _FIRST_PIECE]
    reads = {key: _with_expiry(store, _FIRST_PIECE[type_](key), key) for key, type_ in known}
    try:
        replies = store.read(db, reads, COPY_BATCH_BYTES)
    except TooLarge:
        replies = dict.fromkeys(reads)  # The error does not name its key.
    values: dict[bytes, Value] = {}
    for key, type_ in known:
        reply = replies[key]
        if _is_whole(reply) and (data := _if_complete(type_, reply[0])) is not None:
            values[key] = _value(type_, data, reply[1:])
    for key in _add_field_expiry(store, db, values, {}):
        del values[key]
    return [
        None if type_ == b"none" else values.get(key) or Unread()
        for key, type_ in zip(keys, types, strict=True)
    ]


def read_large(store: Store, db: int, key: bytes) -> Value | None:
    """The value of one key of any size. Raises Refused if it cannot be read."""
    earlier_ms: dict[bytes, int] = {}
    for attempt in range(_ATTEMPTS):
        type_ = store.call(db, "TYPE", key)
        if type_ == b"none":
            return None
        if type_ not in _WHOLE:
            raise Refused(store.says(f"quoit does not have the type {type_.decode()}"))
        if attempt:
            reply = store.read(db, {key: _with_expiry(store, _WHOLE[type_](key), key)})[key]
        else:
            reply = _read_watched(store, db, key, type_, COPY_PIECE_ELEMENTS)
        if _is_whole(reply):
            if type_ == b"hash" and not reply[0]:
                return None  # All fields have expired, and the server has not deleted the key yet.
            value = _value(type_, reply[0], reply[1:])
            if not _add_field_expiry(store, db, {key: value}, earlier_ms):
                return value
            earlier_ms = value.fields_ms
    error = reply[0] if isinstance(reply, list) else reply
    raise Refused(store.says(error if isinstance(error, Exception) else "it changes too often"))


def _expiry_commands(store: Store, key: bytes) -> list[Command]:
    return [("PEXPIRETIME", key)] if store.has_expire_times else [("PTTL", key), ("TIME",)]


def _with_expiry(store: Store, read: Command, key: bytes) -> list[Command]:
    return [read, *_expiry_commands(store, key)]


def _is_whole(reply: Any) -> bool:
    """Whether a read with the expiry has found the key, and with the type that it had before."""
    return (
        isinstance(reply, list)
        and not any(isinstance(part, Exception) for part in reply)
        and reply[1] != _NO_KEY
    )


def _if_complete(type_: bytes, piece: Any) -> Any:
    """The first piece of a value as `_WHOLE` would have read it, or None if there is more, or if it
    is a hash without fields."""
    if type_ in (b"set", b"hash"):
        return piece[1] if piece[0] == b"0" and piece[1] else None
    if type_ == b"stream":
        info = facts(piece)
        return piece if max(info[b"length"], _most_pending(info)) <= _SMALL_ELEMENTS else None
    most = {b"string": _SMALL_BYTES, b"list": _SMALL_ELEMENTS, b"zset": 2 * _SMALL_ELEMENTS}
    return piece if len(piece) <= most[type_] else None


def _most_pending(info: dict[bytes, Any]) -> int:
    return max((facts(group)[b"pel-count"] for group in info[b"groups"]), default=0)


def _read_watched(store: Store, db: int, key: bytes, type_: bytes, step: int) -> list[Any] | None:
    """The value and the replies about its expiry, or None if the key has changed meanwhile or the user
    may not read it in this way. A piece has `step` elements, or fewer if these are too large."""
    try:
        with store.watching(db, key) as pipeline:
            data = _read_pieces(pipeline.execute_command, key, type_, step)
            expiry = store.run(db, _expiry_commands(store, key))
            # The transaction stays empty, because a Redis 7.0 that is full would queue nothing.
            pipeline.multi()
            pipeline.execute()
            return [data, *expiry]
    except TooLarge:
        if step == 1:
            raise
        return _read_watched(store, db, key, type_, max(1, step // 16))
    except (redis.WatchError, Refused, Denied):
        return None


def _read_pieces(call: Callable[..., Any], key: bytes, type_: bytes, step: int) -> Any:
    """What `_WHOLE` would read, but SCAN may return an element twice."""
    if type_ == b"string":
        starts = range(0, call("STRLEN", key), COPY_PIECE_BYTES)
        return b"".join(call("GETRANGE", key, at, at + COPY_PIECE_BYTES - 1) for at in starts)
    found: list[Any] = []
    if type_ == b"list":
        for at in range(0, call("LLEN", key), step):
            found += call("LRANGE", key, at, at + step - 1)
    elif type_ == b"zset":
        for at in range(0, call("ZCARD", key), step):
            found += call("ZRANGE", key, at, at + step - 1, "WITHSCORES")
    elif type_ == b"stream":
        return _read_stream(call, key, step)
    else:
        cursor = None
        while cursor != b"0":
            cursor, piece = call(
                "SSCAN" if type_ == b"set" else "HSCAN", key, cursor or 0, "COUNT", step
            )
            found += piece
    return found


def _read_stream(call: Callable[..., Any], key: bytes, step: int) -> list[Any]:
    # WATCH does not notice what happens in groups, so one reply must have all pending entries.
    count = step
    while (
        _most_pending(info := facts(call("XINFO", "STREAM", key, "FULL", "COUNT", count))) > count
    ):
        count = 2 * _most_pending(info)
    entries = info[b"entries"]
    while len(entries) < info[b"length"] and (
        piece := call("XRANGE", key, b"(" + entries[-1][0], "+", "COUNT", step)
    ):
        entries += piece
    return list(chain.from_iterable(info.items()))


def _value(type_: bytes, reply: Any, expiry: list[Any]) -> Value:
    expires_ms = max(expiry[0], 0)
    if len(expiry) > 1 and expiry[0] >= 0:
        expires_ms += int(expiry[1][0]) * 1000 + int(expiry[1][1]) // 1000
    data = reply
    if type_ == b"set":
        data = sorted(set(reply))
    elif type_ == b"hash":
        data = sorted(facts(reply).items())
    elif type_ == b"zset":
        # Servers print scores differently, and only some keep the sign of a zero.
        data = sorted((member, float(score) + 0.0) for member, score in facts(reply).items())
    elif type_ == b"stream":
        data = _stream(facts(reply))
    return Value(type_, data, expires_ms)


def _stream(info: dict[bytes, Any]) -> Stream:
    groups = [
        Group(
            group[b"name"],
            group[b"last-delivered-id"],
            -1 if group.get(b"entries-read") is None else _counter(group[b"entries-read"]),
            _consumers(group),
            [(row[0], row[1], row[2], _counter(row[3])) for row in group[b"pending"]],
        )
        for group in map(facts, info[b"groups"])
    ]
    return Stream(
        [(id_, fields) for id_, fields in info[b"entries"]],
        info[b"last-generated-id"],
        info.get(b"max-deleted-entry-id", b"0-0"),
        _counter(info.get(b"entries-added", info[b"length"])),
        sorted(groups, key=lambda group: group.name),
    )


def _counter(number: int) -> int:
    """The counters of a stream in Redis can overflow, but no command accepts the negative result. -1 stays,
    because it means that the number is unknown."""
    return _COUNTER_MAX if number < -1 else number


def _consumers(group: dict[bytes, Any]) -> list[bytes]:
    # After XNACK, a pending entry names the empty consumer. Redis does not list it, but XCLAIM creates it.
    listed = {facts(consumer)[b"name"] for consumer in group[b"consumers"]}
    return sorted(listed | {row[1] for row in group[b"pending"]})


def _in_commands(names: list[bytes]) -> Iterator[list[bytes]]:
    """The names in lists that each fit into one command."""
    for at in range(0, len(names), COPY_PIECE_ELEMENTS):
        piece = names[at : at + COPY_PIECE_ELEMENTS]
        if sum(map(len, piece)) <= COPY_BATCH_BYTES:
            yield piece
        else:
            yield from ([name] for name in piece)


def _add_field_expiry(
    store: Store, db: int, values: dict[bytes, Value], earlier_ms: dict[bytes, int]
) -> set[bytes]:
    """Fill in when the fields of these hashes expire. Returns the keys that have lost a field meanwhile.

    A lost field does not count if `earlier_ms` has its time, from the previous read of a single hash. In a
    large one, some field can expire during every read."""
    if not store.has_field_expiry:
        return set()
    asked = [
        (key, names)
        for key, value in values.items()
        if value.type == b"hash"
        for names in _in_commands([name for name, _ in value.data])
    ]
    commands: list[Command] = [
        ("HPEXPIRETIME", key, "FIELDS", len(names), *names) for key, names in asked
    ]
    changed = set()
    for (key, names), times in zip(asked, store.run(db, commands), strict=True):
        if not isinstance(times, list) or len(times) != len(names):
            changed.add(key)
            continue
        for name, ms in zip(names, times, strict=True):
            if ms > 0:
                values[key].fields_ms[name] = ms
            elif ms == _NO_KEY and name in earlier_ms:
                values[key].fields_ms[name] = earlier_ms[name]
            elif ms == _NO_KEY:
                changed.add(key)
    return changed
