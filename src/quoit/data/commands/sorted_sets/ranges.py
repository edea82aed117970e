"""Commands on ranges of a sorted set, and those that pop members from its ends.

Every range of scores or members is first converted to a range of ranks (see `Ranks`). All commands that
read, count, store or remove ranges share this.
"""

from collections.abc import Callable
from itertools import islice

from quoit.base import limits
from quoit.data.collections import SortedSet
from quoit.data.collections.sorted_set import after_score, pack_score
from quoit.data.commands.parse import at_least, double_or_none, integer, pop_arguments, span
from quoit.data.commands.sorted_sets.scored import (
    GROUP,
    TO_MEMBER,
    Scored,
    members_reply,
    scored_array,
    scored_pair,
    store,
)
from quoit.data.deadline import counted
from quoit.data.effects import HEAD_BYTES_MAX
from quoit.data.errors import SYNTAX, BatchFull, CommandError, Unfinished
from quoit.data.table import Context, Handler, command, numbered_keys
from quoit.data.view import View
from quoit.wire import resp

__all__ = ["pop_first_set", "ranks_allow_parts", "take_members"]

_RANGE = "O(log N + M) with N the number of members and M the number in the range"
Ranks = Callable[[SortedSet], tuple[int, int]]
"""Returns (first rank, last rank + 1) of a range in a sorted set."""


def _by_rank(first: bytes, last: bytes, reverse: bool = False) -> Ranks:
    """A range of ranks. Both ends are included, and negative ones count from the end. With `reverse`, the
    member with the highest score has rank 0."""
    low, high = integer(first), integer(last)

    def ranks(members: SortedSet) -> tuple[int, int]:
        length = len(members)
        begin, end = span(low, high, length)
        return (length - end, length - begin) if reverse else (begin, end)

    return ranks


def _by_score(low: bytes, high: bytes) -> Ranks:
    """A range of scores. Both ends are included unless they begin with `(`."""
    first, end = _score_cut(low, low[:1] == b"("), _score_cut(high, high[:1] != b"(")
    return lambda members: (members.count_below(first), members.count_below(end))


def _score_cut(bound: bytes, above: bool) -> bytes:
    """The smallest possible entry with this score, or with a higher score if `above`."""
    text = bound.removeprefix(b"(")
    score = double_or_none(text.lstrip()) if text else 0.0
    if score is None:
        raise CommandError("ERR min or max is not a float")
    return after_score(score) if above else pack_score(score)


def _by_member(low: bytes, high: bytes) -> Ranks:
    """A range of members. An end begins with `[` if it is included and with `(` if not; `-` and `+` mean no
    limit. All members should have the same score. If not, those above the lowest score come after every
    name, so they match only if the range ends with `+`."""
    first, end = _member_cut(low, b"("), _member_cut(high, b"[")

    def ranks(members: SortedSet) -> tuple[int, int]:
        score = b"".join([pack_score(score) for _, score in islice(members.walk(), 1)])
        length = len(members)
        return (
            length if first is None else members.count_below(score + first),
            length if end is None else members.count_below(score + end),
        )

    return ranks


def _member_cut(bound: bytes, above: bytes) -> bytes | None:
    """The smallest member that is not below a bound, or None if all are below. The bound itself counts as
    below if it begins with the character `above`."""
    if bound == b"-":
        return b""
    if bound == b"+":
        return None
    if bound[:1] not in (b"(", b"["):
        raise CommandError("ERR min or max not valid string range item")
    return bound[1:] + b"\0" if bound[:1] == above else bound[1:]


def _read_range(
    view: View,
    args: list[bytes],
    context: Context,
    *,
    kind: bytes = b"",
    reverse: bool | None = None,
    storing: bool = False,
) -> tuple[list[Scored], bool]:
    """(members, whether WITHSCORES was given) for the arguments `key first last [option ...]`.

    kind     BYSCORE, BYLEX or BYRANK if the command's name implies it
    reverse  the order if the command's name implies it
    storing  whether this is ZRANGESTORE, which does not accept WITHSCORES
    """
    with_scores = False
    backwards = bool(reverse)
    offset, count = 0, -1
    order = kind or b"BYRANK"
    at = 3
    while at < len(args):
        option = args[at].upper()
        at += 1
        if option == b"WITHSCORES" and not storing:
            with_scores = True
        elif option == b"LIMIT" and at + 1 < len(args):
            offset, count = integer(args[at]), integer(args[at + 1])
            at += 2
        elif option == b"REV" and reverse is None and not backwards:
            backwards = True
        elif option in (b"BYSCORE", b"BYLEX") and not kind:
            order = kind = option
        else:
            raise CommandError(SYNTAX)
    if count != -1 and order == b"BYRANK":
        raise CommandError(
            "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX"
        )
    if with_scores and order == b"BYLEX":
        raise CommandError("ERR syntax error, WITHSCORES not supported in combination with BYLEX")
    if order == b"BYRANK":
        ranks = _by_rank(args[1], args[2], backwards)
        offset = 0  # Redis accepts a LIMIT with the count -1, and ignores it.
    else:
        low, high = (args[2], args[1]) if backwards else (args[1], args[2])
        ranks = _by_score(low, high) if order == b"BYSCORE" else _by_member(low, high)
    members = SortedSet(view, context.db, args[0])
    first, end = ranks(members)
    size = end - first - offset
    if offset < 0 or size <= 0:
        return [], with_scores
    size = size if count < 0 else min(size, count)
    if backwards:
        walk = members.walk_back(end - 1 - offset, size)
    else:
        walk = members.walk(first + offset, size)
    return list(islice(walk, size)), with_scores


