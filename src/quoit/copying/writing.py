"""Writes values so that a reader sees the old one or the new one, and never a part.

A small value is replaced in one MULTI. A large one is built under a scratch name in the same hash slot, and
then renamed. A scratch key expires by itself if the copy never comes back.

A client may write a key after the copy has read it. SET NX, RENAMENX and guarding.py leave such keys alone.
"""

import re
from collections.abc import Iterable, Iterator
from functools import cache
from itertools import chain, count
from typing import Any

from redis.crc import key_slot

from quoit.base.limits import (
    COPY_PIECE_BYTES,
    COPY_PIECE_ELEMENTS,
    REQUEST_BYTES_DEFAULT,
    SLOTS,
)
from quoit.copying.errors import Refused
from quoit.copying.guarding import CHANGED, Expected, Writes, create, first_error, write_watched
from quoit.copying.store import Command, Store
from quoit.copying.value import Stream, Value
from quoit.wire.requests import ARRAY_ITEMS_MAX

__all__ = ["is_scratch", "scratch_prefix", "write"]

_SCRATCH = re.compile(rb"quoit:copy:[0-9a-f]{32}:")
_SCRATCH_MS = 24 * 3600 * 1000
_EVICTED = "it was evicted or deleted there while it was written"
_FIELD_MS_MAX = (1 << 46) - 1
"""The latest expiry time of a field that every target accepts. Valkey allows later ones."""
_WORD_BYTES = 64
"""Each argument counts as this much more than its length, which limits the number of arguments, too."""
_LENGTH = {
    b"string": "STRLEN", b"list": "LLEN", b"set": "SCARD", b"hash": "HLEN", b"zset": "ZCARD",
    b"stream": "XLEN",
}  # fmt: skip


def scratch_prefix(token: str) -> bytes:
    """How the scratch keys of a copy begin. `token` has 32 hexadecimal digits."""
    return f"quoit:copy:{token}:".encode()


def is_scratch(key: bytes) -> bool:
    """Whether this is a scratch key of any copy."""
    return _SCRATCH.match(key) is not None


def write(
    store: Store, db: int, values: dict[bytes, Value | None], prefix: bytes, expected: Expected
) -> dict[bytes, str]:
    """Replace keys, or delete those without a value. The keys in `expected` are left alone if a client has
    written them meanwhile. Returns why for each key that was not written."""
    failures: dict[bytes, str] = {}
    plain: list[tuple[bytes, Command]] = []
    new: Writes = {}
    watched: Writes = {}
    for key, value in values.items():
        try:
            commands = _at_once(store, key, value)
            if value is not None and not commands:
                _write_large(store, db, key, value, _scratch(prefix, key), expected)
            elif key not in expected:
                whole = [("MULTI",), *commands, ("EXEC",)] if len(commands) > 1 else commands
                plain += [(key, command) for command in whole]
            elif expected[key]:
                watched[key] = commands
            elif commands[0][0] == "SET":
                plain.append((key, (*commands[0], "NX")))
            else:
                # Without the UNLINK: after a first write, Redis lets a script exceed `maxmemory`.
                new[key] = commands[1:]
        except Refused as error:
            failures[key] = str(error)
    replies = store.run(db, [command for _, command in plain])
    for (key, _), reply in zip(plain, replies, strict=True):
        if error_ := first_error(reply):
            failures.setdefault(key, store.says(error_))
        elif reply is None and key in expected:
            failures[key] = CHANGED
    for group in _groups(watched | create(store, db, new)):
        failures |= write_watched(store, db, group, expected)
    return failures


def _groups(writes: Writes) -> Iterator[Writes]:
    """The writes in groups that each fit into a transaction."""
    group: Writes = {}
    weight = length = 0
    for key, commands in writes.items():
        more = sum(map(_weight, commands))
        is_full = weight + more > COPY_PIECE_BYTES or length + len(commands) > COPY_PIECE_ELEMENTS
        if group and is_full:
            yield group
            group, weight, length = {}, 0, 0
        group[key] = commands
        weight, length = weight + more, length + len(commands)
    if group:
        yield group


def _expiry(key: bytes, value: Value) -> Command:
    return ("PEXPIREAT", key, value.expires_ms) if value.expires_ms else ("PERSIST", key)


