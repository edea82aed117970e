"""Commands on streams and their consumer groups."""

import re
from collections.abc import Iterable
from itertools import islice

import msgspec

from quoit.data.collections.consumers import Pending
from quoit.data.collections.stream import (
    ID_BYTES,
    UNKNOWN,
    ZERO_ID,
    Group,
    Stream,
)
from quoit.data.commands.parse import INT64_MAX, integer, integer_or_none
from quoit.data.errors import NO_SUCH_KEY, SYNTAX, CommandError, wrong_arity
from quoit.data.table import COMMANDS, Context, Handler, command, subcommand_error
from quoit.data.view import View
from quoit.wire import resp

__all__ = ["FEED_NAME", "xadd"]

FEED_NAME = re.compile(rb"__keyspace@([0-9]|1[0-5])__:(.*)", re.DOTALL)
"""The name of a stream of changes (node/services/feed.py), with its database and pattern."""

_UINT64_MAX = (1 << 64) - 1
_MAX_ID = b"\xff" * ID_BYTES
_ID_TEXT_BYTES_MAX = 127
_OPTION_WORDS = {b"COUNT": 2, b"GROUP": 3}

_INVALID_ID = "ERR Invalid stream ID specified as stream command argument"
_TOP_ITEM = "ERR The ID specified in XADD is equal or smaller than the target stream top item"
_NO_STREAM = (
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use "
    "the MKSTREAM option to create an empty stream automatically."
)
_FEED_GROUP = (
    "ERR a stream of changes has no consumer groups; read it with XREAD, and put the changes into a queue to "
    "share work"
)
_MEANINGLESS = (
    "ERR The {0} ID is meaningless in the context of XREADGROUP: you want to read the history of this "
    "consumer by specifying a proper ID, or use the > ID to get new messages. The {0} ID would just "
    "return an empty result set."
)
_TWO_STRATEGIES = "ERR syntax error, MAXLEN and MINID options at the same time are not compatible"

_NODE_ENTRIES = 100
"""Redis stores this many entries in a node, and with `~` it removes only whole nodes. We round the same way,
so that streams get the same lengths."""
_TRIM_DEFAULT = 100 * _NODE_ENTRIES
"""The most entries that a command with `~` and without LIMIT removes."""
_ADD_TRIMS_MAX = 500_000
"""XADD removes at most this many entries, and the next XADD goes on. If an old stream with millions of large
entries gets its first limit, their deletions would not fit into a batch, and nobody could add to it."""
_AUTOCLAIM_DEFAULT = 100
_AUTOCLAIM_TRIES = 10
"""XAUTOCLAIM examines up to this many times COUNT pending entries."""
_FULL_DEFAULT = 10

_XGROUP_HELP = (
    "XGROUP <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "CREATE <key> <groupname> <id|$> [option]",
    "    Create a new consumer group. Options are:",
    "    * MKSTREAM",
    "      Create the empty stream if it does not exist.",
    "    * ENTRIESREAD entries_read",
    "      Set the group's entries_read counter (internal use).",
    "CREATECONSUMER <key> <groupname> <consumer>",
    "    Create a new consumer in the specified group.",
    "DELCONSUMER <key> <groupname> <consumer>",
    "    Remove the specified consumer.",
    "DESTROY <key> <groupname>",
    "    Remove the specified group.",
    "SETID <key> <groupname> <id|$> [ENTRIESREAD entries_read]",
    "    Set the current group ID and entries_read counter.",
    "HELP",
    "    Print this help.",
)
_XINFO_HELP = (
    "XINFO <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "CONSUMERS <key> <groupname>",
    "    Show consumers of <groupname>.",
    "GROUPS <key>",
    "    Show the stream consumer groups.",
    "STREAM <key> [FULL [COUNT <count>]",
    "    Show information about the stream.",
    "HELP",
    "    Print this help.",
)


# IDs


def _parse_uint64(text: bytes) -> int:
    """One of the two numbers of an ID."""
    digits = text[1:] if text[:1] == b"+" else text
    if digits.isdigit():
        value = int(digits)
        if value <= _UINT64_MAX:
            return value
    raise CommandError(_INVALID_ID)


def _pack(milliseconds: int, sequence: int) -> bytes:
    return (milliseconds << 64 | sequence).to_bytes(ID_BYTES, "big")


def _parse_id(text: bytes, missing: int = 0) -> bytes:
    """An ID from `ms-sequence`, or from `ms` with the sequence number `missing`."""
    if len(text) > _ID_TEXT_BYTES_MAX:
        raise CommandError(_INVALID_ID)
    milliseconds, dash, sequence = text.partition(b"-")
    return _pack(_parse_uint64(milliseconds), _parse_uint64(sequence) if dash else missing)


