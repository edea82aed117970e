"""Commands on sets."""

from collections.abc import Callable

from quoit.data.collections import Map
from quoit.data.commands.keyspace import scan_filter, scan_options, scan_reply, scan_start
from quoit.data.commands.parse import at_least, negatable
from quoit.data.commands.values import array_in_parts
from quoit.data.errors import SYNTAX, BatchFull, CommandError
from quoit.data.record import SET
from quoit.data.table import Context, Handler, command, numbered_keys
from quoit.data.view import View
from quoit.wire import resp

__all__ = ["sadd"]

_PER_MEMBER = "O(N) with N the number of members in the command"
_WHOLE = "O(N) with N the number of members in the set"
_ALL = "O(N) with N the number of members in all the sets"
_SMALLEST = "O(N*M) with N the size of the smallest set and M the number of sets"
_NAMES_PER_GET = 8
"""Reading this many members in sequence takes about as long as looking up one."""


def _open(view: View, args: list[bytes], context: Context) -> Map:
    """The set args[1]."""
    return Map(view, context.db, args[1], SET)


def _set_reply(view: View, names: list[bytes], proto: int) -> bytes:
    """A set of members. Raises Overdue, because formatting them takes as long as reading them."""
    array = array_in_parts(view, names)
    return b"~" + array[1:] if proto == 3 else array


# One set


@command(
    "SADD",
    -3,
    write=True,
    keeps_open=True,
    group="set",
    flags=("denyoom", "fast"),
    complexity=_PER_MEMBER,
    summary="Adds members to a set and returns how many are new.",
)
def sadd(view: View, args: list[bytes], context: Context) -> bytes:
    """SADD key member [member ...]."""
    size = sum(map(len, args))
    members = Map.reopen(view, context.db, args[1], size, SET)
    new = {name: b"" for name in args[2:] if members.get(name) is None}
    members.update(new)
    members.keep_open(size)
    return resp.integer(len(new))


@command(
    "SREM",
    -3,
    write=True,
    group="set",
    flags=("fast",),
    complexity=_PER_MEMBER,
    summary="Removes members from a set and returns how many existed.",
)
def srem(view: View, args: list[bytes], context: Context) -> bytes:
    """SREM key member [member ...]. Also deletes a set that becomes empty."""
    members = _open(view, args, context)
    gone = members.discard(args[2:])
    members.save()
    return resp.integer(gone)


@command(
    "SMOVE",
    4,
    write=True,
    last_key=2,
    group="set",
    flags=("fast",),
    summary="Moves a member from one set to another.",
)
def smove(view: View, args: list[bytes], context: Context) -> bytes:
    """SMOVE source destination member: 1 if the source had it."""
    source = _open(view, args, context)
    if not len(source):
        return resp.ZERO
    target = Map(view, context.db, args[2], SET)
    if source.get(args[3]) is None:
        return resp.ZERO
    if args[1] != args[2]:
        source.remove(args[3])
        source.save()
        if target.get(args[3]) is None:
            target.set(args[3])
            target.save()
    return resp.ONE


@command(
    "SPOP",
    -2,
    write=True,
    group="set",
    flags=("fast",),
    complexity="O(N) with N the number of returned members",
    summary="Removes and returns random members of a set.",
)
def spop(view: View, args: list[bytes], context: Context) -> bytes:
    """SPOP key [count]."""
    if len(args) > 3:
        raise CommandError(SYNTAX)
    count = at_least(0, args[2]) if len(args) == 3 else 1
    members = _open(view, args, context)
    drawn = [name for name, _ in members.sample(count)] if len(members) else []
    if len(drawn) == len(members):
        view.delete(context.db, args[1])
    else:
        members.discard(drawn)
        members.save()
    if len(args) == 3:
        return _set_reply(view, drawn, context.proto)
    return resp.bulk(drawn[0]) if drawn else resp.null(context.proto)


@command(
    "SRANDMEMBER",
    -2,
    group="set",
    complexity="O(N) with N the number of returned members",
    summary="Returns random members of a set.",
)
def srandmember(view: View, args: list[bytes], context: Context) -> bytes:
    """SRANDMEMBER key [count]: `count` distinct members, or -count that may repeat."""
    if len(args) > 3:
        raise CommandError(SYNTAX)
    count = negatable(args[2]) if len(args) == 3 else 1
    members = _open(view, args, context)
    drawn = [name for name, _ in members.sample(count)] if len(members) else []
    if len(args) == 3:
        return array_in_parts(view, drawn)
    return resp.bulk(drawn[0]) if drawn else resp.null(context.proto)


@command("SMEMBERS", 2, group="set", complexity=_WHOLE, summary="Returns all members of a set.")
def smembers(view: View, args: list[bytes], context: Context) -> bytes:
    """SMEMBERS key."""
    members = _open(view, args, context)
    return resp.set_([resp.bulk(name) for name in members.names()], context.proto)


@command(
    "SCARD", 2, group="set", flags=("fast",), summary="Returns the number of members of a set."
)
def scard(view: View, args: list[bytes], context: Context) -> bytes:
    """SCARD key."""
    return resp.integer(len(_open(view, args, context)))


@command(
    "SISMEMBER", 3, group="set", flags=("fast",), summary="Returns whether a set has a member."
)
def sismember(view: View, args: list[bytes], context: Context) -> bytes:
    """SISMEMBER key member: 1 if the set has the member."""
    return resp.ZERO if _open(view, args, context).get(args[2]) is None else resp.ONE