def _at_once(store: Store, key: bytes, value: Value | None) -> list[Command]:
    """The commands that replace a key, or none if the value must be built under a scratch name."""
    if value is None:
        return [("UNLINK", key)]
    if value.fields_ms and not store.has_field_expiry:
        raise Refused(store.says("fields of hashes cannot expire there"))
    if max(value.fields_ms.values(), default=0) > _FIELD_MS_MAX:
        return []  # A transaction would keep the hash although its expiry times were refused.
    if value.type == b"string":
        if len(value.data) > store.bulk_bytes_max:
            raise Refused(store.says(f"a string has at most {store.bulk_bytes_max} bytes there"))
        expiry: Command = ("PXAT", value.expires_ms) if value.expires_ms else ()
        return [("SET", key, value.data, *expiry)] if len(value.data) <= COPY_PIECE_BYTES else []
    parts = _parts(store, chain(_building(key, value), _field_expiry(key, value)))
    first = next(parts)
    if next(parts, None):
        return []
    ending = [_expiry(key, value)] if value.expires_ms else []
    return [("UNLINK", key), *first, *ending]


def _write_large(
    store: Store, db: int, key: bytes, value: Value, scratch: bytes, expected: Expected
) -> None:
    def run(commands: list[Command]) -> list[Any]:
        replies = store.run(db, commands)
        for reply in replies:
            if error := first_error(reply):
                raise Refused(store.says(error))
        return replies

    lease = ("PEXPIRE", scratch, _SCRATCH_MS)
    try:
        run([("UNLINK", scratch)])
        for part in _parts(store, _building(scratch, value)):
            if value.type != b"string":
                run([*part, lease])
                continue
            # SETRANGE replaces evicted pieces with zeros, so only the length before it shows the loss.
            *_, lengths, _ = run([("MULTI",), ("STRLEN", scratch), *part, ("EXEC",), lease])
            offset = part[0][2]
            if lengths[0] < offset:
                raise Refused(store.says(_EVICTED))
        length = len(value.data.entries if value.type == b"stream" else value.data)
        if store.call(db, _LENGTH[value.type], scratch) != length:
            raise Refused(store.says(_EVICTED))
        for part in _parts(store, _field_expiry(scratch, value)):
            run(part)
        if expected.get(key) == b"":
            _rename_if_missing(store, db, scratch, key, value)
            return
        # RENAME brings the lease along, so the key's own expiry comes in the same transaction.
        ending: list[Command] = [("RENAME", scratch, key), _expiry(key, value)]
        if value.fields_ms and not store.call(db, "EXISTS", scratch):
            ending = [("UNLINK", key)]  # All fields have expired.
        if key not in expected:
            run([("MULTI",), *ending, ("EXEC",)])
        elif failures := write_watched(store, db, {key: ending}, expected):
            raise Refused(failures[key])
    except Refused:
        store.ask(db, [("UNLINK", scratch)])
        raise


def _rename_if_missing(store: Store, db: int, scratch: bytes, key: bytes, value: Value) -> None:
    commands = [_expiry(scratch, value), ("RENAMENX", scratch, key), ("UNLINK", scratch)]
    *queued, results = store.run(db, [("MULTI",), *commands, ("EXEC",)])
    if isinstance(results, list) and results[1] == 0:
        raise Refused(CHANGED)
    error = first_error(queued) or first_error(results)
    # If the scratch key is missing, the value has expired already.
    if error and "no such key" not in str(error):
        raise Refused(store.says(error))


def _scratch(prefix: bytes, key: bytes) -> bytes:
    """A scratch name in the key's slot. Within a slot, quoit renames a key without copying its value."""
    return b"%b{%d}" % (prefix, _tags()[key_slot(key)])


@cache
def _tags() -> dict[int, int]:
    """Slot -> the first number that has it as a hash tag."""
    tags: dict[int, int] = {}
    numbers = count()
    while len(tags) < SLOTS:
        number = next(numbers)
        tags.setdefault(key_slot(b"%d" % number), number)
    return tags


def _weight(words: Command) -> int:
    return sum(len(word) for word in words if isinstance(word, bytes)) + _WORD_BYTES * len(words)


def _runs(items: Iterable[Command], most: int) -> Iterator[list[Command]]:
    """The items in lists of at most `most`. Only a list with a single item is larger than a piece."""
    run: list[Command] = []
    total = 0
    for item in items:
        weight = _weight(item)
        if run and (total + weight > COPY_PIECE_BYTES or len(run) == most):
            yield run
            run, total = [], 0
        run.append(item)
        total += weight
    if run:
        yield run


