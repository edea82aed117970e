"""Commands that set and get whole strings."""

from quoit.base import limits
from quoit.data.commands.expiry import UNITS, deadline
from quoit.data.commands.values import too_large
from quoit.data.errors import SYNTAX, WRONGTYPE, CommandError, wrong_arity
from quoit.data.record import STRING, Record
from quoit.data.table import Context, command
from quoit.data.view import View
from quoit.wire import resp

__all__ = ["get", "set_"]

_NO_DIGESTS = (
    "ERR IFDEQ and IFDNE are not supported, nothing was changed; use IFEQ or IFNE with the value"
)


@command("GET", 2, flags=("fast",), summary="Returns the string that a key holds.")
def get(view: View, args: list[bytes], context: Context) -> bytes:
    """GET key."""
    value = view.get_string(context.db, args[1])
    if value is None:
        return resp.NULL3 if context.proto == 3 else resp.NULL2
    return b"$%d\r\n%b\r\n" % (len(value), value)


@command(
    "SET",
    -3,
    write=True,
    flags=("denyoom",),
    summary="Sets a key to a string and replaces any old value. Options add an expiry time or a condition.",
)
def set_(view: View, args: list[bytes], context: Context) -> bytes:
    """SET key value [NX | XX | IFEQ value | IFNE value] [GET] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL]."""
    if len(args) == 3:
        view.put(context.db, args[1], STRING, args[2])
        return resp.OK
    return _set_with_options(view, args, context)


_CONDITIONS = (b"NX", b"XX", b"IFEQ", b"IFNE")
_DIGESTS = (b"IFDEQ", b"IFDNE")


def _options(
    args: list[bytes], at: int, allowed: tuple[bytes, ...]
) -> tuple[dict[bytes, bytes], bytes, bytes]:
    """The options of SET and GETEX: (other options -> their arguments, EX/PX/EXAT/PXAT or b"", its time).
    Raises CommandError for unknown or contradictory options. A repeated unit overrides the earlier one, as
    in Redis."""
    others: dict[bytes, bytes] = {}
    unit = time = b""
    while at < len(args):
        option = args[at].upper()
        at += 1
        if option in UNITS and unit in (b"", option) and at < len(args):
            unit = option
            time = args[at]
            at += 1
        elif option in _DIGESTS and b"IFEQ" in allowed:
            raise CommandError(_NO_DIGESTS)
        elif option in allowed:
            others[option] = b""
            if option in (b"IFEQ", b"IFNE"):
                if at == len(args):
                    raise CommandError(SYNTAX)
                others[option] = args[at]
                at += 1
        else:
            raise CommandError(SYNTAX)
    if len(others) > 1 and sum(name in others for name in _CONDITIONS) > 1:
        raise CommandError(SYNTAX)
    if unit and (b"KEEPTTL" in others or b"PERSIST" in others):
        raise CommandError(SYNTAX)
    return others, unit, time


def _is_met(record: Record | None, condition: bytes, wanted: bytes) -> bool:
    """Whether the old record meets a condition of SET or DELEX."""
    if condition in (b"NX", b"XX"):
        return (record is None) == (condition == b"NX")
    same = record is not None and record.payload == wanted
    return same == (condition == b"IFEQ")


def _set_with_options(view: View, args: list[bytes], context: Context) -> bytes:
    others, unit, time = _options(args, 3, (*_CONDITIONS, b"GET", b"KEEPTTL"))
    expire_ms = deadline(unit, time, view.now_ms, "set") if unit else 0
    db, key = context.db, args[1]
    want_old = b"GET" in others
    record = None
    if others:
        compared = want_old or b"IFEQ" in others or b"IFNE" in others
        record = view.get_string_record(db, key) if compared else view.get(db, key)
    met = all(_is_met(record, name, others[name]) for name in _CONDITIONS if name in others)
    if met:
        if b"KEEPTTL" in others and record is not None:
            expire_ms = record.expire_ms
        view.put(db, key, STRING, args[2], expire_ms)
    if want_old:
        return resp.null(context.proto) if record is None else resp.bulk(record.payload)
    return resp.OK if met else resp.null(context.proto)


@command(
    "DELEX",
    -2,
    write=True,
    since="8.4.0",
    flags=("fast",),
    summary="Deletes a key, or only if its string equals a value or differs from it.",
)
def delex(view: View, args: list[bytes], context: Context) -> bytes:
    """DELEX key [IFEQ value | IFNE value]: 1 if the key was deleted."""
    db, key = context.db, args[1]
    if len(args) == 2:
        return resp.integer(view.delete(db, key))
    if len(args) != 4:
        raise wrong_arity("delex")
    condition = args[2].upper()
    if condition in _DIGESTS:
        raise CommandError(_NO_DIGESTS)
    if condition not in (b"IFEQ", b"IFNE"):
        raise CommandError("ERR Invalid condition. Use IFEQ or IFNE")
    record = view.get_string_record(db, key)
    if record is None or not _is_met(record, condition, args[3]):
        return resp.ZERO
    return resp.integer(view.delete(db, key))


@command(
    "DELIFEQ",
    3,
    write=True,
    since="9.0.0",
    flags=("fast",),
    summary="The same as DELEX with IFEQ, as in Valkey.",
)
def delifeq(view: View, args: list[bytes], context: Context) -> bytes:
    """DELIFEQ key value: 1 if the key was deleted."""
    return delex(view, [args[0], args[1], b"IFEQ", args[2]], context)