def _limit_id(text: bytes, missing: int) -> bytes:
    """Like `_parse_id`, but `-` is the smallest ID and `+` the greatest."""
    if text == b"-":
        return ZERO_ID
    return _MAX_ID if text == b"+" else _parse_id(text, missing)


def _start(text: bytes) -> bytes:
    """The first ID of a range. A leading `(` excludes the ID itself."""
    if text[:1] != b"(" or len(text) == 1:
        return _limit_id(text, 0)
    id_ = _parse_id(text[1:])
    if id_ == _MAX_ID:
        raise CommandError("ERR invalid start ID for the interval")
    return _shift_id(id_, 1)


def _end(text: bytes) -> bytes:
    """The last ID of a range. A leading `(` excludes the ID itself."""
    if text[:1] != b"(" or len(text) == 1:
        return _limit_id(text, _UINT64_MAX)
    id_ = _parse_id(text[1:], _UINT64_MAX)
    if id_ == ZERO_ID:
        raise CommandError("ERR invalid end ID for the interval")
    return _shift_id(id_, -1)


def _shift_id(id_: bytes, steps: int) -> bytes:
    return (int.from_bytes(id_, "big") + steps).to_bytes(ID_BYTES, "big")


def _id_text(id_: bytes) -> bytes:
    number = int.from_bytes(id_, "big")
    return b"%d-%d" % (number >> 64, number & _UINT64_MAX)


# Replies


def _id_reply(id_: bytes) -> bytes:
    return resp.bulk(_id_text(id_))


def _entry(entry: tuple[bytes, list[bytes]]) -> bytes:
    return b"*2\r\n" + _id_reply(entry[0]) + resp.bulk_array(entry[1])


def _entries(entries: Iterable[tuple[bytes, list[bytes]]]) -> bytes:
    return resp.array([_entry(entry) for entry in entries])


def _count_reply(count: int, proto: int) -> bytes:
    return resp.null(proto) if count == UNKNOWN else resp.integer(count)


def _text(value: bytes) -> str:
    return value.decode("utf-8", "surrogateescape")


# Adding and removing entries


class _Trim(msgspec.Struct):
    """The trimming options of XADD and XTRIM."""

    length: int = UNKNOWN
    first: bytes = b""
    nearly: bool = False
    limit: int = 0
    """0 for no limit."""

    def apply(self, stream: Stream, most: int = INT64_MAX) -> int:
        """Remove entries from the start, but at most `most`, and return how many."""
        if self.length != UNKNOWN:
            count = max(len(stream) - self.length, 0)
        elif self.first:
            count = stream.count_below(self.first)
        else:
            return 0
        if self.nearly:
            count = min(count, self.limit or count)
            if count < len(stream):
                count -= count % _NODE_ENTRIES
        count = min(count, most)
        stream.trim(count)
        return count


def _parse_trimming(args: list[bytes], adding: bool) -> tuple[int, _Trim, bool]:
    """(position of XADD's ID in `args`, trimming options, whether NOMKSTREAM was given)."""
    trim = _Trim()
    chosen = limited = only_existing = False
    at = 2
    while at < len(args):
        option = args[at].upper()
        more = len(args) - 1 - at
        if adding and option == b"*":
            break
        if option in (b"MAXLEN", b"MINID") and more:
            if chosen:
                raise CommandError(_TWO_STRATEGIES)
            chosen = True
            trim.nearly = more >= 2 and args[at + 1] == b"~"
            at += 2 if more >= 2 and args[at + 1] in (b"~", b"=") else 1
            if option == b"MINID":
                trim.first = _parse_id(args[at])
            else:
                trim.length = integer(args[at])
                if trim.length < 0:
                    raise CommandError("ERR The MAXLEN argument must be >= 0.")
        elif option == b"LIMIT" and more:
            at += 1
            trim.limit = integer(args[at])
            if trim.limit < 0:
                raise CommandError("ERR The LIMIT argument must be >= 0.")
            limited = True
        elif adding and option == b"NOMKSTREAM":
            only_existing = True
        elif adding:
            break
        else:
            raise CommandError(SYNTAX)
        at += 1
    if adding and at < len(args):
        _new_id(args[at], ZERO_ID, 0)
    if trim.limit and not chosen:
        raise CommandError(
            "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy"
        )
    if not adding and not chosen:
        raise CommandError("ERR syntax error, XTRIM must be called with a trimming strategy")
    if limited and not trim.nearly:
        raise CommandError("ERR syntax error, LIMIT cannot be used without the special ~ option")
    if not limited:
        trim.limit = _TRIM_DEFAULT
    return at, trim, only_existing