@command(
    "SMISMEMBER",
    -3,
    group="set",
    since="6.2.0",
    flags=("fast",),
    complexity=_PER_MEMBER,
    summary="Returns for each of several members whether a set has it.",
)
def smismember(view: View, args: list[bytes], context: Context) -> bytes:
    """SMISMEMBER key member [member ...]: for each member 1 if the set has it, else 0."""
    members = _open(view, args, context)
    return resp.array([resp.ZERO if members.get(name) is None else resp.ONE for name in args[2:]])


@command(
    "SSCAN",
    -3,
    group="set",
    since="2.8.0",
    complexity="O(1) per call, O(N) for a whole iteration over N members",
    summary="Iterates over the members of a set, a few per call.",
)
def sscan(view: View, args: list[bytes], context: Context) -> bytes:
    """SSCAN key cursor [MATCH pattern] [COUNT n]."""
    place = scan_start(args[2])
    members = _open(view, args, context)
    if not len(members):
        return scan_reply(0, [])
    glob, count, _ = scan_options(args[3:])
    return scan_reply(*members.scan(place, count, scan_filter(view, glob)))


# Several sets


def _sets(view: View, keys: list[bytes], context: Context) -> list[Map]:
    """The sets `keys`. Opens all of them at once, because a key of another type is an error even if the
    result does not depend on it."""
    opened = {key: Map(view, context.db, key, SET) for key in dict.fromkeys(keys)}
    return [opened[key] for key in keys]


def _missing(members: Map, names: list[bytes]) -> set[bytes]:
    """Those of the names that a set does not have."""
    if len(names) * _NAMES_PER_GET < len(members):
        # Lookups in a small set read no pages, and the command may name it a million times.
        members.view.spend(len(names))
        return {name for name in names if members.get(name) is None}
    missing = set(names)
    missing.difference_update(members.names())
    return missing


def _intersection(sets: list[Map]) -> list[bytes]:
    smallest, *others = sorted(sets, key=len)
    found = list(smallest.names())
    for members in others:
        if not found:
            break
        missing = _missing(members, found)
        found = [name for name in found if name not in missing]
    return found


def _union(sets: list[Map]) -> list[bytes]:
    return list(dict.fromkeys(name for members in sets for name in members.names()))


def _union_to_store(sets: list[Map]) -> list[bytes]:
    """Like `_union`, but raises BatchFull as soon as the members fit into no batch."""
    found: dict[bytes, None] = {}
    size = 0
    for members in sets:
        for name in members.names():
            if name not in found:
                found[name] = None
                size += len(name)
                if size > members.view.bytes_max:
                    raise BatchFull
    return list(found)


def _difference(sets: list[Map]) -> list[bytes]:
    first, *others = sets
    found = dict.fromkeys(first.names())
    for members in others:
        if not found:
            break
        if len(found) * _NAMES_PER_GET < len(members):
            members.view.spend(len(found))  # See `_missing`.
            found = {name: None for name in found if members.get(name) is None}
        else:
            # Many small sets may follow a large one, so do not pass over the result for each of them.
            for name in members.names():
                found.pop(name, None)
    return list(found)


_Combine = Callable[[list[Map]], list[bytes]]


def _reader(combine: _Combine) -> Handler:
    def read(view: View, args: list[bytes], context: Context) -> bytes:
        """SINTER key [key ...]: the members. The same for SUNION and SDIFF."""
        found = combine(_sets(view, args[1:], context))
        return _set_reply(view, found, context.proto)

    return read


def _storer(combine: _Combine) -> Handler:
    def store(view: View, args: list[bytes], context: Context) -> bytes:
        """SINTERSTORE destination key [key ...]: the number of members. SUNIONSTORE etc. do the same."""
        found = combine(_sets(view, args[2:], context))
        view.delete(context.db, args[1])
        target = _open(view, args, context)
        target.update(dict.fromkeys(found, b""))
        target.save()
        return resp.integer(len(found))

    return store


_combinations: tuple[tuple[str, _Combine, str, str], ...] = (
    ("SINTER", _intersection, _SMALLEST, "the members that several sets have in common"),
    ("SUNION", _union, _ALL, "the members that at least one of several sets has"),
    ("SDIFF", _difference, _ALL, "the members of a set that none of several others has"),
)
for _name, _combine, _complexity, _what in _combinations:
    command(
        _name, -2, last_key=-1, group="set", complexity=_complexity, summary=f"Returns {_what}."
    )(_reader(_combine))
    command(
        f"{_name}STORE",
        -3,
        write=True,
        last_key=-1,
        group="set",
        flags=("denyoom",),
        complexity=_complexity,
        summary=f"Stores {_what} under a key.",
    )(_storer(_union_to_store if _combine is _union else _combine))


@command(
    "SINTERCARD",
    -3,
    last_key=-1,
    find_keys=numbered_keys(1),
    group="set",
    since="7.0.0",
    complexity=_SMALLEST,
    summary="Counts the members that several sets have in common.",
)
def sintercard(view: View, args: list[bytes], context: Context) -> bytes:
    """SINTERCARD numkeys key [key ...] [LIMIT n]: at most n, unless n is 0."""
    after = 2 + at_least(1, args[1], "ERR numkeys should be greater than 0")
    if after > len(args):
        raise CommandError("ERR Number of keys can't be greater than number of args")
    limit = 0
    options = iter(args[after:])
    for option in options:
        text = next(options, None)
        if option.upper() != b"LIMIT" or text is None:
            raise CommandError(SYNTAX)
        limit = at_least(0, text, "ERR LIMIT can't be negative")
    found = len(_intersection(_sets(view, args[2:after], context)))
    return resp.integer(min(found, limit) if limit else found)