def _ranger(kind: bytes, reverse: bool | None) -> Handler:
    def zrange(view: View, args: list[bytes], context: Context) -> bytes:
        """ZRANGE key first last [option ...]: the members, with WITHSCORES also their scores."""
        found, with_scores = _read_range(view, args[1:], context, kind=kind, reverse=reverse)
        return members_reply(view, found, with_scores, context.proto)

    return zrange


for _name, _kind, _reverse, _since, _summary in (
    ("ZRANGE", b"", None, "1.2.0", "Returns the members in a range of ranks, scores or names."),
    ("ZREVRANGE", b"BYRANK", True, "1.2.0", "Returns the members in a range of ranks, reversed."),
    ("ZRANGEBYSCORE", b"BYSCORE", False, "1.0.5", "Returns the members with scores in a range."),
    ("ZREVRANGEBYSCORE", b"BYSCORE", True, "2.2.0", "Returns the members with scores in a range, reversed."),
    ("ZRANGEBYLEX", b"BYLEX", False, "2.8.9", "Returns the members in a lexicographical range."),
    ("ZREVRANGEBYLEX", b"BYLEX", True, "2.8.9", "Returns the members in a lexicographical range, reversed."),
):  # fmt: skip
    command(_name, -4, group=GROUP, since=_since, complexity=_RANGE, summary=_summary)(
        _ranger(_kind, _reverse)
    )


@command(
    "ZRANGESTORE",
    -5,
    write=True,
    last_key=2,
    group=GROUP,
    since="6.2.0",
    flags=("denyoom",),
    complexity=_RANGE,
    summary="Stores members in a range under another key.",
)
def zrangestore(view: View, args: list[bytes], context: Context) -> bytes:
    """ZRANGESTORE destination source first last [BYSCORE | BYLEX] [REV] [LIMIT offset count]: the number."""
    found, _ = _read_range(view, args[2:], context, storing=True)
    return store(view, context.db, args[1], dict(found))


def _counter(parse: Callable[[bytes, bytes], Ranks]) -> Handler:
    def zcount(view: View, args: list[bytes], context: Context) -> bytes:
        """ZCOUNT key first last: the number of members in the range."""
        ranks = parse(args[2], args[3])
        first, end = ranks(SortedSet(view, context.db, args[1]))
        return resp.integer(max(end - first, 0))

    return zcount


def ranks_allow_parts(args: list[bytes]) -> bool:
    """Whether this ZREMRANGEBYRANK can work in parts. After the first part, other members would have its
    ranks, unless the range ends at a distance from the last member."""
    return args[2][:1] != b"-" and args[3][:1] == b"-"