def _new_id(text: bytes, last: bytes, now_ms: int) -> bytes:
    """The ID of a new entry from XADD's argument, which is `*`, `ms-*` or a complete ID. Returns `last` if
    that millisecond has no sequence numbers left."""
    if text == b"*":
        return max(_pack(now_ms, 0), _shift_id(last, 1))
    if not text.endswith(b"-*"):
        return _parse_id(text)
    milliseconds = _parse_uint64(text[:-2])
    if milliseconds != int.from_bytes(last[:8], "big"):
        return _pack(milliseconds, 0)
    return last if last.endswith(_MAX_ID[8:]) else _shift_id(last, 1)


@command(
    "XADD",
    -5,
    write=True,
    group="stream",
    since="5.0.0",
    flags=("denyoom", "fast"),
    complexity="O(log N) with N the number of entries, plus the number of trimmed entries",
    summary="Adds an entry to a stream.",
)
def xadd(view: View, args: list[bytes], context: Context) -> bytes:
    """XADD key [NOMKSTREAM] [MAXLEN | MINID [= | ~] threshold [LIMIT n]] * | id field value ..."""
    at, trim, only_existing = _parse_trimming(args, adding=True)
    fields = args[at + 1 :]
    if not fields or len(fields) % 2:
        raise wrong_arity("xadd")
    text = args[at]
    if text != b"*" and not text.endswith(b"-*") and _parse_id(text) == ZERO_ID:
        raise CommandError("ERR The ID specified in XADD must be greater than 0-0")
    stream = Stream(view, context.db, args[1])
    if only_existing and not stream.exists:
        return resp.null(context.proto)
    if stream.last == _MAX_ID:
        raise CommandError(
            "ERR The stream has exhausted the last possible ID, unable to add more items"
        )
    id_ = _new_id(text, stream.last, view.now_ms)
    if id_ <= stream.last:
        raise CommandError(_TOP_ITEM)
    stream.add(id_, fields)
    trim.apply(stream, _ADD_TRIMS_MAX)
    stream.save()
    return _id_reply(id_)


@command(
    "XTRIM",
    -4,
    write=True,
    group="stream",
    since="5.0.0",
    complexity="O(N) with N the number of removed entries",
    summary="Removes entries from the start of a stream.",
)
def xtrim(view: View, args: list[bytes], context: Context) -> bytes:
    """XTRIM key MAXLEN | MINID [= | ~] threshold [LIMIT n]: the number of entries removed."""
    _, trim, _ = _parse_trimming(args, adding=False)
    stream = Stream(view, context.db, args[1])
    count = trim.apply(stream)
    stream.save()
    return resp.integer(count)


@command(
    "XDEL",
    -3,
    write=True,
    group="stream",
    since="5.0.0",
    flags=("fast",),
    complexity="O(log N) for each ID, with N the number of entries",
    summary="Deletes entries of a stream and returns how many existed.",
)
def xdel(view: View, args: list[bytes], context: Context) -> bytes:
    """XDEL key id [id ...]."""
    stream = Stream(view, context.db, args[1])
    if not stream.exists:
        return resp.ZERO
    ids = [_parse_id(text) for text in args[2:]]
    count = sum(stream.remove(id_) for id_ in ids)
    stream.save()
    return resp.integer(count)


@command(
    "XSETID",
    -3,
    write=True,
    group="stream",
    since="5.0.0",
    flags=("denyoom", "fast"),
    summary="Sets the last ID of a stream, and its counters.",
)
def xsetid(view: View, args: list[bytes], context: Context) -> bytes:
    """XSETID key last-id [ENTRIESADDED n] [MAXDELETEDID id]."""
    last = _parse_id(args[2])
    added = UNKNOWN
    deleted = ZERO_ID
    at = 3
    while at < len(args):
        option = args[at].upper()
        if option == b"ENTRIESADDED" and at + 1 < len(args):
            added = integer(args[at + 1])
            if added < 0:
                raise CommandError("ERR entries_added must be positive")
        elif option == b"MAXDELETEDID" and at + 1 < len(args):
            deleted = _parse_id(args[at + 1])
            if last < deleted:
                raise CommandError(
                    "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id"
                )
        else:
            raise CommandError(SYNTAX)
        at += 2
    stream = Stream(view, context.db, args[1])
    if not stream.exists:
        raise CommandError(NO_SUCH_KEY)
    if last < stream.deleted:
        raise CommandError(
            "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id"
        )
    if len(stream):
        top, _ = next(stream.walk_back(_MAX_ID, ZERO_ID))
        if last < top:
            raise CommandError(
                "ERR The ID specified in XSETID is smaller than the target stream top item"
            )
        if added != UNKNOWN and added < len(stream):
            raise CommandError(
                "ERR The entries_added specified in XSETID is smaller than the target stream length"
            )
    stream.last = last
    if added != UNKNOWN:
        stream.added = added
    if deleted != ZERO_ID:
        stream.deleted = deleted
    stream.changed = True
    stream.save()
    return resp.OK


