"""Commands that compute the union, intersection or difference of several sorted sets."""

from collections.abc import Callable
from copy import copy

from quoit.data.collections import Map, SortedSet
from quoit.data.commands.parse import at_least, double, integer
from quoit.data.commands.sorted_sets.scored import GROUP, MEMBERS_PER_READ, members_reply, store
from quoit.data.deadline import counted, sorted_in_runs
from quoit.data.errors import SYNTAX, BatchFull, CommandError
from quoit.data.record import SET, TYPE
from quoit.data.table import Context, Handler, command, numbered_keys
from quoit.data.view import View
from quoit.wire import resp

__all__: list[str] = []


class _Source:
    """An input of ZUNION and the like: a sorted set, or a plain set whose members have the score 1.

    It is open only while it is read, because the records of all inputs may not fit into the memory.
    """

    __slots__ = ("_db", "_is_plain", "_key", "_length", "_view", "weight")

    def __init__(self, view: View, db: int, key: bytes) -> None:
        record = view.get(db, key)
        self._is_plain = record is not None and record.type & TYPE == SET
        self._view, self._db, self._key = view, db, key
        self._length = len(self._open())
        self.weight = 1.0

    def __len__(self) -> int:
        return self._length

    def _open(self) -> Map | SortedSet:
        if self._is_plain:
            return Map(self._view, self._db, self._key, SET)
        return SortedSet(self._view, self._db, self._key)

    def scores(self) -> dict[bytes, float]:
        """All members with their weighted scores."""
        opened = self._open()
        if isinstance(opened, SortedSet):
            return {member: score * self.weight for member, score in opened.walk()}
        return dict.fromkeys(opened.names(), self.weight)

    def among(self, members: dict[bytes, float]) -> dict[bytes, float]:
        """The weighted scores of those `members` that this set has."""
        opened = self._open()
        if len(self) < len(members) * MEMBERS_PER_READ:
            if isinstance(opened, Map):
                return {member: self.weight for member in opened.names() if member in members}
            return {one: score * self.weight for one, score in opened.walk() if one in members}
        if isinstance(opened, Map):
            return {member: self.weight for member in members if opened.get(member) is not None}
        found = ((member, opened.get(member)) for member in members)
        return {member: score * self.weight for member, score in found if score is not None}


def _number(score: float) -> float:
    """The score, or 0 instead of NaN, which results from infinity * 0 and infinity - infinity."""
    return score if score == score else 0.0


_AGGREGATES: dict[bytes, Callable[[float, float], float]] = {
    b"SUM": lambda one, other: _number(one + other),
    b"MIN": min,
    b"MAX": max,
}


