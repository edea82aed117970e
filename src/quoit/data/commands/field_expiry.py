"""Commands that set and return the expiry times of single fields of a hash.

HGETEX, HSETEX and HGETDEL come from Redis 8.0, the others from 7.4. Valkey 9 has them too, but returns
different errors for some mistakes. We follow Redis.
"""

from quoit.data.collections import Hash
from quoit.data.commands.expiry import UNITS
from quoit.data.commands.parse import at_least, integer
from quoit.data.commands.values import Room, bounded, values_reply
from quoit.data.errors import CommandError, expire_error, wrong_arity
from quoit.data.table import Context, Handler, command
from quoit.data.view import View
from quoit.wire import resp

__all__ = ["hgetdel"]

_PER_FIELD = "O(N) with N the number of fields in the command"
_EXPIRE_MS_MAX = (1 << 46) - 1
"""The latest time that Redis allows, in the year 4199."""
_CONDITIONS = (b"NX", b"XX", b"GT", b"LT")
_BAD_COUNT = "ERR Number of fields must be a positive integer"

_NO_FIELD, _NEVER = -2, -1
_REFUSED, _SET, _DELETED = 0, 1, 2


def _open(view: View, args: list[bytes], context: Context) -> Hash:
    return Hash(view, context.db, args[1])


def _names(args: list[bytes], at: int, bad_count: str = _BAD_COUNT) -> list[bytes]:
    """The fields in args[at:]. Raises CommandError unless it is `FIELDS numfields field [field ...]`."""
    if len(args) <= at or args[at].upper() != b"FIELDS":
        raise CommandError("ERR Mandatory argument FIELDS is missing or not at the right position")
    count = at_least(1, args[at + 1] if len(args) > at + 1 else b"", bad_count)
    names = args[at + 2 :]
    if count != len(names):
        raise CommandError("ERR The `numfields` parameter must match the number of arguments")
    return names


def _deadline(text: bytes, unit_ms: int, base_ms: int, name: str) -> int:
    """The expiry time for the command `name` in Unix milliseconds. Raises CommandError if it is invalid."""
    value = integer(text)
    if value < 0:
        raise CommandError("ERR invalid expire time, must be >= 0")
    if value * unit_ms > _EXPIRE_MS_MAX - base_ms:
        raise expire_error(name)
    return value * unit_ms + base_ms


def _expire(fields: Hash, name: bytes, value: bytes, expire_ms: int) -> int:
    """Set a field with an expiry time, or delete the field if that time has passed."""
    if expire_ms <= fields.view.now_ms:
        fields.remove(name)
        return _DELETED
    fields.put(name, value, expire_ms)
    return _SET


def _refused(condition: bytes, expire_ms: int, old: int) -> bool:
    """Whether the condition forbids the new expiry time `expire_ms`. `old` is the current one, or 0 if the
    field never expires, which counts as later than any time."""
    if not old:
        return condition in (b"XX", b"GT")
    return (
        condition == b"NX"
        or (condition == b"GT" and expire_ms <= old)
        or (condition == b"LT" and expire_ms >= old)
    )


def _setter(name: str, unit_ms: int, relative: bool) -> Handler:
    def expire(view: View, args: list[bytes], context: Context) -> bytes:
        """HEXPIRE key time [NX | XX | GT | LT] FIELDS numfields field [field ...]: for each field 1 if the
        time was set, 0 if the condition forbids it, 2 if the field was deleted because the time has passed,
        -2 if the field does not exist."""
        fields = _open(view, args, context)
        expire_ms = _deadline(args[2], unit_ms, view.now_ms if relative else 0, name)
        condition = args[3].upper()
        if condition not in _CONDITIONS:
            condition = b""
        names = _names(
            args, 4 if condition else 3, "ERR Parameter `numFields` should be greater than 0"
        )
        results: list[int] = []
        for field in names:
            old = fields.expiry(field)
            if old is None:
                results.append(_NO_FIELD)
            elif _refused(condition, expire_ms, old):
                results.append(_REFUSED)
            else:
                results.append(_expire(fields, field, fields.get(field) or b"", expire_ms))
        fields.save()
        return resp.array([resp.integer(result) for result in results])

    return expire


for _name, _unit_ms, _relative, _summary in (
    ("HEXPIRE", 1000, True, "Sets the time to live of hash fields in seconds."),
    ("HPEXPIRE", 1, True, "The same as HEXPIRE, in milliseconds."),
    ("HEXPIREAT", 1000, False, "Sets the expiry time of hash fields in Unix seconds."),
    ("HPEXPIREAT", 1, False, "The same as HEXPIREAT, in milliseconds."),
):
    command(
        _name,
        -6,
        write=True,
        group="hash",
        since="7.4.0",
        flags=("denyoom", "fast"),
        complexity=_PER_FIELD,
        summary=_summary,
    )(_setter(_name.lower(), _unit_ms, _relative))


