"""Commands on hashes."""

from quoit.data.collections import Hash
from quoit.data.commands.keyspace import scan_filter, scan_options, scan_reply, scan_start
from quoit.data.commands.parse import (
    INT64_MAX,
    INT64_MIN,
    integer,
    integer_or_none,
    long_double,
    negatable,
)
from quoit.data.commands.values import array_in_parts, values_reply
from quoit.data.deadline import counted
from quoit.data.errors import NOT_A_FLOAT, OVERFLOW, SYNTAX, CommandError, wrong_arity
from quoit.data.longdouble import format_number, total
from quoit.data.table import Context, command
from quoit.data.view import View
from quoit.wire import resp

__all__ = ["hset"]

_PER_FIELD = "O(N) with N the number of fields in the command"
_WHOLE = "O(N) with N the number of fields in the hash"


def _open(view: View, args: list[bytes], context: Context) -> Hash:
    """The hash args[1]."""
    return Hash(view, context.db, args[1])


# Writing


def _set(view: View, args: list[bytes], context: Context, name: str) -> int:
    """Set the fields in `args` and return how many are new."""
    if len(args) % 2:
        raise wrong_arity(name)
    size = sum(map(len, args))
    fields = Hash.reopen(view, context.db, args[1], size)
    before = len(fields)
    fields.update(dict(zip(args[2::2], args[3::2], strict=True)))
    fields.keep_open(size)
    return len(fields) - before


@command(
    "HSET",
    -4,
    write=True,
    keeps_open=True,
    group="hash",
    since="2.0.0",
    flags=("denyoom", "fast"),
    complexity=_PER_FIELD,
    summary="Sets fields of a hash and returns how many are new.",
)
def hset(view: View, args: list[bytes], context: Context) -> bytes:
    """HSET key field value [field value ...]."""
    return resp.integer(_set(view, args, context, "hset"))


@command(
    "HMSET",
    -4,
    write=True,
    keeps_open=True,
    group="hash",
    since="2.0.0",
    flags=("denyoom", "fast"),
    complexity=_PER_FIELD,
    summary="The old name of HSET.",
)
def hmset(view: View, args: list[bytes], context: Context) -> bytes:
    """HMSET key field value [field value ...]."""
    _set(view, args, context, "hmset")
    return resp.OK


@command(
    "HSETNX",
    4,
    write=True,
    group="hash",
    since="2.0.0",
    flags=("denyoom", "fast"),
    summary="Sets a field of a hash, only if the field does not exist.",
)
def hsetnx(view: View, args: list[bytes], context: Context) -> bytes:
    """HSETNX key field value: 1 if the field was set."""
    fields = _open(view, args, context)
    if fields.get(args[2]) is not None:
        return resp.ZERO
    fields.set(args[2], args[3])
    fields.save()
    return resp.ONE


@command(
    "HDEL",
    -3,
    write=True,
    group="hash",
    since="2.0.0",
    flags=("fast",),
    complexity=_PER_FIELD,
    summary="Deletes fields of a hash and returns how many existed.",
)
def hdel(view: View, args: list[bytes], context: Context) -> bytes:
    """HDEL key field [field ...]. Also deletes a hash that becomes empty."""
    fields = _open(view, args, context)
    gone = fields.discard(args[2:])
    fields.save()
    return resp.integer(gone)


@command(
    "HINCRBY",
    4,
    write=True,
    group="hash",
    since="2.0.0",
    flags=("denyoom", "fast"),
    summary="Adds a number to the integer in a field of a hash.",
)
def hincrby(view: View, args: list[bytes], context: Context) -> bytes:
    """HINCRBY key field increment: the new value; a field that does not exist counts as 0."""
    delta = integer(args[3])
    fields = _open(view, args, context)
    old = fields.get(args[2])
    value = integer_or_none(b"0" if old is None else old)
    if value is None:
        raise CommandError("ERR hash value is not an integer")
    value += delta
    if not INT64_MIN <= value <= INT64_MAX:
        raise CommandError(OVERFLOW)
    fields.replace(args[2], b"%d" % value)
    fields.save()
    return resp.integer(value)


@command(
    "HINCRBYFLOAT",
    4,
    write=True,
    group="hash",
    since="2.6.0",
    flags=("denyoom", "fast"),
    summary="Adds a floating-point number to the number in a field of a hash.",
)
def hincrbyfloat(view: View, args: list[bytes], context: Context) -> bytes:
    """HINCRBYFLOAT key field increment: the new value as text."""
    delta = long_double(view, args[3])
    if delta is None:
        raise CommandError(NOT_A_FLOAT)
    if isinstance(delta, str):
        raise CommandError("ERR value is NaN or Infinity")
    fields = _open(view, args, context)
    old = fields.get(args[2])
    value = long_double(view, b"0" if old is None else old)
    if value is None:
        raise CommandError("ERR hash value is not a float")
    result = None if isinstance(value, str) else total(value, delta)
    if result is None:
        raise CommandError("ERR increment would produce NaN or Infinity")
    text = format_number(result)
    fields.replace(args[2], text)
    fields.save()
    return resp.bulk(text)


