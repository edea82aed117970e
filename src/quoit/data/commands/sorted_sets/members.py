"""Commands that add, find and remove single members of a sorted set."""

from quoit.base import limits
from quoit.data.collections import SortedSet
from quoit.data.commands.keyspace import scan_filter, scan_options, scan_start
from quoit.data.commands.parse import INT64_MAX, double, negatable
from quoit.data.commands.sorted_sets.scored import (
    GROUP,
    MEMBERS_PER_READ,
    TO_MEMBER,
    Scored,
    members_reply,
)
from quoit.data.deadline import counted
from quoit.data.errors import SYNTAX, TOO_MANY_DRAWN, CommandError, wrong_arity
from quoit.data.table import Context, command
from quoit.data.view import View
from quoit.wire import resp

__all__ = ["add_members"]


@command(
    "ZADD",
    -4,
    write=True,
    keeps_open=True,
    group=GROUP,
    since="1.2.0",
    flags=("denyoom", "fast"),
    complexity="O(log N) for each member, with N the number of members",
    summary="Adds members to a sorted set or changes their scores.",
)
def zadd(view: View, args: list[bytes], context: Context) -> bytes:
    """ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...]: the number of new members,
    or with CH of new and changed ones. With INCR the new score, or null if an option prevented the change."""
    at = 2
    options: dict[bytes, None] = {}
    while at < len(args) and args[at].upper() in (b"NX", b"XX", b"GT", b"LT", b"CH", b"INCR"):
        options[args[at].upper()] = None
        at += 1
    return add_members(view, args[1], args[at:], options, context)


def add_members(
    view: View, key: bytes, pairs: list[bytes], options: dict[bytes, None], context: Context
) -> bytes:
    """Run ZADD with parsed options. `pairs` is score, member, score, member..."""
    if len(pairs) % 2 or not pairs:
        raise CommandError(SYNTAX)
    new_only, old_only = b"NX" in options, b"XX" in options
    greater, less = b"GT" in options, b"LT" in options
    if new_only and old_only:
        raise CommandError("ERR XX and NX options at the same time are not compatible")
    if greater + less + new_only > 1:
        raise CommandError("ERR GT, LT, and/or NX options at the same time are not compatible")
    increment = b"INCR" in options
    if increment and len(pairs) > 2:
        raise CommandError("ERR INCR option supports a single increment-element pair")
    scores = [double(text) for text in pairs[::2]]
    size = 2 * sum(map(len, pairs))
    members = SortedSet.reopen(view, context.db, key, size)
    added = changed = 0
    result: float | None = None
    for score, member in zip(scores, pairs[1::2], strict=True):
        if options:
            old = members.get(member)
            if (new_only and old is not None) or (old_only and old is None):
                continue
            if old is not None:
                score += old if increment else 0
                if score != score:
                    raise CommandError("ERR resulting score is not a number (NaN)")
                if (greater and score <= old) or (less and score >= old):
                    continue
        before = members.set(member, score)
        added += before is None
        changed += before is not None and before != score
        result = score
    members.keep_open(size)
    if increment:
        return resp.null(context.proto) if result is None else resp.double(result, context.proto)
    return resp.integer(added + changed if b"CH" in options else added)


@command(
    "ZINCRBY",
    4,
    write=True,
    keeps_open=True,
    group=GROUP,
    since="1.2.0",
    flags=("denyoom", "fast"),
    complexity=TO_MEMBER,
    summary="Adds a number to the score of a member.",
)
def zincrby(view: View, args: list[bytes], context: Context) -> bytes:
    """ZINCRBY key increment member: the new score; a member that does not exist counts as 0."""
    return add_members(view, args[1], args[2:], {b"INCR": None}, context)


@command(
    "ZREM",
    -3,
    write=True,
    group=GROUP,
    since="1.2.0",
    flags=("fast",),
    complexity="O(log N) for each member, with N the number of members",
    summary="Removes members and returns how many existed.",
)
def zrem(view: View, args: list[bytes], context: Context) -> bytes:
    """ZREM key member [member ...]."""
    members = SortedSet(view, context.db, args[1])
    gone = sum(members.remove(member) is not None for member in args[2:])
    members.save()
    return resp.integer(gone)


@command(
    "ZCARD",
    2,
    group=GROUP,
    since="1.2.0",
    flags=("fast",),
    summary="Returns the number of members of a sorted set.",
)
def zcard(view: View, args: list[bytes], context: Context) -> bytes:
    """ZCARD key."""
    return resp.integer(len(SortedSet(view, context.db, args[1])))


def _score(members: SortedSet, member: bytes, proto: int) -> bytes:
    score = members.get(member)
    return resp.null(proto) if score is None else resp.double(score, proto)


@command(
    "ZSCORE",
    3,
    group=GROUP,
    since="1.2.0",
    flags=("fast",),
    summary="Returns the score of a member.",
)
def zscore(view: View, args: list[bytes], context: Context) -> bytes:
    """ZSCORE key member: null if the member does not exist."""
    return _score(SortedSet(view, context.db, args[1]), args[2], context.proto)


