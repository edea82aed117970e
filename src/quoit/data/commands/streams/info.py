"""XINFO, which describes a stream, its groups and their consumers."""

from itertools import islice

from quoit.data.collections.consumers import Consumer, Pending
from quoit.data.collections.stream import UNKNOWN, ZERO_ID, Group, Stream
from quoit.data.commands.parse import integer
from quoit.data.commands.streams.entries import NODE_ENTRIES
from quoit.data.commands.streams.groups import subcommand, unknown_group, wrong_options
from quoit.data.commands.streams.ids import MAX_ID, entries_reply, entry_reply, id_reply
from quoit.data.deadline import counted
from quoit.data.errors import NO_SUCH_KEY, CommandError
from quoit.data.table import Context, command
from quoit.data.view import View
from quoit.wire import resp

__all__: list[str] = []

_FULL_DEFAULT = 10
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


def _count_reply(count: int, proto: int) -> bytes:
    return resp.null(proto) if count == UNKNOWN else resp.integer(count)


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
    complexity="O(N) with N the number of groups and consumers, and with FULL of entries",
    subcommands={"CONSUMERS": 4, "GROUPS": 3, "HELP": 2, "STREAM": -3},
    summary="Returns information about a stream, its groups and their consumers.",
)
def xinfo(view: View, args: list[bytes], context: Context) -> bytes:
    """XINFO STREAM key [FULL [COUNT n]], XINFO GROUPS key, XINFO CONSUMERS key group, XINFO HELP."""
    name = subcommand(args)
    if name == b"HELP":
        return resp.simple_array(_XINFO_HELP)
    stream = Stream(view, context.db, args[2])
    if not stream.exists:
        raise CommandError(NO_SUCH_KEY)
    proto = context.proto
    if name == b"GROUPS":
        each = counted(stream.groups(), view.spend)
        return resp.array([_facts(_group_facts(group, proto), proto) for group in each])
    if name == b"CONSUMERS":
        group = stream.group(args[3])
        if group is None:
            raise unknown_group(args)
        return _consumers(group, view.now_ms, proto)
    options = args[3:]
    if not options:
        return _facts(_stream_facts(stream) + _edges(stream, proto), proto)
    if options[0].upper() != b"FULL" or len(options) not in (1, 3):
        raise wrong_options(args)
    count = _FULL_DEFAULT
    if len(options) == 3:
        if options[1].upper() != b"COUNT":
            raise wrong_options(args)
        count = integer(options[2])
        if count < 0:
            count = _FULL_DEFAULT
    entries = entries_reply(islice(stream.walk(ZERO_ID, MAX_ID), count or None))
    groups = [
        _facts(_full_group(group, listed, count or None, proto), proto)
        for group, listed in counted(stream.groups_with_consumers(), view.spend)
    ]
    return _facts(
        [*_stream_facts(stream), ("entries", entries), ("groups", resp.array(groups))], proto
    )


def _stream_facts(stream: Stream) -> Facts:
    # We have no radix tree. These are the numbers that Redis would return for a stream of small entries.
    nodes = -(-len(stream) // NODE_ENTRIES)
    return [
        ("length", resp.integer(len(stream))),
        ("radix-tree-keys", resp.integer(nodes)),
        ("radix-tree-nodes", resp.integer(nodes + 1)),
        ("last-generated-id", id_reply(stream.last)),
        ("max-deleted-entry-id", id_reply(stream.deleted)),
        ("entries-added", resp.integer(stream.added)),
        ("recorded-first-entry-id", id_reply(stream.first)),
    ]


def _edges(stream: Stream, proto: int) -> Facts:
    null = resp.null(proto)
    first = [entry_reply(entry) for entry in islice(stream.walk(ZERO_ID, MAX_ID), 1)]
    last = [entry_reply(entry) for entry in islice(stream.walk_back(MAX_ID, ZERO_ID), 1)]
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
        ("last-delivered-id", id_reply(group.last)),
        ("entries-read", _count_reply(group.read, proto)),
        ("lag", resp.integer(group.lag())),
    ]


def _consumers(group: Group, now_ms: int, proto: int) -> bytes:
    replies: list[bytes] = []
    for name, consumer in counted(group.listed(), group.stream.view.spend):
        inactive = max(now_ms - consumer.active_ms, 0) if consumer.active_ms >= 0 else -1
        facts = [
            ("name", resp.bulk(name)),
            ("pending", resp.integer(consumer.pending)),
            ("idle", resp.integer(max(now_ms - consumer.seen_ms, 0))),
            ("inactive", resp.integer(inactive)),
        ]
        replies.append(_facts(facts, proto))
    return resp.array(replies)


def _full_group(
    group: Group, listed: list[tuple[bytes, Consumer]], count: int | None, proto: int
) -> Facts:
    """A group with up to `count` of its pending entries, and as many of each of its consumers."""
    consumers: list[bytes] = []
    spend = group.stream.view.spend
    own = group.first_of_each(listed, count)
    for name, consumer in counted(listed, spend):
        facts = [
            ("name", resp.bulk(name)),
            ("seen-time", resp.integer(consumer.seen_ms)),
            ("active-time", resp.integer(consumer.active_ms)),
            ("pel-count", resp.integer(consumer.pending)),
            ("pending", resp.array([_delivery(pair) for pair in counted(own[name], spend)])),
        ]
        consumers.append(_facts(facts, proto))
    pending = [
        _delivery(pair, resp.bulk(pair[1].consumer)) for pair in islice(group.walk(ZERO_ID), count)
    ]
    return [
        ("name", resp.bulk(group.name)),
        ("last-delivered-id", id_reply(group.last)),
        ("entries-read", _count_reply(group.read, proto)),
        ("lag", resp.integer(group.lag())),
        ("pel-count", resp.integer(len(group.pending))),
        ("pending", resp.array(pending)),
        ("consumers", resp.array(consumers)),
    ]


def _delivery(pair: tuple[bytes, Pending], *owner: bytes) -> bytes:
    id_, pending = pair
    numbers = (resp.integer(pending.delivered_ms), resp.integer(pending.deliveries))
    return resp.array([id_reply(id_), *owner, *numbers])