# Reading entries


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
        first = _start(args[3 if reverse else 2])
        last = _end(args[2 if reverse else 3])
        count: int | None = None
        options = args[4:]
        while options:
            if options[0].upper() != b"COUNT" or len(options) == 1:
                raise CommandError(SYNTAX)
            count = max(integer(options[1]), 0)
            options = options[2:]
        stream = Stream(view, context.db, args[1])
        if count == 0 and stream.exists:
            return resp.null_array(context.proto)
        found = stream.walk_back(last, first) if reverse else stream.walk(first, last)
        return _entries(islice(found, count))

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


def _stream_keys(args: list[bytes]) -> list[bytes]:
    """The keys of XREAD and XREADGROUP, which are the first half of the arguments after STREAMS."""
    skipped = {b"BLOCK": 2, b"COUNT": 2, b"GROUP": 3, b"NOACK": 1}
    at = 1
    while at < len(args) and args[at].upper() in skipped:
        at += skipped[args[at].upper()]
    rest = args[at + 1 :]
    if at >= len(args) or args[at].upper() != b"STREAMS" or len(rest) % 2:
        return []
    return rest[: len(rest) // 2]


class _Reading(msgspec.Struct):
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


def _waits(args: list[bytes]) -> float | None:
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


def _parse_reading(args: list[bytes], name: str) -> _Reading:
    found = _Reading()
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


def _by_key(found: list[tuple[bytes, bytes]], proto: int) -> bytes:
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
    find_keys=_stream_keys,
    group="stream",
    since="5.0.0",
    complexity="O(N) with N the number of entries in the reply",
    flags=("blocking",),
    waits=_waits,
    summary="Returns the entries after an ID from one or more streams, or waits for the first one.",
)
def xread(view: View, args: list[bytes], context: Context) -> bytes:
    """XREAD [COUNT n] [BLOCK ms] STREAMS key [key ...] id [id ...]. The ID `$` returns nothing, `+` the last
    entry."""
    reading = _parse_reading(args, "xread")
    streams: list[tuple[bytes, Stream, bytes]] = []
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
            newest = next(stream.walk_back(_MAX_ID, ZERO_ID), None)
            after = ZERO_ID if newest is None else _shift_id(newest[0], -1)
        else:
            after = _parse_id(text)
        streams.append((key, stream, after))
    found: list[tuple[bytes, bytes]] = []
    for key, stream, after in streams:
        if after < stream.last:
            entries = list(islice(stream.walk(_shift_id(after, 1), _MAX_ID), reading.count))
            if entries:
                found.append((key, _entries(entries)))
    if not found and reading.blocks:
        # Later, `$` would stand for another ID.
        ids = [_id_text(after) for _, _, after in streams]
        null = resp.null_array(context.proto)
        return context.nothing(view, reading.keys, null, [*args[: -len(ids)], *ids])
    return _by_key(found, context.proto)


# Consumer groups


def _no_group(args: list[bytes], where: str = "") -> CommandError:
    key, group = _text(args[0]), _text(args[1])
    return CommandError(f"NOGROUP No such key '{key}' or consumer group '{group}'{where}")


@command(
    "XREADGROUP",
    -7,
    write=True,
    last_key=-1,
    find_keys=_stream_keys,
    group="stream",
    since="5.0.0",
    complexity="O(N) with N the number of entries in the reply, or of pending entries if it reads those",
    flags=("blocking",),
    waits=_waits,
    summary="Delivers entries to a consumer of a group: new ones, or those that it has not acknowledged.",
)
def xreadgroup(view: View, args: list[bytes], context: Context) -> bytes:
    """XREADGROUP GROUP group consumer [COUNT n] [BLOCK ms] [NOACK] STREAMS key [key ...] id [id ...]. The ID
    `>` returns entries that the group has not received yet."""
    reading = _parse_reading(args, "xreadgroup")
    name = reading.group or b""
    opened: dict[bytes, tuple[Stream, Group]] = {}
    afters: list[bytes | None] = []
    for key, text in zip(reading.keys, reading.ids, strict=True):
        if key not in opened:
            stream = Stream(view, context.db, key)
            group = stream.group(name)
            if group is None:
                raise _no_group([key, name], " in XREADGROUP with GROUP option")
            opened[key] = stream, group
        if text in (b"$", b"+"):
            raise CommandError(_MEANINGLESS.format(text.decode()))
        afters.append(None if text == b">" else _parse_id(text))
    found: list[tuple[bytes, bytes]] = []
    is_known = all(group.consumer(reading.consumer) is not None for _, group in opened.values())
    for key, after in zip(reading.keys, afters, strict=True):
        stream, group = opened[key]
        group.join(reading.consumer)
        if after is None or after == _MAX_ID:
            entries = _deliver_new(stream, group, reading)
            if entries:
                found.append((key, _entries(entries)))
        else:
            found.append((key, _redeliver(stream, group, reading, after, context.proto)))
    waits = not found and reading.blocks
    if not (waits and context.may_wait and is_known):
        # Otherwise consumers that wait would wake one another by noting when they looked.
        for stream, group in opened.values():
            group.save()
            stream.save()
    if waits:
        return context.nothing(view, reading.keys, resp.null_array(context.proto))
    return _by_key(found, context.proto)


