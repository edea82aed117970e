"""Commands on lists."""

from quoit.data.collections import List
from quoit.data.commands.parse import (
    at_least,
    integer,
    negatable,
    pop_arguments,
    span,
)
from quoit.data.commands.values import array_in_parts
from quoit.data.deadline import counted
from quoit.data.errors import NO_SUCH_KEY, SYNTAX, CommandError, wrong_arity
from quoit.data.table import Context, command, numbered_keys
from quoit.data.view import View
from quoit.wire import resp

__all__ = ["ENDS", "is_left", "lpush", "move", "pop_first_list", "take_values"]

ENDS = (b"LEFT", b"RIGHT")
_PER_VALUE = "O(N) with N the number of values"
_TO_RANK = "O(log N) with N the length of the list"


def is_left(end: bytes) -> bool:
    """Whether `end` is LEFT. Raises CommandError if it is neither LEFT nor RIGHT."""
    if end.upper() not in ENDS:
        raise CommandError(SYNTAX)
    return end.upper() == b"LEFT"


# Pushing and popping


def _push(view: View, args: list[bytes], context: Context, *, left: bool, create: bool) -> bytes:
    size = sum(map(len, args))
    values = List.reopen(view, context.db, args[1], size)
    if create or len(values):
        values.insert(0 if left else len(values), args[:1:-1] if left else args[2:])
        values.keep_open(size)
    return resp.integer(len(values))


@command(
    "LPUSH",
    -3,
    write=True,
    keeps_open=True,
    group="list",
    flags=("denyoom", "fast"),
    complexity=_PER_VALUE,
    summary="Prepends values to a list one by one, so the last one comes first.",
)
def lpush(view: View, args: list[bytes], context: Context) -> bytes:
    """LPUSH key value [value ...]: the new length."""
    return _push(view, args, context, left=True, create=True)


@command(
    "RPUSH",
    -3,
    write=True,
    keeps_open=True,
    group="list",
    flags=("denyoom", "fast"),
    complexity=_PER_VALUE,
    summary="Appends values to a list.",
)
def rpush(view: View, args: list[bytes], context: Context) -> bytes:
    """RPUSH key value [value ...]: the new length."""
    return _push(view, args, context, left=False, create=True)


@command(
    "LPUSHX",
    -3,
    write=True,
    keeps_open=True,
    group="list",
    since="2.2.0",
    flags=("denyoom", "fast"),
    complexity=_PER_VALUE,
    summary="Prepends values to a list, only if it exists.",
)
def lpushx(view: View, args: list[bytes], context: Context) -> bytes:
    """LPUSHX key value [value ...]: the new length, or 0 if the list does not exist."""
    return _push(view, args, context, left=True, create=False)


@command(
    "RPUSHX",
    -3,
    write=True,
    keeps_open=True,
    group="list",
    since="2.2.0",
    flags=("denyoom", "fast"),
    complexity=_PER_VALUE,
    summary="Appends values to a list, only if it exists.",
)
def rpushx(view: View, args: list[bytes], context: Context) -> bytes:
    """RPUSHX key value [value ...]: the new length, or 0 if the list does not exist."""
    return _push(view, args, context, left=False, create=False)


def take_values(values: List, count: int, left: bool) -> list[bytes]:
    """Remove up to `count` values from one end and return them, the outermost first."""
    length = len(values)
    if count == 1 and length:
        return [values.take(0 if left else length - 1)]
    rest = max(length - count, 0)
    if left:
        taken = values.slice(0, length - rest)
        values.keep(length - rest, length)
    else:
        taken = values.slice(rest, length)[::-1]
        values.keep(0, rest)
    return taken


def _pop(view: View, args: list[bytes], context: Context, left: bool) -> bytes:
    if len(args) > 3:
        raise wrong_arity("lpop" if left else "rpop")
    count = at_least(0, args[2]) if len(args) == 3 else 1
    values = List.reopen(view, context.db, args[1], 0)
    if not len(values):
        return resp.null(context.proto) if len(args) == 2 else resp.null_array(context.proto)
    taken = take_values(values, count, left)
    # The reply comes first, because an error could not undo a list that stays open.
    reply = resp.bulk(taken[0]) if len(args) == 2 else array_in_parts(view, taken)
    values.keep_open(0)
    return reply


@command(
    "LPOP",
    -2,
    write=True,
    keeps_open=True,
    group="list",
    flags=("fast",),
    complexity=_PER_VALUE,
    summary="Removes and returns the first values of a list.",
)
def lpop(view: View, args: list[bytes], context: Context) -> bytes:
    """LPOP key [count]: a value, or an array if there is a count."""
    return _pop(view, args, context, left=True)