@command(
    "ZMSCORE",
    -3,
    group=GROUP,
    since="6.2.0",
    flags=("fast",),
    complexity="O(N) with N the number of members in the command",
    summary="Returns the scores of several members, with null for missing ones.",
)
def zmscore(view: View, args: list[bytes], context: Context) -> bytes:
    """ZMSCORE key member [member ...]."""
    members = SortedSet(view, context.db, args[1])
    return resp.array([_score(members, member, context.proto) for member in args[2:]])


def _rank(view: View, args: list[bytes], context: Context, reverse: bool) -> bytes:
    if len(args) > 4:
        raise wrong_arity(args[0].lower().decode())
    with_score = len(args) == 4
    if with_score and args[3].upper() != b"WITHSCORE":
        raise CommandError(SYNTAX)
    members = SortedSet(view, context.db, args[1])
    rank = members.rank(args[2])
    if rank is None:
        return resp.null_array(context.proto) if with_score else resp.null(context.proto)
    number = resp.integer(len(members) - 1 - rank if reverse else rank)
    if not with_score:
        return number
    return resp.array([number, _score(members, args[2], context.proto)])


@command(
    "ZRANK",
    -3,
    group=GROUP,
    since="2.0.0",
    flags=("fast",),
    complexity=TO_MEMBER,
    summary="Returns the rank of a member.",
)
def zrank(view: View, args: list[bytes], context: Context) -> bytes:
    """ZRANK key member [WITHSCORE]: null if the member does not exist."""
    return _rank(view, args, context, reverse=False)


@command(
    "ZREVRANK",
    -3,
    group=GROUP,
    since="2.0.0",
    flags=("fast",),
    complexity=TO_MEMBER,
    summary="Returns the rank of a member, counted from the highest score.",
)
def zrevrank(view: View, args: list[bytes], context: Context) -> bytes:
    """ZREVRANK key member [WITHSCORE]: null if the member does not exist."""
    return _rank(view, args, context, reverse=True)


def _sample(members: SortedSet, count: int) -> list[Scored]:
    """Random members: `count` distinct ones, or -count that may repeat.

    Raises CommandError if they are too many or too large, because repeated long members could fill the
    memory."""
    draw, length = members.view.draw, len(members)
    if count < -limits.RANDOM_MEMBERS_MAX:
        raise CommandError(TOO_MANY_DRAWN)
    if count < 0 and length:
        ranks = [draw(length) for _ in range(-count)]
    else:
        # Floyd's algorithm (Bentley, 1987): every choice is equally likely.
        chosen: dict[int, None] = {}
        for last in counted(range(max(length - count, 0), length), members.view.spend):
            rank = draw(last + 1)
            chosen[last if rank in chosen else rank] = None
        ranks = list(chosen)
    if len(ranks) * MEMBERS_PER_READ < length:
        found = [next(members.walk(rank)) for rank in ranks]
    elif members.has_long_members():
        wanted = set(ranks)
        kept = {rank: pair for rank, pair in enumerate(members.walk()) if rank in wanted}
        found = [kept[rank] for rank in ranks]
    else:
        everything = list(members.walk())
        found = [everything[rank] for rank in ranks]
    if count < 0 and sum(len(member) for member, _ in found) > limits.FORWARDED_REPLY_BYTES_MAX:
        raise CommandError(TOO_MANY_DRAWN)
    return found


@command(
    "ZRANDMEMBER",
    -2,
    group=GROUP,
    since="6.2.0",
    complexity="O(M log N) with N the number of members and M the number of returned members",
    summary="Returns random members of a sorted set.",
)
def zrandmember(view: View, args: list[bytes], context: Context) -> bytes:
    """ZRANDMEMBER key [count [WITHSCORES]]: `count` distinct members, or -count that may repeat."""
    count = negatable(args[2]) if len(args) > 2 else 1
    if len(args) > 4 or (len(args) == 4 and args[3].upper() != b"WITHSCORES"):
        raise CommandError(SYNTAX)
    if len(args) == 4 and abs(count) > INT64_MAX // 2:
        raise CommandError("ERR value is out of range")
    members = SortedSet(view, context.db, args[1])
    found = _sample(members, count)
    if len(args) == 2:
        return resp.bulk(found[0][0]) if found else resp.null(context.proto)
    return members_reply(view, found, len(args) == 4, context.proto)


@command(
    "ZSCAN",
    -3,
    group=GROUP,
    since="2.8.0",
    complexity="O(1) per call, O(N) for a whole iteration over N members",
    summary="Iterates over the members and scores of a sorted set, a few per call.",
)
def zscan(view: View, args: list[bytes], context: Context) -> bytes:
    """ZSCAN key cursor [MATCH pattern] [COUNT n]."""
    place = scan_start(args[2])
    members = SortedSet(view, context.db, args[1])
    # Redis ignores the options if the key does not exist.
    glob, count, _ = scan_options(args[3:]) if len(members) else (None, 1, None)
    following, found = members.scan(place, count, scan_filter(view, glob))
    parts: list[bytes] = []
    for member, score in found.items():
        parts += [member, resp.number(score)]
    return resp.array([resp.bulk(b"%d" % following), resp.bulk_array(parts)])