def _deliver_new(
    stream: Stream, group: Group, reading: _Reading
) -> list[tuple[bytes, list[bytes]]]:
    """Deliver entries to a consumer that the group has not received yet."""
    if group.last >= stream.last:
        return []
    entries = list(islice(stream.walk(_shift_id(group.last, 1), _MAX_ID), reading.count))
    ids = [id_ for id_, _ in entries]
    group.advance(ids)
    if ids and not reading.acknowledged:
        group.deliver(ids, reading.consumer)
        group.join(reading.consumer).active_ms = stream.view.now_ms
    return entries


def _redeliver(stream: Stream, group: Group, reading: _Reading, after: bytes, proto: int) -> bytes:
    """Deliver unacknowledged entries to their consumer again. Deleted entries have null instead of fields."""
    mine = group.walk_own(reading.consumer, _shift_id(after, 1))
    parts: list[bytes] = []
    for id_, pending in list(islice(mine, reading.count)):
        fields = stream.get(id_)
        if fields is None:
            parts.append(b"*2\r\n" + _id_reply(id_) + resp.null_array(proto))
        else:
            group.assign(id_, reading.consumer, stream.view.now_ms, pending.deliveries + 1)
            parts.append(_entry((id_, fields)))
    return resp.array(parts)


@command(
    "XACK",
    -4,
    write=True,
    group="stream",
    since="5.0.0",
    flags=("fast",),
    complexity="O(log N) for each ID, with N the number of pending entries",
    summary="Acknowledges entries for a group and returns how many were pending.",
)
def xack(view: View, args: list[bytes], context: Context) -> bytes:
    """XACK key group id [id ...]."""
    stream = Stream(view, context.db, args[1])
    group = stream.group(args[2])
    if group is None:
        return resp.ZERO
    ids = [_parse_id(text) for text in args[3:]]
    count = sum(group.acknowledge(id_) for id_ in ids)
    if count:
        group.save()
        stream.save()
    return resp.integer(count)


@command(
    "XPENDING",
    -3,
    group="stream",
    since="5.0.0",
    complexity="O(N) with N the number of examined pending entries",
    summary="Returns the entries that a group has received but not acknowledged.",
)
def xpending(view: View, args: list[bytes], context: Context) -> bytes:
    """XPENDING key group [[IDLE ms] start end count [consumer]]."""
    options = args[3:]
    if options and not 3 <= len(options) <= 6:
        raise CommandError(SYNTAX)
    idle_ms = 0
    first = last = ZERO_ID
    count = 0
    if options:
        if options[0].upper() == b"IDLE":
            idle_ms = integer(options[1])
            options = options[2:]
            if len(options) < 3:
                raise CommandError(SYNTAX)
        count = max(integer(options[2]), 0)
        first, last = _start(options[0]), _end(options[1])
    group = Stream(view, context.db, args[1]).group(args[2])
    if group is None:
        raise _no_group(args[1:])
    if not options:
        return _pending_summary(group, context.proto)
    consumer = options[3] if len(options) > 3 else None
    found: list[bytes] = []
    for id_, pending in group.walk(first) if consumer is None else group.walk_own(consumer, first):
        if id_ > last or len(found) == count:
            break
        passed_ms = view.now_ms - pending.delivered_ms
        if idle_ms and passed_ms < idle_ms:
            continue
        facts = [_id_reply(id_), resp.bulk(pending.consumer)]
        numbers = [resp.integer(max(passed_ms, 0)), resp.integer(pending.deliveries)]
        found.append(resp.array(facts + numbers))
    return resp.array(found)


def _pending_summary(group: Group, proto: int) -> bytes:
    """The number of pending entries, the first and last ID, and the number for each consumer."""
    entries = group.pending
    if not len(entries):
        return resp.array([resp.ZERO, resp.null(proto), resp.null(proto), resp.null_array(proto)])
    first, last = next(entries.walk()), next(entries.walk_back(len(entries) - 1))
    consumers = [
        resp.bulk_array([name, b"%d" % consumer.pending])
        for name, consumer in group.listed()
        if consumer.pending
    ]
    edges = [_id_reply(entry[:ID_BYTES]) for entry in (first, last)]
    return resp.array([resp.integer(len(entries)), *edges, resp.array(consumers)])


def _idle(text: bytes, name: str) -> int:
    value = integer_or_none(text)
    if value is None:
        raise CommandError(f"ERR Invalid min-idle-time argument for {name}")
    return max(value, 0)