@command(
    "RPOP",
    -2,
    write=True,
    keeps_open=True,
    group="list",
    flags=("fast",),
    complexity=_PER_VALUE,
    summary="Removes and returns the last values of a list.",
)
def rpop(view: View, args: list[bytes], context: Context) -> bytes:
    """RPOP key [count]: a value, or an array if there is a count."""
    return _pop(view, args, context, left=False)


@command(
    "LMPOP",
    -4,
    write=True,
    last_key=-1,
    find_keys=numbered_keys(1),
    group="list",
    since="7.0.0",
    complexity="O(N+M) with N the number of keys and M the number of values",
    summary="Removes and returns values from one end of the first list that exists.",
)
def lmpop(view: View, args: list[bytes], context: Context) -> bytes:
    """LMPOP numkeys key [key ...] LEFT | RIGHT [COUNT count]: [key, values], or null if no list exists."""
    keys, left, count = pop_arguments(args, ENDS)
    return pop_first_list(view, keys, left, count, context) or resp.null_array(context.proto)


def pop_first_list(
    view: View, keys: list[bytes], left: bool, count: int, context: Context
) -> bytes | None:
    """Run LMPOP with parsed arguments. Returns None if no list exists."""
    for key in keys:
        values = List(view, context.db, key)
        if len(values):
            taken = take_values(values, count, left)
            values.save()
            return resp.array([resp.bulk(key), array_in_parts(view, taken)])
    return None


def move(
    view: View, args: list[bytes], context: Context, *, from_left: bool, to_left: bool
) -> bytes:
    """Move a value from one end of the list args[1] to one end of the list args[2]."""
    source = List(view, context.db, args[1])
    if not len(source):
        return resp.null(context.proto)
    # If both are the same list, open it only once. Otherwise the second `save` would undo the first.
    target = source if args[1] == args[2] else List(view, context.db, args[2])
    taken = take_values(source, 1, from_left)
    target.insert(0 if to_left else len(target), taken)
    source.save()
    target.save()
    return resp.bulk(taken[0])


@command(
    "LMOVE",
    5,
    write=True,
    last_key=2,
    group="list",
    since="6.2.0",
    flags=("denyoom",),
    summary="Moves a value from one end of a list to either end of the same or another list.",
)
def lmove(view: View, args: list[bytes], context: Context) -> bytes:
    """LMOVE source destination LEFT | RIGHT LEFT | RIGHT: the value, or null if the source does not exist."""
    from_left, to_left = is_left(args[3]), is_left(args[4])
    return move(view, args, context, from_left=from_left, to_left=to_left)


@command(
    "RPOPLPUSH",
    3,
    write=True,
    last_key=2,
    group="list",
    since="1.2.0",
    flags=("denyoom",),
    summary="The same as LMOVE with RIGHT and LEFT.",
)
def rpoplpush(view: View, args: list[bytes], context: Context) -> bytes:
    """RPOPLPUSH source destination: the value, or null if the source does not exist."""
    return move(view, args, context, from_left=False, to_left=True)


# Reading


@command("LLEN", 2, group="list", flags=("fast",), summary="Returns the length of a list.")
def llen(view: View, args: list[bytes], context: Context) -> bytes:
    """LLEN key: 0 if the list does not exist."""
    return resp.integer(len(List(view, context.db, args[1])))


@command(
    "LRANGE",
    4,
    group="list",
    complexity="O(log N + M) with N the length of the list and M the number of values",
    summary="Returns the values of a list between two indexes.",
)
def lrange(view: View, args: list[bytes], context: Context) -> bytes:
    """LRANGE key first last: both indexes are included, and negative ones count from the end."""
    first, last = integer(args[2]), integer(args[3])
    values = List(view, context.db, args[1])
    return array_in_parts(view, values.slice(*span(first, last, len(values))))


@command("LINDEX", 3, group="list", complexity=_TO_RANK, summary="Returns the value at an index.")
def lindex(view: View, args: list[bytes], context: Context) -> bytes:
    """LINDEX key index: null if the index is out of range."""
    # Like Redis, check the key first, so that a wrong type is reported before an invalid index.
    values = List(view, context.db, args[1])
    if not len(values):
        return resp.null(context.proto)
    rank = integer(args[2])
    rank += len(values) if rank < 0 else 0
    if not 0 <= rank < len(values):
        return resp.null(context.proto)
    return resp.bulk(values.slice(rank, rank + 1)[0])


