"""Commands that read the entries of a stream, and what XREAD shares with XREADGROUP."""

import re
from itertools import islice

import msgspec

from quoit.data.collections.stream import ZERO_ID, Stream
from quoit.data.commands.parse import integer, integer_or_none
from quoit.data.commands.streams.ids import (
    MAX_ID,
    entries_reply,
    entry_reply,
    id_text,
    parse_id,
    range_end,
    range_start,
    shift_id,
)
from quoit.data.commands.values import Room
from quoit.data.deadline import counted
from quoit.data.errors import SYNTAX, CommandError
from quoit.data.table import Context, Handler, command
from quoit.data.view import View
from quoit.wire import resp

__all__ = [
    "FEED_NAME",
    "Reading",
    "block_seconds",
    "by_key",
    "entries_after",
    "parse_reading",
    "stream_keys",
]

FEED_NAME = re.compile(rb"__keyspace@([0-9]|1[0-5])__:(.*)", re.DOTALL)
"""The name of a stream of changes (node/services/feed.py), with its database and pattern."""

_OPTION_WORDS = {b"COUNT": 2, b"GROUP": 3}


@command(
    "XLEN",
    2,
    group="stream",
    since="5.0.0",
    flags=("fast",),
    summary="Returns the number of entries in a stream.",
)
def xlen(view: View, args: list[bytes], context: Context) -> bytes:
    """XLEN key."""
    return resp.integer(len(Stream(view, context.db, args[1])))


def _ranger(reverse: bool) -> Handler:
    def entries(view: View, args: list[bytes], context: Context) -> bytes:
        """XRANGE key start end [COUNT n], or XREVRANGE key end start [COUNT n]."""
        first = range_start(args[3 if reverse else 2])
        last = range_end(args[2 if reverse else 3])
        count: int | None = None
        for at in range(4, len(args), 2):
            if args[at].upper() != b"COUNT" or at + 1 == len(args):
                raise CommandError(SYNTAX)
            count = max(integer(args[at + 1]), 0)
        stream = Stream(view, context.db, args[1])
        if count == 0 and stream.exists:
            return resp.null_array(context.proto)
        found = stream.walk_back(last, first) if reverse else stream.walk(first, last)
        return entries_reply(islice(found, count))

    return entries


for _name, _reverse, _summary in (
    ("XRANGE", False, "Returns the entries of a stream between two IDs."),
    ("XREVRANGE", True, "Returns the entries of a stream between two IDs in reverse order."),
):
    command(
        _name,
        -4,
        group="stream",
        since="5.0.0",
        complexity="O(N) with N the number of entries in the reply",
        summary=_summary,
    )(_ranger(_reverse))