class _Claim(msgspec.Struct):
    """The options of XCLAIM."""

    delivered_ms: int
    force: bool = False
    only_ids: bool = False
    deliveries: int = -1
    last: bytes = ZERO_ID


def _claim_options(options: list[bytes], now_ms: int) -> _Claim:
    claim = _Claim(now_ms)
    at = 0
    while at < len(options):
        option = options[at].upper()
        more = at + 1 < len(options)
        if option == b"FORCE":
            claim.force = True
        elif option == b"JUSTID":
            claim.only_ids = True
        elif option == b"LASTID" and more:
            at += 1
            claim.last = _parse_id(options[at])
        elif option in (b"IDLE", b"TIME", b"RETRYCOUNT") and more:
            at += 1
            value = integer_or_none(options[at])
            if value is None:
                raise CommandError(f"ERR Invalid {option.decode()} option argument for XCLAIM")
            if option == b"RETRYCOUNT":
                claim.deliveries = value
            else:
                claim.delivered_ms = now_ms - value if option == b"IDLE" else value
        else:
            raise CommandError(f"ERR Unrecognized XCLAIM option '{_text(options[at])}'")
        at += 1
    if not 0 <= claim.delivered_ms <= now_ms:
        claim.delivered_ms = now_ms
    return claim


@command(
    "XCLAIM",
    -6,
    write=True,
    group="stream",
    since="5.0.0",
    flags=("fast",),
    complexity="O(log N) for each ID, with N the number of pending entries",
    summary="Transfers pending entries to another consumer.",
)
def xclaim(view: View, args: list[bytes], context: Context) -> bytes:
    """XCLAIM key group consumer min-idle-ms id [id ...] [IDLE ms] [TIME unix-ms] [RETRYCOUNT n] [FORCE]
    [JUSTID] [LASTID id]."""
    stream = Stream(view, context.db, args[1])
    group = stream.group(args[2])
    if group is None:
        raise _no_group(args[1:])
    idle_ms = _idle(args[4], "XCLAIM")
    ids: list[bytes] = []
    for text in args[5:]:
        try:
            ids.append(_parse_id(text))
        except CommandError:
            # This is the first option.
            break
    claim = _claim_options(args[5 + len(ids) :], view.now_ms)
    group.last = max(group.last, claim.last)
    consumer = group.join(args[3])
    found: list[bytes] = []
    for id_ in ids:
        pending = group.get(id_)
        fields = stream.get(id_)
        if fields is None:
            group.acknowledge(id_)
            continue
        if pending is None:
            if not claim.force:
                continue
            pending = Pending(args[3], 0, 1)
        elif idle_ms and view.now_ms - pending.delivered_ms < idle_ms:
            continue
        deliveries = pending.deliveries + (not claim.only_ids)
        if claim.deliveries >= 0:
            deliveries = claim.deliveries
        group.assign(id_, args[3], claim.delivered_ms, deliveries)
        consumer.active_ms = view.now_ms
        found.append(_id_reply(id_) if claim.only_ids else _entry((id_, fields)))
    group.save()
    stream.save()
    return resp.array(found)


@command(
    "XAUTOCLAIM",
    -6,
    write=True,
    group="stream",
    since="6.2.0",
    flags=("fast",),
    complexity="O(log N) for each entry up to COUNT, with N the number of pending entries",
    summary="Transfers entries that have been pending for a long time to another consumer, a few per call.",
)
def xautoclaim(view: View, args: list[bytes], context: Context) -> bytes:
    """XAUTOCLAIM key group consumer min-idle-ms start [COUNT n] [JUSTID]: the ID at which the next
    call should start, the claimed entries, and the IDs of deleted ones."""
    idle_ms = _idle(args[4], "XAUTOCLAIM")
    first = _start(args[5])
    count = _AUTOCLAIM_DEFAULT
    only_ids = False
    at = 6
    while at < len(args):
        option = args[at].upper()
        if option == b"COUNT" and at + 1 < len(args):
            at += 1
            count = integer_or_none(args[at]) or 0
            if not 0 < count <= INT64_MAX // ID_BYTES:
                raise CommandError("ERR COUNT must be > 0")
        elif option == b"JUSTID":
            only_ids = True
        else:
            raise CommandError(SYNTAX)
        at += 1
    stream = Stream(view, context.db, args[1])
    group = stream.group(args[2])
    if group is None:
        raise _no_group(args[1:])
    consumer = group.join(args[3])
    found: list[bytes] = []
    deleted: list[bytes] = []
    following = ZERO_ID
    for number, (id_, pending) in enumerate(_claimable(group, first, count)):
        if number == count * _AUTOCLAIM_TRIES or len(found) + len(deleted) == count:
            following = id_
            break
        fields = stream.get(id_)
        if fields is None:
            group.acknowledge(id_)
            deleted.append(_id_reply(id_))
        elif not idle_ms or view.now_ms - pending.delivered_ms >= idle_ms:
            group.assign(id_, args[3], view.now_ms, pending.deliveries + (not only_ids))
            consumer.active_ms = view.now_ms
            found.append(_id_reply(id_) if only_ids else _entry((id_, fields)))
    group.save()
    stream.save()
    return resp.array([_id_reply(following), resp.array(found), resp.array(deleted)])