def _getter(unit_ms: int, absolute: bool) -> Handler:
    def remaining(view: View, args: list[bytes], context: Context) -> bytes:
        """HTTL key FIELDS numfields field [field ...]: for each field the time, -1 if it never expires, -2 if
        it does not exist."""
        fields = _open(view, args, context)
        results: list[int] = []
        for name in _names(args, 2):
            expire_ms = fields.expiry(name)
            if not expire_ms:
                results.append(_NO_FIELD if expire_ms is None else _NEVER)
            else:
                time_ms = expire_ms - (0 if absolute else view.now_ms)
                results.append(-(-time_ms // unit_ms))
        return resp.array([resp.integer(result) for result in results])

    return remaining


for _name, _unit_ms, _absolute, _summary in (
    ("HTTL", 1000, False, "Returns the time to live of hash fields in seconds."),
    ("HPTTL", 1, False, "The same as HTTL, in milliseconds."),
    ("HEXPIRETIME", 1000, True, "Returns the expiry time of hash fields in Unix seconds."),
    ("HPEXPIRETIME", 1, True, "The same as HEXPIRETIME, in milliseconds."),
):
    command(
        _name,
        -5,
        group="hash",
        since="7.4.0",
        flags=("fast",),
        complexity=_PER_FIELD,
        summary=_summary,
    )(_getter(_unit_ms, _absolute))


@command(
    "HPERSIST",
    -5,
    write=True,
    group="hash",
    since="7.4.0",
    flags=("fast",),
    complexity=_PER_FIELD,
    summary="Removes the expiry times of fields of a hash.",
)
def hpersist(view: View, args: list[bytes], context: Context) -> bytes:
    """HPERSIST key FIELDS numfields field [field ...]: for each field 1 if it had an expiry time, -1 if it
    had none, -2 if it does not exist."""
    fields = _open(view, args, context)
    results: list[int] = []
    for name in _names(args, 2):
        expire_ms = fields.expiry(name)
        if not expire_ms:
            results.append(_NO_FIELD if expire_ms is None else _NEVER)
        else:
            fields.put(name, fields.get(name) or b"", 0)
            results.append(_SET)
    fields.save()
    return resp.array([resp.integer(result) for result in results])


@command(
    "HGETDEL",
    -5,
    write=True,
    group="hash",
    since="8.0.0",
    flags=("fast",),
    complexity=_PER_FIELD,
    summary="Returns the values of fields of a hash and deletes the fields.",
)
def hgetdel(view: View, args: list[bytes], context: Context) -> bytes:
    """HGETDEL key FIELDS numfields field [field ...]."""
    fields = _open(view, args, context)
    values = bounded(map(fields.remove, _names(args, 2)))
    fields.save()
    return values_reply(values, context.proto)


@command(
    "HGETEX",
    -5,
    write=True,
    group="hash",
    since="8.0.0",
    flags=("fast",),
    complexity=_PER_FIELD,
    summary="Returns the values of fields of a hash and changes or removes their expiry times.",
)
def hgetex(view: View, args: list[bytes], context: Context) -> bytes:
    """HGETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST] FIELDS numfields field [field ...]."""
    fields = _open(view, args, context)
    option = args[2].upper()
    expire_ms = 0
    at = 2
    if option in UNITS:
        relative, unit_ms = UNITS[option]
        expire_ms = _deadline(args[3], unit_ms, view.now_ms if relative else 0, "hgetex")
        at = 4
    elif option == b"PERSIST":
        at = 3
    values: list[bytes | None] = []
    room = Room()
    for name in _names(args, at):
        value = fields.get(name)
        values.append(value and room.take(value))
        if value is not None and option in UNITS:
            _expire(fields, name, value, expire_ms)
        elif value is not None and option == b"PERSIST" and fields.expiry(name):
            fields.put(name, value, 0)
    fields.save()
    return values_reply(values, context.proto)


@command(
    "HSETEX",
    -6,
    write=True,
    group="hash",
    since="8.0.0",
    flags=("denyoom", "fast"),
    complexity=_PER_FIELD,
    summary="Sets fields of a hash. Options add an expiry time or a condition.",
)
def hsetex(view: View, args: list[bytes], context: Context) -> bytes:
    """HSETEX key [FNX | FXX] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL] FIELDS numfields field value
    [field value ...]: 1 if the fields were set, 0 if the condition forbids it."""
    condition = unit = b""
    expire_ms = 0
    at = 2
    while at < len(args) and args[at].upper() != b"FIELDS":
        option = args[at].upper()
        at += 1
        if option in (b"FNX", b"FXX"):
            if condition:
                raise CommandError("ERR Only one of FXX or FNX arguments can be specified")
            condition = option
        elif option in UNITS or option == b"KEEPTTL":
            if unit:
                raise CommandError(
                    "ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified"
                )
            unit = option
            if option in UNITS:
                if at == len(args):
                    raise CommandError("ERR missing expire time")
                relative, unit_ms = UNITS[option]
                base_ms = view.now_ms if relative else 0
                expire_ms = _deadline(args[at], unit_ms, base_ms, "hsetex")
                at += 1
        else:
            shown = args[at - 1].decode("utf-8", "surrogateescape")
            raise CommandError(f"ERR unknown argument: {shown}")
    if at + 3 >= len(args):
        raise wrong_arity("hsetex")
    count = at_least(1, args[at + 1], "ERR invalid number of fields")
    pairs = args[at + 2 :]
    if len(pairs) != 2 * count:
        raise wrong_arity("hsetex")
    fields = _open(view, args, context)
    names = pairs[::2]
    if condition and any((fields.get(name) is None) == (condition == b"FXX") for name in names):
        return resp.ZERO
    for name, value in zip(names, pairs[1::2], strict=True):
        if unit == b"KEEPTTL":
            fields.replace(name, value)
        elif unit:
            _expire(fields, name, value, expire_ms)
        else:
            fields.set(name, value)
    fields.save()
    return resp.ONE
