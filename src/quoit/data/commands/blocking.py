"""Commands that wait until a key has something for them.

Their handlers never wait. If there is nothing, they call `Context.nothing`. In a MULTI or a script, that
returns null. Otherwise the client's node keeps the command, and runs it again when one of its keys has
changed (node/services/waiting.py).
"""

from quoit.data.collections import List, SortedSet
from quoit.data.commands.lists import ENDS, is_left, move, pop_first_list, take_values
from quoit.data.commands.parse import double_or_none, pop_arguments
from quoit.data.commands.sorted_sets.ranges import pop_first_set, take_members
from quoit.data.errors import CommandError
from quoit.data.table import Context, Handler, command, numbered_keys
from quoit.data.view import View
from quoit.wire import resp

__all__: list[str] = []

_TIMEOUT_S_MAX = (2**63 - 1) // 1000


def _seconds(text: bytes) -> float:
    """A time-out. 0 means for ever."""
    # The client would not wait for a hexadecimal time-out (client/patience.py).
    value = None if b"x" in text.lower() else double_or_none(text)
    if value is None or value != value or abs(value) > _TIMEOUT_S_MAX:
        raise CommandError("ERR timeout is not a float or out of range")
    if not value and text.lower().partition(b"e")[0].strip(b"+-.0"):
        # It is too small for a float, and must not mean for ever.
        value = -1e-6 if text.startswith(b"-") else 1e-6
    if value < 0:
        raise CommandError("ERR timeout is negative")
    return value


def _last(args: list[bytes]) -> float:
    return _seconds(args[-1])


def _first(args: list[bytes]) -> float:
    return _seconds(args[1])


def _first_of_lists(args: list[bytes]) -> float:
    seconds = _first(args)
    pop_arguments(args[1:], ENDS)
    return seconds


def _first_of_sets(args: list[bytes]) -> float:
    seconds = _first(args)
    pop_arguments(args[1:], (b"MIN", b"MAX"))
    return seconds


def _list_popper(left: bool) -> Handler:
    def pop(view: View, args: list[bytes], context: Context) -> bytes:
        """BLPOP or BRPOP key [key ...] timeout: [key, value], or null."""
        _last(args)
        for key in args[1:-1]:
            values = List(view, context.db, key)
            if len(values):
                taken = take_values(values, 1, left)
                values.save()
                return resp.bulk_array([key, taken[0]])
        return context.nothing(view, args[1:-1], resp.null_array(context.proto))

    return pop


def _member_popper(least: bool) -> Handler:
    def pop(view: View, args: list[bytes], context: Context) -> bytes:
        """BZPOPMIN or BZPOPMAX key [key ...] timeout: [key, member, score], or null."""
        _last(args)
        for key in args[1:-1]:
            taken = take_members(SortedSet(view, context.db, key), 1, least)
            if taken:
                ((member, score),) = taken
                return resp.array(
                    [resp.bulk(key), resp.bulk(member), resp.double(score, context.proto)]
                )
        return context.nothing(view, args[1:-1], resp.null_array(context.proto))

    return pop


for _name, _handler, _group, _since, _like in (
    ("BLPOP", _list_popper(True), "list", "2.0.0", "LPOP"),
    ("BRPOP", _list_popper(False), "list", "2.0.0", "RPOP"),
    ("BZPOPMIN", _member_popper(True), "sorted-set", "5.0.0", "ZPOPMIN"),
    ("BZPOPMAX", _member_popper(False), "sorted-set", "5.0.0", "ZPOPMAX"),
):
    command(
        _name,
        -3,
        write=True,
        last_key=-2,
        group=_group,
        since=_since,
        flags=("blocking",) if _group == "list" else ("blocking", "fast"),
        waits=_last,
        complexity="O(N) with N the number of keys",
        summary=f"Like {_like}, but with several keys, and waits if all are empty.",
    )(_handler)


def _after_directions(args: list[bytes]) -> float:
    """Like `_last`. A BLMOVE with wrong directions must not wait in line before it fails."""
    is_left(args[3])
    is_left(args[4])
    return _last(args)


@command(
    "BLMOVE",
    6,
    write=True,
    last_key=2,
    group="list",
    since="6.2.0",
    flags=("denyoom", "blocking"),
    waits=_after_directions,
    summary="Like LMOVE, but waits if there is nothing to move.",
)
def blmove(view: View, args: list[bytes], context: Context) -> bytes:
    """BLMOVE source destination LEFT | RIGHT LEFT | RIGHT timeout: the value, or null."""
    from_left, to_left = is_left(args[3]), is_left(args[4])
    _last(args)
    return _moved(view, args, context, from_left=from_left, to_left=to_left)


@command(
    "BRPOPLPUSH",
    4,
    write=True,
    last_key=2,
    group="list",
    since="2.2.0",
    flags=("denyoom", "blocking"),
    waits=_last,
    summary="The same as BLMOVE with RIGHT and LEFT.",
)
def brpoplpush(view: View, args: list[bytes], context: Context) -> bytes:
    """BRPOPLPUSH source destination timeout: the value, or null."""
    _last(args)
    return _moved(view, args, context, from_left=False, to_left=True)


def _moved(
    view: View, args: list[bytes], context: Context, *, from_left: bool, to_left: bool
) -> bytes:
    if not len(List(view, context.db, args[1])):
        # Redis ends every wait with a null array.
        null = resp.null_array if context.may_wait else resp.null
        return context.nothing(view, args[1:2], null(context.proto))
    return move(view, args, context, from_left=from_left, to_left=to_left)


_keys_after_time = numbered_keys(2)


def _numbered(args: list[bytes]) -> list[bytes]:
    """The keys of BLMPOP and BZMPOP, without the time-out in front of their number."""
    return _keys_after_time(args)[1:]


@command(
    "BLMPOP",
    -5,
    write=True,
    last_key=-1,
    find_keys=_numbered,
    group="list",
    since="7.0.0",
    flags=("blocking",),
    waits=_first_of_lists,
    complexity="O(N+M) with N the number of keys and M the number of values",
    summary="Like LMPOP, but waits if all lists are empty.",
)
def blmpop(view: View, args: list[bytes], context: Context) -> bytes:
    """BLMPOP timeout numkeys key [key ...] LEFT | RIGHT [COUNT count]: [key, values], or null."""
    _first(args)
    keys, left, count = pop_arguments(args[1:], ENDS)
    reply = pop_first_list(view, keys, left, count, context)
    return reply or context.nothing(view, keys, resp.null_array(context.proto))


@command(
    "BZMPOP",
    -5,
    write=True,
    last_key=-1,
    find_keys=_numbered,
    group="sorted-set",
    since="7.0.0",
    flags=("blocking",),
    waits=_first_of_sets,
    complexity="O(K + M log N) with K the number of keys and M the number of removed members",
    summary="Like ZMPOP, but waits if all sorted sets are empty.",
)
def bzmpop(view: View, args: list[bytes], context: Context) -> bytes:
    """BZMPOP timeout numkeys key [key ...] MIN | MAX [COUNT count]: [key, pairs], or null."""
    _first(args)
    keys, least, count = pop_arguments(args[1:], (b"MIN", b"MAX"))
    reply = pop_first_set(view, keys, least, count, context)
    return reply or context.nothing(view, keys, resp.null_array(context.proto))