def _claimable(group: Group, first: bytes, count: int) -> list[tuple[bytes, Pending]]:
    """The pending entries that XAUTOCLAIM may examine, and the next one."""
    return list(islice(group.walk(first), min(count, len(group.pending)) * _AUTOCLAIM_TRIES + 1))


def _subcommand(args: list[bytes]) -> bytes:
    """The subcommand in upper case. Raises CommandError if it is unknown or has a wrong arity."""
    problem = subcommand_error(COMMANDS[args[0].upper()], args)
    if problem:
        raise CommandError(problem)
    return args[1].upper()


def _wrong_options(args: list[bytes]) -> CommandError:
    return CommandError(
        f"ERR unknown subcommand or wrong number of arguments for '{_text(args[1][:128])}'. "
        f"Try {_text(args[0].upper())} HELP."
    )


@command(
    "XGROUP",
    -2,
    write=True,
    first_key=2,
    last_key=2,
    group="stream",
    since="5.0.0",
    subcommands={
        "CREATE": -5,
        "CREATECONSUMER": 5,
        "DELCONSUMER": 5,
        "DESTROY": 4,
        "HELP": 2,
        "SETID": -5,
    },
    summary="Creates, changes and deletes the consumer groups of a stream.",
)
def xgroup(view: View, args: list[bytes], context: Context) -> bytes:
    """XGROUP CREATE | SETID key group id | $ [MKSTREAM] [ENTRIESREAD n], XGROUP DESTROY key group,
    XGROUP CREATECONSUMER | DELCONSUMER key group consumer, XGROUP HELP."""
    name = _subcommand(args)
    if name == b"HELP":
        return resp.simple_array(_XGROUP_HELP)
    make = False
    read = UNKNOWN
    at = 5
    while at < len(args):
        option = args[at].upper()
        if option == b"MKSTREAM" and name == b"CREATE":
            make = True
        elif option == b"ENTRIESREAD" and at + 1 < len(args):
            at += 1
            read = integer(args[at])
            if read < 0 and read != UNKNOWN:
                raise CommandError("ERR value for ENTRIESREAD must be positive or -1")
        else:
            raise _wrong_options(args)
        at += 1
    stream = Stream(view, context.db, args[2])
    if not stream.exists and FEED_NAME.fullmatch(args[2]):
        raise CommandError(
            _FEED_GROUP
        )  # A key with this name would hide the changes from everybody.
    if not stream.exists and not make:
        raise CommandError(_NO_STREAM)
    group = stream.group(args[3])
    if name == b"CREATE":
        last = stream.last if args[4] == b"$" else _parse_id(args[4])
        if group is not None:
            raise CommandError("BUSYGROUP Consumer Group name already exists")
        group = stream.create_group(args[3], last, read)
        reply = resp.OK
    elif name == b"DESTROY":
        if group is None:
            return resp.ZERO
        stream.destroy_group(group)
        stream.save()
        return resp.ONE
    elif group is None:
        shown = _text(args[3])
        raise CommandError(
            f"NOGROUP No such consumer group '{shown}' for key name '{_text(args[2])}'"
        )
    elif name == b"SETID":
        group.last = stream.last if args[4] == b"$" else _limit_id(args[4], 0)
        group.read = read
        reply = resp.OK
    elif name == b"CREATECONSUMER":
        if group.consumer(args[4]) is not None:
            return resp.ZERO
        group.join(args[4])
        reply = resp.ONE
    else:
        reply = resp.integer(group.remove_consumer(args[4]))
    group.save()
    stream.save()
    return reply


# XINFO

Facts = list[tuple[str, bytes]]


def _facts(facts: Facts, proto: int) -> bytes:
    return resp.mapping([(resp.bulk(name.encode()), value) for name, value in facts], proto)


