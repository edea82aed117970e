"""Commands on consumer groups, which deliver each entry to one consumer until that acknowledges it."""

from itertools import islice

import msgspec

from quoit.data.collections.consumers import Pending
from quoit.data.collections.stream import ID_BYTES, UNKNOWN, ZERO_ID, Group, Stream
from quoit.data.commands.parse import INT64_MAX, integer, integer_or_none
from quoit.data.commands.streams.ids import (
    MAX_ID,
    entry_reply,
    id_reply,
    limit_id,
    parse_id,
    range_end,
    range_start,
    shift_id,
)
from quoit.data.commands.streams.reading import (
    FEED_NAME,
    Reading,
    block_seconds,
    by_key,
    entries_after,
    parse_reading,
    stream_keys,
)
from quoit.data.commands.values import Room
from quoit.data.errors import SYNTAX, CommandError
from quoit.data.table import COMMANDS, Context, command, subcommand_error
from quoit.data.view import View
from quoit.wire import resp

__all__ = ["subcommand", "unknown_group", "wrong_options"]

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
_AUTOCLAIM_DEFAULT = 100
_AUTOCLAIM_TRIES = 10
"""XAUTOCLAIM examines up to this many times COUNT pending entries."""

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


def _text(value: bytes) -> str:
    return value.decode("utf-8", "surrogateescape")


def _no_group(args: list[bytes], where: str = "") -> CommandError:
    key, group = _text(args[0]), _text(args[1])
    return CommandError(f"NOGROUP No such key '{key}' or consumer group '{group}'{where}")


@command(
    "XREADGROUP",
    -7,
    write=True,
    last_key=-1,
    find_keys=stream_keys,
    group="stream",
    since="5.0.0",
    complexity="O(N) with N the number of entries in the reply, or of pending entries if it reads those",
    flags=("blocking",),
    waits=block_seconds,
    summary="Delivers entries to a consumer of a group: new ones, or those that it has not acknowledged.",
)
def xreadgroup(view: View, args: list[bytes], context: Context) -> bytes:
    """XREADGROUP GROUP group consumer [COUNT n] [BLOCK ms] [NOACK] STREAMS key [key ...] id [id ...]. The ID
    `>` returns entries that the group has not received yet."""
    reading = parse_reading(args, "xreadgroup")
    name = reading.group or b""
    opened: dict[bytes, tuple[Stream, Group]] = {}
    afters: list[bytes | None] = []
    # A record may contain a long entry. No batch could write as many as this allows.
    records = Room()
    for key, text in zip(reading.keys, reading.ids, strict=True):
        if key not in opened:
            stream = Stream(view, context.db, key)
            records.take(stream.payload)
            group = stream.group(name)
            if group is None:
                raise _no_group([key, name], " in XREADGROUP with GROUP option")
            opened[key] = stream, group
        if text in (b"$", b"+"):
            raise CommandError(_MEANINGLESS.format(text.decode()))
        afters.append(None if text == b">" else parse_id(text))
    found: list[tuple[bytes, bytes]] = []
    known = {key for key, (_, one) in opened.items() if one.consumer(reading.consumer) is not None}
    delivered: set[bytes] = set()
    room = Room()
    for key, after in zip(reading.keys, afters, strict=True):
        view.spend(1)
        stream, group = opened[key]
        group.join(reading.consumer)
        if after is None or after == MAX_ID:
            entries = _deliver_new(stream, group, reading, room)
            if entries:
                delivered.add(key)
                found.append((key, resp.array(entries)))
        else:
            again, has_delivered = _redeliver(stream, group, reading, after, context.proto, room)
            if has_delivered:
                delivered.add(key)
            found.append((key, again))
    context.only_looked = known - delivered
    waits = not found and reading.blocks
    if not (waits and context.may_wait and len(known) == len(opened)):
        # Otherwise consumers that wait would wake one another by noting when they looked.
        for stream, group in opened.values():
            group.save()
            stream.save()
    if waits:
        return context.nothing(view, reading.keys, resp.null_array(context.proto))
    return by_key(found, context.proto)


def _deliver_new(stream: Stream, group: Group, reading: Reading, room: Room) -> list[bytes]:
    """Deliver entries to a consumer that the group has not received yet. Returns the reply for each."""
    if group.last >= stream.last:
        return []
    entries = entries_after(stream, group.last, reading.count, room)
    ids = list(entries)
    group.advance(ids)
    if ids and not reading.acknowledged:
        group.deliver(ids, reading.consumer)
        group.join(reading.consumer).active_ms = stream.view.now_ms
    return list(entries.values())


