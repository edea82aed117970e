"""Commands that add and remove the entries of a stream."""

from itertools import islice

import msgspec

from quoit.data.collections.stream import UNKNOWN, ZERO_ID, Stream
from quoit.data.commands.parse import INT64_MAX, integer
from quoit.data.commands.streams.ids import MAX_ID, id_reply, new_id, parse_id
from quoit.data.errors import NO_SUCH_KEY, SYNTAX, CommandError, wrong_arity
from quoit.data.table import Context, command
from quoit.data.view import View
from quoit.wire import resp

__all__ = ["NODE_ENTRIES"]

_TOP_ITEM = "ERR The ID specified in XADD is equal or smaller than the target stream top item"
_TWO_STRATEGIES = "ERR syntax error, MAXLEN and MINID options at the same time are not compatible"
NODE_ENTRIES = 100
_NODE_BYTES = 4096
"""Redis stores at most this many entries and bytes in a node, and with `~` it removes only whole nodes. We
round in a similar way, so that streams get about the same lengths."""
_ENTRY_HEAD_BYTES, _STRING_HEAD_BYTES = 8, 2
"""What an entry and each of its names and values take in such a node, besides their own bytes."""
_TRIM_DEFAULT = 100 * NODE_ENTRIES
"""The most entries that a command with `~` and without LIMIT removes."""
_ADD_TRIMS_MAX = 500_000
"""XADD removes at most this many entries, and the next XADD goes on. If an old stream with millions of large
entries gets its first limit, their deletions would not fit into a batch, and nobody could add to it."""


class _Trim(msgspec.Struct):
    """The trimming options of XADD and XTRIM."""

    length: int = UNKNOWN
    first: bytes = b""
    nearly: bool = False
    limit: int = 0
    """0 for no limit."""

    def apply(self, stream: Stream, most: int = INT64_MAX, added: list[bytes] | None = None) -> int:
        """Remove entries from the start, but at most `most`, and return how many. `added` are the fields and
        values of the entry that XADD has just added."""
        if self.length != UNKNOWN:
            count = max(len(stream) - self.length, 0)
        elif self.first:
            count = stream.count_below(self.first)
        else:
            return 0
        if self.nearly:
            is_limited = 0 < self.limit < count
            count = self.limit if is_limited else count
            if 0 < count < len(stream):
                # Spare most XADDs the old pages: wait if so few entries like the new one fill no node. They
                # usually share their names. But at LIMIT, too low a guess of their size would wait for ever.
                strings = added and (added if is_limited else added[1::2])
                if strings and count < min(NODE_ENTRIES, _NODE_BYTES // _entry_bytes(strings)):
                    return 0
                count -= count % _first_node_entries(stream)
        count = min(count, most)
        stream.trim(count)
        return count


def _entry_bytes(strings: list[bytes]) -> int:
    """About what an entry with these names and values takes in a node of Redis."""
    return _ENTRY_HEAD_BYTES + _STRING_HEAD_BYTES * len(strings) + sum(map(len, strings))


def _first_node_entries(stream: Stream) -> int:
    """How many of the oldest entries fit into a node of Redis, but at least one. An entry stores no names if
    it has those of the node's first one, but it begins a new node unless there is room for them."""
    count = size = 0
    shared: list[bytes] = []
    for _, fields in islice(stream.walk(ZERO_ID, MAX_ID), NODE_ENTRIES):
        if count and size + sum(map(len, fields)) >= _NODE_BYTES:
            break
        names = fields[::2]
        size += _entry_bytes(fields[1::2] if names == shared else fields)
        shared = shared or names
        count += 1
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
                trim.first = parse_id(args[at])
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
        new_id(args[at], ZERO_ID, 0)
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
    if text != b"*" and not text.endswith(b"-*") and parse_id(text) == ZERO_ID:
        raise CommandError("ERR The ID specified in XADD must be greater than 0-0")
    stream = Stream(view, context.db, args[1])
    if only_existing and not stream.exists:
        return resp.null(context.proto)
    if stream.last == MAX_ID:
        raise CommandError(
            "ERR The stream has exhausted the last possible ID, unable to add more items"
        )
    id_ = new_id(text, stream.last, view.now_ms)
    if id_ <= stream.last:
        raise CommandError(_TOP_ITEM)
    stream.add(id_, fields)
    trim.apply(stream, _ADD_TRIMS_MAX, fields)
    stream.save()
    return id_reply(id_)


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
    ids = [parse_id(text) for text in args[2:]]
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
    last = parse_id(args[2])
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
            deleted = parse_id(args[at + 1])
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
        top, _ = next(stream.walk_back(MAX_ID, ZERO_ID))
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