@command(
    "XINFO",
    -2,
    first_key=2,
    last_key=2,
    fanout="any",
    group="stream",
    since="5.0.0",
    subcommands={"CONSUMERS": 4, "GROUPS": 3, "HELP": 2, "STREAM": -3},
    summary="Returns information about a stream, its groups and their consumers.",
)
def xinfo(view: View, args: list[bytes], context: Context) -> bytes:
    """XINFO STREAM key [FULL [COUNT n]], XINFO GROUPS key, XINFO CONSUMERS key group, XINFO HELP."""
    name = _subcommand(args)
    if name == b"HELP":
        return resp.simple_array(_XINFO_HELP)
    stream = Stream(view, context.db, args[2])
    if not stream.exists:
        raise CommandError(NO_SUCH_KEY)
    proto = context.proto
    if name == b"GROUPS":
        return resp.array([_facts(_group_facts(group, proto), proto) for group in stream.groups()])
    if name == b"CONSUMERS":
        group = stream.group(args[3])
        if group is None:
            shown = _text(args[3])
            raise CommandError(
                f"NOGROUP No such consumer group '{shown}' for key name '{_text(args[2])}'"
            )
        return _consumers(group, view.now_ms, proto)
    options = args[3:]
    if not options:
        return _facts(_stream_facts(stream) + _edges(stream, proto), proto)
    if options[0].upper() != b"FULL" or len(options) not in (1, 3):
        raise _wrong_options(args)
    count = _FULL_DEFAULT
    if len(options) == 3:
        if options[1].upper() != b"COUNT":
            raise _wrong_options(args)
        count = integer(options[2])
        if count < 0:
            count = _FULL_DEFAULT
    entries = _entries(islice(stream.walk(ZERO_ID, _MAX_ID), count or None))
    groups = [_facts(_full_group(group, count or None, proto), proto) for group in stream.groups()]
    return _facts(
        [*_stream_facts(stream), ("entries", entries), ("groups", resp.array(groups))], proto
    )


def _stream_facts(stream: Stream) -> Facts:
    # We have no radix tree. These are the numbers that Redis would return for a stream of small entries.
    nodes = -(-len(stream) // _NODE_ENTRIES)
    return [
        ("length", resp.integer(len(stream))),
        ("radix-tree-keys", resp.integer(nodes)),
        ("radix-tree-nodes", resp.integer(nodes + 1)),
        ("last-generated-id", _id_reply(stream.last)),
        ("max-deleted-entry-id", _id_reply(stream.deleted)),
        ("entries-added", resp.integer(stream.added)),
        ("recorded-first-entry-id", _id_reply(stream.first)),
    ]


def _edges(stream: Stream, proto: int) -> Facts:
    null = resp.null(proto)
    first = [_entry(entry) for entry in islice(stream.walk(ZERO_ID, _MAX_ID), 1)]
    last = [_entry(entry) for entry in islice(stream.walk_back(_MAX_ID, ZERO_ID), 1)]
    return [
        ("groups", resp.integer(len(stream.groups()))),
        ("first-entry", first[0] if first else null),
        ("last-entry", last[0] if last else null),
    ]


def _group_facts(group: Group, proto: int) -> Facts:
    return [
        ("name", resp.bulk(group.name)),
        ("consumers", resp.integer(group.consumers)),
        ("pending", resp.integer(len(group.pending))),
        ("last-delivered-id", _id_reply(group.last)),
        ("entries-read", _count_reply(group.read, proto)),
        ("lag", resp.integer(group.lag())),
    ]


def _consumers(group: Group, now_ms: int, proto: int) -> bytes:
    replies: list[bytes] = []
    for name, consumer in group.listed():
        inactive = now_ms - consumer.active_ms if consumer.active_ms >= 0 else -1
        facts = [
            ("name", resp.bulk(name)),
            ("pending", resp.integer(consumer.pending)),
            ("idle", resp.integer(max(now_ms - consumer.seen_ms, 0))),
            ("inactive", resp.integer(inactive)),
        ]
        replies.append(_facts(facts, proto))
    return resp.array(replies)


def _full_group(group: Group, count: int | None, proto: int) -> Facts:
    """A group with up to `count` of its pending entries, and as many of each of its consumers."""
    consumers: list[bytes] = []
    own = group.first_of_each(count)
    for name, consumer in group.listed():
        facts = [
            ("name", resp.bulk(name)),
            ("seen-time", resp.integer(consumer.seen_ms)),
            ("active-time", resp.integer(consumer.active_ms)),
            ("pel-count", resp.integer(consumer.pending)),
            ("pending", resp.array([_delivery(pair) for pair in own[name]])),
        ]
        consumers.append(_facts(facts, proto))
    pending = [
        _delivery(pair, resp.bulk(pair[1].consumer)) for pair in islice(group.walk(ZERO_ID), count)
    ]
    return [
        ("name", resp.bulk(group.name)),
        ("last-delivered-id", _id_reply(group.last)),
        ("entries-read", _count_reply(group.read, proto)),
        ("lag", resp.integer(group.lag())),
        ("pel-count", resp.integer(len(group.pending))),
        ("pending", resp.array(pending)),
        ("consumers", resp.array(consumers)),
    ]


def _delivery(pair: tuple[bytes, Pending], *owner: bytes) -> bytes:
    id_, pending = pair
    numbers = (resp.integer(pending.delivered_ms), resp.integer(pending.deliveries))
    return resp.array([_id_reply(id_), *owner, *numbers])