def _redeliver(
    stream: Stream, group: Group, reading: Reading, after: bytes, proto: int, room: Room
) -> tuple[bytes, bool]:
    """Deliver unacknowledged entries to their consumer again. Returns the reply, in which deleted entries
    have null instead of fields, and whether it has any others."""
    mine = group.walk_own(reading.consumer, shift_id(after, 1))
    parts: list[bytes] = []
    has_delivered = False
    for id_, pending in list(islice(mine, reading.count)):
        fields = stream.get(id_)
        if fields is None:
            parts.append(room.take(b"*2\r\n" + id_reply(id_) + resp.null_array(proto)))
        else:
            group.assign(id_, reading.consumer, stream.view.now_ms, pending.deliveries + 1)
            parts.append(room.take(entry_reply((id_, fields))))
            has_delivered = True
    return resp.array(parts), has_delivered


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
    ids = [parse_id(text) for text in args[3:]]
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
        first, last = range_start(options[0]), range_end(options[1])
    group = Stream(view, context.db, args[1]).group(args[2])
    if group is None:
        raise _no_group(args[1:])
    if not options:
        return _pending_summary(group, context.proto)
    consumer = options[3] if len(options) > 3 else None
    pairs = group.walk(first, last) if consumer is None else group.walk_own(consumer, first, last)
    if idle_ms:
        pairs = (pair for pair in pairs if view.now_ms - pair[1].delivered_ms >= idle_ms)
    found: list[bytes] = []
    # Take no entry beyond the count, because the consumer's next one may come after all those of the others.
    for id_, pending in islice(pairs, count):
        passed_ms = view.now_ms - pending.delivered_ms
        facts = [id_reply(id_), resp.bulk(pending.consumer)]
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
    edges = [id_reply(entry[:ID_BYTES]) for entry in (first, last)]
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
            claim.last = parse_id(options[at])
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
            ids.append(parse_id(text))
        except CommandError:
            # This is the first option.
            break
    claim = _claim_options(args[5 + len(ids) :], view.now_ms)
    has_changed = claim.last > group.last or group.consumer(args[3]) is None
    group.last = max(group.last, claim.last)
    consumer = group.join(args[3])
    found: list[bytes] = []
    room = Room()
    for id_ in ids:
        pending = group.get(id_)
        fields = stream.get(id_)
        if fields is None:
            has_changed |= group.acknowledge(id_)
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
        found.append(id_reply(id_) if claim.only_ids else room.take(entry_reply((id_, fields))))
    group.save()
    stream.save()
    context.only_looked = () if found or has_changed else (args[1],)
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
    first = range_start(args[5])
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
    is_known = group.consumer(args[3]) is not None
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
            deleted.append(id_reply(id_))
        elif not idle_ms or view.now_ms - pending.delivered_ms >= idle_ms:
            group.assign(id_, args[3], view.now_ms, pending.deliveries + (not only_ids))
            consumer.active_ms = view.now_ms
            found.append(id_reply(id_) if only_ids else entry_reply((id_, fields)))
    group.save()
    stream.save()
    context.only_looked = (args[1],) if is_known and not (found or deleted) else ()
    return resp.array([id_reply(following), resp.array(found), resp.array(deleted)])


def _claimable(group: Group, first: bytes, count: int) -> list[tuple[bytes, Pending]]:
    """The pending entries that XAUTOCLAIM may examine, and the next one."""
    return list(islice(group.walk(first), min(count, len(group.pending)) * _AUTOCLAIM_TRIES + 1))


def subcommand(args: list[bytes]) -> bytes:
    """The subcommand in upper case. Raises CommandError if it is unknown or has a wrong arity."""
    problem = subcommand_error(COMMANDS[args[0].upper()], args)
    if problem:
        raise CommandError(problem)
    return args[1].upper()


def unknown_group(args: list[bytes]) -> CommandError:
    """The error of XGROUP and XINFO for a group that does not exist."""
    key, group = _text(args[2]), _text(args[3])
    return CommandError(f"NOGROUP No such consumer group '{group}' for key name '{key}'")


def wrong_options(args: list[bytes]) -> CommandError:
    """The error of XGROUP and XINFO for options that the subcommand does not have."""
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
    complexity="O(1), or O(N) for DELCONSUMER and DESTROY with N the number of pending entries",
    summary="Creates, changes and deletes the consumer groups of a stream.",
)
def xgroup(view: View, args: list[bytes], context: Context) -> bytes:
    """XGROUP CREATE | SETID key group id | $ [MKSTREAM] [ENTRIESREAD n], XGROUP DESTROY key group,
    XGROUP CREATECONSUMER | DELCONSUMER key group consumer, XGROUP HELP."""
    name = subcommand(args)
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
            raise wrong_options(args)
        at += 1
    stream = Stream(view, context.db, args[2])
    if not stream.exists and FEED_NAME.fullmatch(args[2]):
        # A key with this name would hide the changes from everybody.
        raise CommandError(_FEED_GROUP)
    if not stream.exists and not make:
        raise CommandError(_NO_STREAM)
    group = stream.group(args[3])
    if name == b"CREATE":
        last = stream.last if args[4] == b"$" else parse_id(args[4])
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
        raise unknown_group(args)
    elif name == b"SETID":
        group.last = stream.last if args[4] == b"$" else limit_id(args[4], 0)
        group.read = read
        reply = resp.OK
    elif name == b"CREATECONSUMER":
        if group.consumer(args[4]) is not None:
            return resp.ZERO
        group.join(args[4])
        reply = resp.ONE
    elif group.consumer(args[4]) is None:
        return resp.ZERO
    else:
        reply = resp.integer(group.remove_consumer(args[4]))
    group.save()
    stream.save()
    return reply