@command(
    "SETNX",
    3,
    write=True,
    flags=("denyoom", "fast"),
    summary="The same as SET with NX.",
)
def setnx(view: View, args: list[bytes], context: Context) -> bytes:
    """SETNX key value: 1 if the key was set."""
    if view.exists(context.db, args[1]):
        return resp.ZERO
    view.put(context.db, args[1], STRING, args[2])
    return resp.ONE


@command(
    "SETEX",
    4,
    write=True,
    since="2.0.0",
    flags=("denyoom",),
    summary="The same as SET with EX.",
)
def setex(view: View, args: list[bytes], context: Context) -> bytes:
    """SETEX key seconds value."""
    expire_ms = deadline(b"EX", args[2], view.now_ms, "setex")
    view.put(context.db, args[1], STRING, args[3], expire_ms)
    return resp.OK


@command(
    "PSETEX",
    4,
    write=True,
    since="2.6.0",
    flags=("denyoom",),
    summary="The same as SET with PX.",
)
def psetex(view: View, args: list[bytes], context: Context) -> bytes:
    """PSETEX key milliseconds value."""
    expire_ms = deadline(b"PX", args[2], view.now_ms, "psetex")
    view.put(context.db, args[1], STRING, args[3], expire_ms)
    return resp.OK


@command(
    "GETEX",
    -2,
    write=True,
    since="6.2.0",
    flags=("fast",),
    summary="Returns the string that a key holds and changes or removes its expiry time.",
)
def getex(view: View, args: list[bytes], context: Context) -> bytes:
    """GETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST]."""
    plain, unit, time = _options(args, 2, (b"PERSIST",))
    expire_ms = deadline(unit, time, view.now_ms, "getex") if unit else 0
    db, key = context.db, args[1]
    # A string in chunks keeps them, so that only its record is written again.
    record = whole = view.get(db, key)
    if record is not None and record.type != STRING:
        whole = view.get_string_record(db, key)
    if record is None or whole is None:
        return resp.null(context.proto)
    if unit and expire_ms <= view.now_ms:
        view.delete(db, key)
    elif unit or (plain and record.expire_ms):
        view.put(db, key, record.type, record.payload, expire_ms)
    return resp.bulk(whole.payload)


@command(
    "GETDEL",
    2,
    write=True,
    since="6.2.0",
    flags=("fast",),
    summary="Returns the string that a key holds and deletes the key.",
)
def getdel(view: View, args: list[bytes], context: Context) -> bytes:
    """GETDEL key."""
    value = view.get_string(context.db, args[1])
    if value is None:
        return resp.null(context.proto)
    view.delete(context.db, args[1])
    return resp.bulk(value)


@command(
    "GETSET",
    3,
    write=True,
    flags=("denyoom", "fast"),
    summary="The same as SET with GET.",
)
def getset(view: View, args: list[bytes], context: Context) -> bytes:
    """GETSET key value."""
    old = view.get_string(context.db, args[1])
    view.put(context.db, args[1], STRING, args[2])
    return resp.null(context.proto) if old is None else resp.bulk(old)


@command(
    "MGET",
    -2,
    last_key=-1,
    flags=("fast",),
    complexity="O(N) with N the number of keys",
    summary="Returns the strings of several keys, with null for keys that hold no string.",
)
def mget(view: View, args: list[bytes], context: Context) -> bytes:
    """MGET key [key ...]."""
    null = resp.null(context.proto)
    parts: list[bytes] = []
    room = limits.TRANSACTION_REPLIES_BYTES_MAX
    for key in args[1:]:
        try:
            value = view.get_string(context.db, key)
        except CommandError as error:
            if str(error) != WRONGTYPE:
                raise
            value = None
        if value is None:
            parts.append(null)
            continue
        room -= len(value)
        if room < 0:
            raise too_large()
        parts.append(resp.bulk(value))
    return resp.array(parts)


def _pairs(args: list[bytes], name: str) -> list[tuple[bytes, bytes]]:
    """The (key, value) pairs of the command `name`."""
    if len(args) % 2 == 0:
        raise wrong_arity(name)
    return list(zip(args[1::2], args[2::2], strict=True))


@command(
    "MSET",
    -3,
    write=True,
    last_key=-1,
    key_step=2,
    since="1.0.1",
    flags=("denyoom",),
    complexity="O(N) with N the number of keys",
    summary="Sets several keys to strings.",
)
def mset(view: View, args: list[bytes], context: Context) -> bytes:
    """MSET key value [key value ...]."""
    for key, value in _pairs(args, "mset"):
        view.put(context.db, key, STRING, value)
    return resp.OK


@command(
    "MSETNX",
    -3,
    write=True,
    last_key=-1,
    key_step=2,
    since="1.0.1",
    flags=("denyoom",),
    complexity="O(N) with N the number of keys",
    summary="Sets several keys to strings, only if none of them exists.",
)
def msetnx(view: View, args: list[bytes], context: Context) -> bytes:
    """MSETNX key value [key value ...]: 1 if the keys were set."""
    pairs = _pairs(args, "msetnx")
    if any(view.exists(context.db, key) for key, _ in pairs):
        return resp.ZERO
    for key, value in pairs:
        view.put(context.db, key, STRING, value)
    return resp.ONE