def stream_keys(args: list[bytes]) -> list[bytes]:
    """The keys of XREAD and XREADGROUP, which are the first half of the arguments after STREAMS."""
    skipped = {b"BLOCK": 2, b"COUNT": 2, b"GROUP": 3, b"NOACK": 1}
    at = 1
    while at < len(args) and args[at].upper() in skipped:
        at += skipped[args[at].upper()]
    rest = args[at + 1 :]
    if at >= len(args) or args[at].upper() != b"STREAMS" or len(rest) % 2:
        return []
    return rest[: len(rest) // 2]


class Reading(msgspec.Struct):
    """The arguments of XREAD and XREADGROUP."""

    keys: list[bytes] = []
    ids: list[bytes] = []
    count: int | None = None
    group: bytes | None = None
    consumer: bytes = b""
    acknowledged: bool = False
    blocks: bool = False


def _wait_s(text: bytes) -> float:
    """The time-out of BLOCK, in seconds."""
    value = integer_or_none(text)
    if value is None:
        raise CommandError("ERR timeout is not an integer or out of range")
    if value < 0:
        raise CommandError("ERR timeout is negative")
    return value / 1000


def block_seconds(args: list[bytes]) -> float | None:
    """See Spec.waits."""
    at = 1
    while at < len(args) - 1:
        option = args[at].upper()
        if option == b"STREAMS":
            break
        if option == b"BLOCK":
            return _wait_s(args[at + 1])
        # A group may have the name of an option.
        at += _OPTION_WORDS.get(option, 1)
    return None


def parse_reading(args: list[bytes], name: str) -> Reading:
    """The arguments of the command `name`, which is "xread" or "xreadgroup"."""
    found = Reading()
    grouped = name == "xreadgroup"
    at = 1
    while at < len(args):
        option = args[at].upper()
        more = len(args) - 1 - at
        if option == b"BLOCK" and more:
            at += 1
            found.blocks = True
            _wait_s(args[at])
        elif option == b"COUNT" and more:
            at += 1
            # In Redis, 0 and negative numbers mean no limit.
            found.count = max(integer(args[at]), 0) or None
        elif option == b"STREAMS" and more:
            rest = args[at + 1 :]
            if len(rest) % 2:
                raise CommandError(
                    f"ERR Unbalanced '{name}' list of streams: for each stream key an ID or "
                    f"'{'>' if grouped else '$'}' must be specified."
                )
            found.keys = rest[: len(rest) // 2]
            found.ids = rest[len(rest) // 2 :]
            break
        elif option == b"GROUP" and more >= 2:
            if not grouped:
                raise CommandError(
                    "ERR The GROUP option is only supported by XREADGROUP. You called XREAD instead."
                )
            found.group, found.consumer = args[at + 1 : at + 3]
            at += 2
        elif option == b"NOACK":
            if not grouped:
                raise CommandError(
                    "ERR The NOACK option is only supported by XREADGROUP. You called XREAD instead."
                )
            found.acknowledged = True
        else:
            raise CommandError(SYNTAX)
        at += 1
    if not found.keys:
        raise CommandError(SYNTAX)
    if grouped and found.group is None:
        raise CommandError("ERR Missing GROUP option for XREADGROUP")
    return found


def entries_after(
    stream: Stream, after: bytes, count: int | None, room: Room
) -> dict[bytes, bytes]:
    """ID -> reply for up to `count` entries after an ID. Raises CommandError as soon as they exceed the room,
    because the whole stream may not fit into the memory."""
    entries = counted(islice(stream.walk(shift_id(after, 1), MAX_ID), count), stream.view.spend)
    return {entry[0]: room.take(entry_reply(entry)) for entry in entries}


def by_key(found: list[tuple[bytes, bytes]], proto: int) -> bytes:
    """The reply of XREAD and XREADGROUP: the key and entries of each stream that has any."""
    if not found:
        return resp.null_array(proto)
    if proto == 3:
        return resp.mapping([(resp.bulk(key), entries) for key, entries in found], proto)
    return resp.array([b"*2\r\n" + resp.bulk(key) + entries for key, entries in found])


@command(
    "XREAD",
    -4,
    last_key=-1,
    find_keys=stream_keys,
    group="stream",
    since="5.0.0",
    complexity="O(N) with N the number of entries in the reply",
    flags=("blocking",),
    waits=block_seconds,
    summary="Returns the entries after an ID from one or more streams, or waits for the first one.",
)
def xread(view: View, args: list[bytes], context: Context) -> bytes:
    """XREAD [COUNT n] [BLOCK ms] STREAMS key [key ...] id [id ...]. The ID `$` returns nothing, `+` the last
    entry."""
    reading = parse_reading(args, "xread")
    afters: list[bytes] = []
    found: list[tuple[bytes, bytes]] = []
    room = Room()
    # One after the other, because the records of all streams may not fit into the memory.
    for key, text in zip(reading.keys, reading.ids, strict=True):
        stream = Stream(view, context.db, key)
        if text == b">":
            raise CommandError(
                "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> "
                "<consumer> option."
            )
        if text == b"$":
            after = stream.last
        elif text == b"+":
            # The entry with the last ID may have been deleted.
            newest = next(stream.walk_back(MAX_ID, ZERO_ID), None)
            after = ZERO_ID if newest is None else shift_id(newest[0], -1)
        else:
            after = parse_id(text)
        afters.append(after)
        if after < stream.last:
            entries = entries_after(stream, after, reading.count, room)
            if entries:
                found.append((key, resp.array([*entries.values()])))
    if not found and reading.blocks:
        # Later, `$` would stand for another ID.
        ids = [id_text(after) for after in afters]
        null = resp.null_array(context.proto)
        return context.nothing(view, reading.keys, null, [*args[: -len(ids)], *ids])
    return by_key(found, context.proto)