# Reading


@command(
    "HGET",
    3,
    group="hash",
    since="2.0.0",
    flags=("fast",),
    summary="Returns the value of a field of a hash.",
)
def hget(view: View, args: list[bytes], context: Context) -> bytes:
    """HGET key field."""
    value = _open(view, args, context).get(args[2])
    return resp.null(context.proto) if value is None else resp.bulk(value)


@command(
    "HMGET",
    -3,
    group="hash",
    since="2.0.0",
    flags=("fast",),
    complexity=_PER_FIELD,
    summary="Returns the values of several fields of a hash, with null for missing ones.",
)
def hmget(view: View, args: list[bytes], context: Context) -> bytes:
    """HMGET key field [field ...]."""
    fields = _open(view, args, context)
    return values_reply(map(fields.get, args[2:]), context.proto)


@command(
    "HGETALL",
    2,
    group="hash",
    since="2.0.0",
    complexity=_WHOLE,
    summary="Returns all fields and values of a hash.",
)
def hgetall(view: View, args: list[bytes], context: Context) -> bytes:
    """HGETALL key."""
    fields = _open(view, args, context)
    pairs = [(resp.bulk(name), resp.bulk(value)) for name, value in fields.items()]
    return resp.mapping(pairs, context.proto)


@command(
    "HKEYS",
    2,
    group="hash",
    since="2.0.0",
    complexity=_WHOLE,
    summary="Returns the names of all fields of a hash.",
)
def hkeys(view: View, args: list[bytes], context: Context) -> bytes:
    """HKEYS key."""
    return resp.bulk_array([name for name, _ in _open(view, args, context).items()])


@command(
    "HVALS",
    2,
    group="hash",
    since="2.0.0",
    complexity=_WHOLE,
    summary="Returns the values of all fields of a hash.",
)
def hvals(view: View, args: list[bytes], context: Context) -> bytes:
    """HVALS key."""
    return resp.bulk_array([value for _, value in _open(view, args, context).items()])


@command(
    "HLEN",
    2,
    group="hash",
    since="2.0.0",
    flags=("fast",),
    summary="Returns the number of fields of a hash.",
)
def hlen(view: View, args: list[bytes], context: Context) -> bytes:
    """HLEN key."""
    return resp.integer(len(_open(view, args, context)))


@command(
    "HSTRLEN",
    3,
    group="hash",
    since="3.2.0",
    flags=("fast",),
    summary="Returns the length of a field's value in bytes.",
)
def hstrlen(view: View, args: list[bytes], context: Context) -> bytes:
    """HSTRLEN key field: 0 if the field does not exist."""
    return resp.integer(len(_open(view, args, context).get(args[2]) or b""))


@command(
    "HEXISTS",
    3,
    group="hash",
    since="2.0.0",
    flags=("fast",),
    summary="Returns whether a field of a hash exists.",
)
def hexists(view: View, args: list[bytes], context: Context) -> bytes:
    """HEXISTS key field: 1 if the field exists."""
    return resp.ZERO if _open(view, args, context).get(args[2]) is None else resp.ONE


@command(
    "HRANDFIELD",
    -2,
    group="hash",
    since="6.2.0",
    complexity="O(N) with N the number of returned fields",
    summary="Returns random fields of a hash.",
)
def hrandfield(view: View, args: list[bytes], context: Context) -> bytes:
    """HRANDFIELD key [count [WITHVALUES]]: `count` distinct fields, or -count that may repeat."""
    if len(args) == 2:
        fields = _open(view, args, context)
        return resp.bulk(fields.sample(1)[0][0]) if len(fields) else resp.null(context.proto)
    count = negatable(args[2])
    with_values = len(args) > 3
    if with_values:
        if len(args) > 4 or args[3].upper() != b"WITHVALUES":
            raise CommandError(SYNTAX)
        if abs(count) > INT64_MAX // 2:
            raise CommandError("ERR value is out of range")
    fields = _open(view, args, context)
    drawn = fields.sample(count, with_values=with_values) if len(fields) else []
    if not with_values:
        return array_in_parts(view, [name for name, _ in drawn])
    if context.proto == 2:
        return array_in_parts(view, [part for pair in drawn for part in pair])
    return resp.array([resp.bulk_array(pair) for pair in counted(drawn, view.spend)])


@command(
    "HSCAN",
    -3,
    group="hash",
    since="2.8.0",
    complexity="O(1) per call, O(N) for a whole iteration over N fields",
    summary="Iterates over the fields of a hash, a few per call.",
)
def hscan(view: View, args: list[bytes], context: Context) -> bytes:
    """HSCAN key cursor [MATCH pattern] [COUNT n] [NOVALUES]."""
    place = scan_start(args[2])
    fields = _open(view, args, context)
    if not len(fields):
        return scan_reply(0, [])
    glob, count, no_values = scan_options(args[3:], b"NOVALUES")
    return scan_reply(
        *fields.scan(place, count, scan_filter(view, glob), with_values=not no_values)
    )