@command(
    "LPOS",
    -3,
    group="list",
    since="6.0.6",
    complexity="O(N) with N the length of the list",
    summary="Returns the indexes at which a list has a value.",
)
def lpos(view: View, args: list[bytes], context: Context) -> bytes:
    """LPOS key value [RANK rank] [COUNT count] [MAXLEN length]: an index or null, or an array with COUNT."""
    match, count, looked_at = 1, -1, 0
    for at in range(3, len(args), 2):
        if at + 1 == len(args):
            raise CommandError(SYNTAX)
        name, number = args[at].upper(), args[at + 1]
        if name == b"RANK":
            match = _match(number)
        elif name == b"COUNT":
            count = at_least(0, number, "ERR COUNT can't be negative")
        elif name == b"MAXLEN":
            looked_at = at_least(0, number, "ERR MAXLEN can't be negative")
        else:
            raise CommandError(SYNTAX)
    values = List(view, context.db, args[1])
    found = _ranks(values, args[2], match, abs(count), looked_at)
    if count >= 0:
        return resp.array([resp.integer(rank) for rank in counted(found, view.spend)])
    return resp.integer(found[0]) if found else resp.null(context.proto)


def _match(text: bytes) -> int:
    """The match with which LPOS starts: 1 is the first one, -1 the last one."""
    number = negatable(text)
    if not number:
        raise CommandError(
            "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... "
            "or use negative to start from the end of the list"
        )
    return number


def _ranks(values: List, value: bytes, match: int, count: int, looked_at: int) -> list[int]:
    """The indexes of `value`, starting with the given match (see `_match`). Returns at most `count` indexes
    and compares at most `looked_at` values; 0 means no limit."""
    length = len(values)
    skip = abs(match) - 1
    found: list[int] = []
    walk = values.walk() if match > 0 else values.walk_back(length - 1)
    for at, one in enumerate(walk):
        if looked_at and at >= looked_at:
            break
        if one == value:
            if skip:
                skip -= 1
                continue
            found.append(at if match > 0 else length - 1 - at)
            if len(found) == count:
                break
    return found


# Changing


@command("LSET", 4, write=True, group="list", flags=("denyoom",), complexity=_TO_RANK,
         summary="Replaces the value at an index.")  # fmt: skip
def lset(view: View, args: list[bytes], context: Context) -> bytes:
    """LSET key index value."""
    values = List(view, context.db, args[1])
    if not len(values):
        raise CommandError(NO_SUCH_KEY)
    rank = integer(args[2])
    rank += len(values) if rank < 0 else 0
    if not 0 <= rank < len(values):
        raise CommandError("ERR index out of range")
    values.splice(rank, 1, [args[3]])
    values.save()
    return resp.OK


@command(
    "LINSERT",
    5,
    write=True,
    group="list",
    since="2.2.0",
    flags=("denyoom",),
    complexity="O(N) with N the number of values before the pivot",
    summary="Inserts a value before or after the first occurrence of another value.",
)
def linsert(view: View, args: list[bytes], context: Context) -> bytes:
    """LINSERT key BEFORE | AFTER pivot value: the new length, -1 if the list does not contain the pivot, or 0
    if the list does not exist."""
    where = args[2].upper()
    if where not in (b"BEFORE", b"AFTER"):
        raise CommandError(SYNTAX)
    values = List(view, context.db, args[1])
    if not len(values):
        return resp.ZERO
    found = _ranks(values, args[3], 1, 1, 0)
    if not found:
        return resp.integer(-1)
    values.insert(found[0] + (where == b"AFTER"), [args[4]])
    values.save()
    return resp.integer(len(values))


@command(
    "LREM",
    4,
    write=True,
    group="list",
    complexity="O(N) with N the length of the list",
    summary="Removes occurrences of a value from a list.",
)
def lrem(view: View, args: list[bytes], context: Context) -> bytes:
    """LREM key count value: the number of removed values.

    A positive count removes the first occurrences, a negative one the last, and 0 removes all."""
    count = negatable(args[2])
    values = List(view, context.db, args[1])
    found = _ranks(values, args[3], -1 if count < 0 else 1, abs(count), 0)
    values.drop(sorted(found))
    values.save()
    return resp.integer(len(found))


@command(
    "LTRIM",
    4,
    write=True,
    group="list",
    complexity="O(N) with N the number of removed values",
    summary="Removes all values except those between two indexes.",
)
def ltrim(view: View, args: list[bytes], context: Context) -> bytes:
    """LTRIM key first last: both indexes are included, and negative ones count from the end."""
    first, last = integer(args[2]), integer(args[3])
    values = List(view, context.db, args[1])
    values.keep(*span(first, last, len(values)))
    values.save()
    return resp.OK