def _parts(store: Store, commands: Iterable[Command]) -> Iterator[list[Command]]:
    """The commands in lists that each fit into a transaction."""
    for part in _runs(commands, COPY_PIECE_ELEMENTS):
        # A server would answer a longer argument or command by closing the connection.
        if any(isinstance(w, bytes) and len(w) > store.bulk_bytes_max for w in chain(*part)):
            raise Refused(store.says(f"an element has at most {store.bulk_bytes_max} bytes there"))
        # A command that is larger than a piece is alone in its part.
        if store.is_quoit and _exceeds_quoit(part[0]):
            raise Refused(store.says("an element is too large for one command there"))
        yield part


def _exceeds_quoit(command: Command) -> bool:
    size = sum(len(word if isinstance(word, bytes) else str(word)) for word in command)
    return size > REQUEST_BYTES_DEFAULT or len(command) > ARRAY_ITEMS_MAX


def _building(key: bytes, value: Value) -> Iterator[Command]:
    """The commands that build a value under a free name."""
    data = value.data
    if value.type == b"string":
        # Unlike APPEND, this does no harm if it arrives after the copy has begun the key again.
        for at in range(0, len(data), COPY_PIECE_BYTES):
            yield "SETRANGE", key, at, data[at : at + COPY_PIECE_BYTES]
        return
    if value.type == b"stream":
        yield from _building_stream(key, data)
        return
    elements: Iterable[Command]
    if value.type == b"hash":
        name, elements = "HSET", data
    elif value.type == b"zset":
        name, elements = "ZADD", ((repr(score), member) for member, score in data)
    else:
        name, elements = "RPUSH" if value.type == b"list" else "SADD", ((one,) for one in data)
    for run in _runs(elements, COPY_PIECE_ELEMENTS):
        yield name, key, *chain.from_iterable(run)


def _field_expiry(key: bytes, value: Value) -> Iterator[Command]:
    for name, expires_ms in value.fields_ms.items():
        yield "HPEXPIREAT", key, expires_ms, "FIELDS", 1, name


def _order(id_: bytes) -> tuple[int, ...]:
    return tuple(map(int, id_.split(b"-")))


def _building_stream(key: bytes, stream: Stream) -> Iterator[Command]:
    present = {id_ for id_, _ in stream.entries}
    gone = {row[0] for group in stream.groups for row in group.pending} - present
    if gone:
        # An entry can be pending although it was deleted. XCLAIM needs the entry, so stand-ins come first.
        # They are trimmed, because after XDEL the last ID could no longer be set below them.
        for id_ in sorted(gone, key=_order):
            yield "XADD", key, id_, b"", b""
        yield from _creating_groups(key, stream)
        yield from _claiming(key, stream, gone)
        yield "XTRIM", key, "MAXLEN", 0
        yield "XSETID", key, "0-0"
    elif not present:
        yield "XGROUP", "CREATE", key, "empty", 0, "MKSTREAM"
        yield "XGROUP", "DESTROY", key, "empty"
    for id_, fields in stream.entries:
        yield "XADD", key, id_, *fields
    if not gone:
        yield from _creating_groups(key, stream)
    yield from _claiming(key, stream, present)
    # In Redis 7.0, the last ID can be below the greatest deleted one. XSETID refuses such a pair.
    deleted = min(stream.deleted, stream.last, key=_order)
    yield "XSETID", key, stream.last, "ENTRIESADDED", stream.added, "MAXDELETEDID", deleted
    for group in stream.groups:
        yield "XGROUP", "SETID", key, group.name, group.last, "ENTRIESREAD", group.read


def _creating_groups(key: bytes, stream: Stream) -> Iterator[Command]:
    for group in stream.groups:
        yield "XGROUP", "CREATE", key, group.name, 0
        for consumer in group.consumers:
            yield "XGROUP", "CREATECONSUMER", key, group.name, consumer


def _claiming(key: bytes, stream: Stream, ids: set[bytes]) -> Iterator[Command]:
    """The commands that make entries with these IDs pending, as they are in `stream`."""
    for group in stream.groups:
        for id_, consumer, delivered_ms, deliveries in group.pending:
            if id_ in ids:
                options = ("TIME", delivered_ms, "RETRYCOUNT", deliveries, "FORCE", "JUSTID")
                yield "XCLAIM", key, group.name, consumer, 0, id_, *options