def _remove_what_fits(members: SortedSet, first: int, count: int) -> int:
    """Remove up to `count` members from a rank on, and return how many. Raises BatchFull if not even one
    removal fits. `SortedSet.droppable` assumes average pages, but those of a range can be much larger."""
    view = members.view
    savepoint = view.savepoint()
    while True:
        try:
            members.discard(first, first + count)
            members.save()
            return count
        except BatchFull:
            if count <= 1:
                raise
        view.command_undo(savepoint)
        members = SortedSet(view, members.db, members.key)
        count = min(max(count // 4, 1), limits.REMOVED_MEMBERS_MAX)


def _remover(parse: Callable[[bytes, bytes], Ranks]) -> Handler:
    def zremrange(view: View, args: list[bytes], context: Context) -> bytes:
        """ZREMRANGEBYRANK key first last: the number of removed members.

        If the changes do not fit into a batch, it removes a part and raises Unfinished."""
        ranks = parse(args[2], args[3])
        members = SortedSet(view, context.db, args[1])
        first, end = ranks(members)
        count = max(end - first, 0)
        may_stop = parse is not _by_rank or ranks_allow_parts(args)
        now = members.droppable(first, count, view.bytes_max) if may_stop else count
        if may_stop and view.deadline is None and view.size == HEAD_BYTES_MAX:
            # The batch is empty, so the next one would not have more room.
            now = _remove_what_fits(members, first, now)
        else:
            members.discard(first, first + now)
            members.save()
        if now < count:
            raise Unfinished(args, now)
        return resp.integer(count)

    return zremrange


command(
    "ZCOUNT",
    4,
    group=GROUP,
    since="2.0.0",
    flags=("fast",),
    complexity=TO_MEMBER,
    summary="Counts the members with scores in a range.",
)(_counter(_by_score))
command(
    "ZLEXCOUNT",
    4,
    group=GROUP,
    since="2.8.9",
    flags=("fast",),
    complexity=TO_MEMBER,
    summary="Counts the members in a lexicographical range, if all scores are equal.",
)(_counter(_by_member))
command(
    "ZREMRANGEBYRANK",
    4,
    write=True,
    group=GROUP,
    since="2.0.0",
    complexity=_RANGE,
    summary="Removes the members in a range of ranks.",
)(_remover(_by_rank))
command(
    "ZREMRANGEBYSCORE",
    4,
    write=True,
    group=GROUP,
    since="1.2.0",
    complexity=_RANGE,
    summary="Removes the members with scores in a range.",
)(_remover(_by_score))
command(
    "ZREMRANGEBYLEX",
    4,
    write=True,
    group=GROUP,
    since="2.8.9",
    complexity=_RANGE,
    summary="Removes the members in a lexicographical range, if all scores are equal.",
)(_remover(_by_member))


# Popping


def take_members(members: SortedSet, count: int, least: bool) -> list[Scored]:
    """Remove up to `count` members from one end and return them, the outermost first."""
    length = len(members)
    count = min(count, length)
    taken = members.drop(0, count) if least else members.drop(length - count, length)[::-1]
    members.save()
    return taken


def _pop(view: View, args: list[bytes], context: Context, least: bool) -> bytes:
    if len(args) > 3:
        raise CommandError(SYNTAX)
    count = at_least(0, args[2]) if len(args) == 3 else 1
    taken = take_members(SortedSet(view, context.db, args[1]), count, least)
    if len(args) == 2 and taken:
        return scored_pair(*taken[0], context.proto)
    return scored_array(view, taken, context.proto)


@command(
    "ZPOPMIN",
    -2,
    write=True,
    group=GROUP,
    since="5.0.0",
    flags=("fast",),
    complexity="O(M log N) with N the number of members and M the number of removed members",
    summary="Removes and returns the members with the lowest scores.",
)
def zpopmin(view: View, args: list[bytes], context: Context) -> bytes:
    """ZPOPMIN key [count]: members with scores."""
    return _pop(view, args, context, least=True)


@command(
    "ZPOPMAX",
    -2,
    write=True,
    group=GROUP,
    since="5.0.0",
    flags=("fast",),
    complexity="O(M log N) with N the number of members and M the number of removed members",
    summary="Removes and returns the members with the highest scores.",
)
def zpopmax(view: View, args: list[bytes], context: Context) -> bytes:
    """ZPOPMAX key [count]: members with scores."""
    return _pop(view, args, context, least=False)


@command(
    "ZMPOP",
    -4,
    write=True,
    last_key=-1,
    find_keys=numbered_keys(1),
    group=GROUP,
    since="7.0.0",
    complexity="O(K + M log N) with K the number of keys and M the number of removed members",
    summary="Removes and returns the lowest or highest members of the first sorted set that exists.",
)
def zmpop(view: View, args: list[bytes], context: Context) -> bytes:
    """ZMPOP numkeys key [key ...] MIN | MAX [COUNT count]: [key, pairs], or null if no set exists."""
    keys, least, count = pop_arguments(args, (b"MIN", b"MAX"))
    return pop_first_set(view, keys, least, count, context) or resp.null_array(context.proto)


def pop_first_set(
    view: View, keys: list[bytes], least: bool, count: int, context: Context
) -> bytes | None:
    """Run ZMPOP with parsed arguments. Returns None if no set exists."""
    for key in keys:
        taken = take_members(SortedSet(view, context.db, key), count, least)
        if taken:
            pairs = [scored_pair(*pair, context.proto) for pair in counted(taken, view.spend)]
            return resp.array([resp.bulk(key), resp.array(pairs)])
    return None