def _combine(
    view: View, args: list[bytes], context: Context, name: str, option: bytes
) -> tuple[dict[bytes, float], int]:
    """The union, intersection or difference for the arguments `numkeys key [key ...] [option ...]`.

    name    the command's name, which contains `union`, `inter` or `diff`
    option  WITHSCORES or LIMIT, whichever the command accepts
    Returns the members and the value of that option: 1 for WITHSCORES, the limit for LIMIT, 0 without it.
    """
    count = integer(args[0])
    if count < 1:
        raise CommandError(f"ERR at least 1 input key is needed for '{name}' command")
    if count > len(args) - 1:
        raise CommandError(SYNTAX)
    keys = args[1 : count + 1]
    opened = {key: _Source(view, context.db, key) for key in dict.fromkeys(keys)}
    # The copies of a repeated key each have their own weight.
    sources = [copy(opened[key]) for key in counted(keys, view.spend)]
    aggregate = _AGGREGATES[b"SUM"]
    weighs = "diff" not in name and name != "zintercard"
    extra = 0
    at = count + 1
    while at < len(args):
        word = args[at].upper()
        at += 1
        if word == b"WEIGHTS" and weighs and len(args) - at >= count:
            for source, weight in zip(sources, args[at : at + count], strict=True):
                source.weight = double(weight, "ERR weight value is not a float")
            at += count
        elif word == b"AGGREGATE" and weighs and at < len(args):
            if args[at].upper() not in _AGGREGATES:
                raise CommandError(SYNTAX)
            aggregate = _AGGREGATES[args[at].upper()]
            at += 1
        elif word == b"WITHSCORES" == option:
            extra = 1
        elif word == b"LIMIT" == option and at < len(args):
            extra = at_least(0, args[at], "ERR LIMIT can't be negative")
            at += 1
        else:
            raise CommandError(SYNTAX)
    if "diff" in name:
        found = sources[0].scores()
        for source in sources[1:]:
            for member in source.among(found):
                del found[member]
        return found, extra
    # Redis begins with the smallest set. The order affects how sums are rounded.
    sources.sort(key=len)
    found = {member: _number(score) for member, score in sources[0].scores().items()}
    size = 0
    for source in sources[1:]:
        if "union" in name:
            for member, score in source.scores().items():
                score = _number(score)
                if member in found:
                    found[member] = aggregate(found[member], score)
                else:
                    found[member] = score
                    size += len(member)
            if name == "zunionstore" and size > view.bytes_max:
                raise BatchFull
        else:
            both = source.among(found)
            # Keep the order of the first set, because the result is then often sorted already.
            found = {one: aggregate(old, both[one]) for one, old in found.items() if one in both}
    return found, extra


def _combiner(name: str) -> Handler:
    def combine(view: View, args: list[bytes], context: Context) -> bytes:
        """ZUNION numkeys key [key ...] [WEIGHTS ...] [AGGREGATE SUM | MIN | MAX] [WITHSCORES]: members."""
        scores, with_scores = _combine(view, args[1:], context, name, b"WITHSCORES")
        found = sorted_in_runs(scores.items(), view.spend, lambda pair: (pair[1], pair[0]))
        return members_reply(view, found, bool(with_scores), context.proto)

    return combine


def _storer(name: str) -> Handler:
    def combine(view: View, args: list[bytes], context: Context) -> bytes:
        """ZUNIONSTORE destination numkeys key [key ...] [WEIGHTS ...] [AGGREGATE ...]: their number."""
        scores, _ = _combine(view, args[2:], context, name, b"")
        return store(view, context.db, args[1], scores)

    return combine


for _name, _since, _store_since, _summary in (
    ("ZUNION", "6.2.0", "2.0.0", "the union of sorted sets"),
    ("ZINTER", "6.2.0", "2.0.0", "the intersection of sorted sets"),
    ("ZDIFF", "6.2.0", "6.2.0", "the members of a sorted set that others do not have"),
):
    command(
        _name,
        -3,
        last_key=-1,
        find_keys=numbered_keys(1),
        group=GROUP,
        since=_since,
        complexity="O(N log N) with N the number of members of all sets",
        summary=f"Returns {_summary}.",
    )(_combiner(_name.lower()))
    command(
        _name + "STORE",
        -4,
        write=True,
        last_key=-1,
        find_keys=numbered_keys(2),
        group=GROUP,
        since=_store_since,
        flags=("denyoom",),
        complexity="O(N log N) with N the number of members of all sets",
        summary=f"Stores {_summary} under another key.",
    )(_storer(_name.lower() + "store"))


@command(
    "ZINTERCARD",
    -3,
    last_key=-1,
    find_keys=numbered_keys(1),
    group=GROUP,
    since="7.0.0",
    complexity="O(N*K) with N the number of members of the smallest set and K the number of sets",
    summary="Counts the members that several sorted sets have in common.",
)
def zintercard(view: View, args: list[bytes], context: Context) -> bytes:
    """ZINTERCARD numkeys key [key ...] [LIMIT limit]: at most `limit`, unless that is 0."""
    found, limit = _combine(view, args[1:], context, "zintercard", b"LIMIT")
    return resp.integer(min(len(found), limit) if limit else len(found))
