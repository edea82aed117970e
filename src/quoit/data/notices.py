"""Keyspace notifications: what the commands of a batch have done to which key, as messages on the channels
`__keyspace@0__:key` and `__keyevent@0__:event`. They are sent when the batch is committed."""

from collections.abc import Callable
from itertools import takewhile

from quoit.data.collections import Hash
from quoit.data.deletions import ABSENT
from quoit.data.record import FIELDS_EXPIRE
from quoit.data.table import Context, Spec, keys_of
from quoit.data.view import View
from quoit.wire import resp

__all__ = ["FLAGS", "observed", "parse_flags", "shown_flags", "tell_expiry", "tell_part"]

_ALL = "g$lshzxetd"
"""What the flag A stands for."""
FLAGS = frozenset("KEAnm" + _ALL)
_MESSAGE_BYTES = 128
"""What a message takes besides its name and its text."""

_CLASSES = {
    "string": "$", "bitmap": "$", "hyperloglog": "$", "list": "l", "set": "s", "hash": "h",
    "sorted-set": "z", "geo": "z", "stream": "t",
}  # fmt: skip
"""Group of a command -> the flag for its events, if it is not `g`."""
_OTHER_CLASSES = {"del": "g", "expire": "g", "persist": "g", "sortstore": "l"}
"""Event -> its flag, whatever the group of the command is."""
_EVENTS = {
    "BITOP": "set", "BITFIELD": "setbit", "DECR": "incrby", "DECRBY": "incrby", "GETSET": "set",
    "INCR": "incrby", "MSET": "set", "MSETNX": "set", "PFMERGE": "pfadd", "PSETEX": "set", "SETEX": "set",
    "SETNX": "set", "LPUSHX": "lpush", "RPUSHX": "rpush", "BLPOP": "lpop", "BRPOP": "rpop", "HMSET": "hset",
    "HSETNX": "hset", "HSETEX": "hset", "HGETDEL": "hdel", "ZINCRBY": "zincr", "BZPOPMIN": "zpopmin",
    "BZPOPMAX": "zpopmax", "GEOADD": "zadd", "PEXPIRE": "expire", "EXPIREAT": "expire",
    "PEXPIREAT": "expire", "SORT": "sortstore", "GEORADIUS": "georadiusstore",
    "GEORADIUSBYMEMBER": "georadiusstore",
}  # fmt: skip
"""Command -> event, if it is not the command's name in lower case."""
_ONLY_DELETE = frozenset(("DEL", "DELEX", "DELIFEQ", "GETDEL", "UNLINK"))
_PAIRS = {
    "BRPOPLPUSH": ("rpop", "lpush"), "RPOPLPUSH": ("rpop", "lpush"), "RENAME": ("rename_from", "rename_to"),
    "RENAMENX": ("rename_from", "rename_to"), "SMOVE": ("srem", "sadd"),
}  # fmt: skip
"""Command on two keys -> the event of each."""
_PUSH_FIRST = frozenset(("BLMOVE", "BRPOPLPUSH", "LMOVE", "RPOPLPUSH"))
"""Commands that tell what has happened to their second key first."""
_LOOKING = frozenset(("XAUTOCLAIM", "XCLAIM", "XREADGROUP"))
"""Commands that set `Context.only_looked`."""
_ZADD_OPTIONS = frozenset((b"NX", b"XX", b"GT", b"LT", b"CH", b"INCR"))
_TIMES = frozenset((b"EX", b"PX", b"EXAT", b"PXAT"))
_FIELD_TIMES = {"HEXPIRE": b"EX", "HPEXPIRE": b"PX", "HEXPIREAT": b"EXAT", "HPEXPIREAT": b"PXAT"}
"""Command -> the option that has the same meaning as its time."""


def parse_flags(text: str) -> str | None:
    """The flags of the setting `notify-keyspace-events`, with `A` written out. None if there are others."""
    if not set(text) <= FLAGS:
        return None
    flags = set(text) | (set(_ALL) if "A" in text else set())
    return "".join(sorted(flags - {"A"}))


def shown_flags(flags: str) -> str:
    """These flags as Redis shows them."""
    if set(_ALL) <= set(flags):
        return "A" + "".join(one for one in "KEnm" if one in flags)
    return "".join(one for one in _ALL + "nKEm" if one in flags)


def observed(
    run: Callable[[View, list[bytes], Context], bytes],
    view: View,
    spec: Spec,
    args: list[bytes],
    context: Context,
) -> bytes:
    """Run a command, and add messages about what it has changed to `context.messages`. If it raises, there
    are none, because its changes are undone. This includes the deletion of expired keys."""
    told = len(context.messages)
    try:
        return _observed(run, view, spec, args, context)
    except Exception:
        del context.messages[told:]
        raise


def _observed(
    run: Callable[[View, list[bytes], Context], bytes],
    view: View,
    spec: Spec,
    args: list[bytes],
    context: Context,
) -> bytes:
    db = context.db
    # The commands that a script calls have their own events.
    keys = keys_of(spec, args) if spec.write and spec.group != "scripting" else []
    if spec.name not in _PUSH_FIRST:  # A list that is rotated has both events.
        keys = list(dict.fromkeys(keys))
    if spec.write and spec.group == "hash":
        _remove_expired_fields(view, db, args[1])
    before = [view.version(db, key) for key in keys]
    reply = run(view, args, context)
    if spec.name == "COPY":
        if reply == resp.ONE:
            _tell(view, context, _target_db(args, db), args[2], "copy_to", "g")
        return reply
    places = list(enumerate(zip(keys, before, strict=True)))
    for place, (key, version) in reversed(places) if spec.name in _PUSH_FIRST else places:
        now = view.written_version(db, key) if view.has_written(db, key) else version
        if now == version or version & now & ABSENT:
            continue
        if spec.name in _LOOKING and key in context.only_looked:
            continue  # A consumer that looks after each event would wake itself for ever.
        is_gone = bool(now & ABSENT)
        for event in _events(spec, args, place, is_gone, view.now_ms):
            _tell(view, context, db, key, event, _CLASSES.get(spec.group, "g"))
        if spec.name == "MOVE":
            _tell(view, context, int(args[2]), key, "move_to", "g")
    return reply


def _remove_expired_fields(view: View, db: int, key: bytes) -> None:
    """A command on the hash would remove them itself, and that would look like its own change."""
    record = view.get(db, key)
    if record is not None and record.type & FIELDS_EXPIRE:
        Hash(view, db, key)


def _target_db(args: list[bytes], db: int) -> int:
    """The database into which a successful COPY from `db` has written."""
    numbers = [word for word in args[3:] if word.upper() not in (b"DB", b"REPLACE")]
    return int(numbers[-1]) if numbers else db


def _events(spec: Spec, args: list[bytes], place: int, is_gone: bool, now_ms: int) -> list[str]:
    """What a command has done to its key at this place. The key `is_gone` if it does not exist now."""
    name = spec.name
    if name in _ONLY_DELETE:
        return ["del"]
    if name in _PAIRS:
        event = _PAIRS[name][min(place, 1)]
    elif name in ("LMOVE", "BLMOVE"):
        side = args[3 + place].upper()
        event = ("r" if side == b"RIGHT" else "l") + ("push" if place else "pop")
    elif name in ("LMPOP", "BLMPOP", "ZMPOP", "BZMPOP"):
        sides = {b"LEFT": "lpop", b"RIGHT": "rpop", b"MIN": "zpopmin", b"MAX": "zpopmax"}
        count_at = 2 if name.startswith("B") else 1
        event = sides[args[count_at + 1 + int(args[count_at])].upper()]
    elif name == "ZADD":
        given = takewhile(_ZADD_OPTIONS.__contains__, (word.upper() for word in args[2:]))
        event = "zincr" if b"INCR" in given else "zadd"
    elif name == "MOVE":
        event = "move_from"
    elif name == "XGROUP":
        event = "xgroup-" + args[1].decode("latin-1").lower()
    elif name == "GETEX":
        event = "expire" if _time(args[2:]) else "persist"
    elif name == "HGETEX":
        time = _time(args[2:])
        event = _field_event(*time, now_ms) if time else "hpersist"
    elif name in _FIELD_TIMES:
        event = _field_event(_FIELD_TIMES[name], args[2], now_ms)
    else:
        event = _EVENTS.get(name, name.lower())
    if is_gone and (event == "expire" or event.endswith("store") or name == "BITOP"):
        return ["del"]
    events = [event]
    if name in ("SETEX", "PSETEX") or (name == "SET" and _time(args[3:])):
        events.append("expire")
    elif name == "HSETEX" and (time := _time(args[2:])):
        events.append(_field_event(*time, now_ms))
    if is_gone and event not in ("rename_from", "move_from"):
        events.append("del")
    return events


def _time(options: list[bytes]) -> tuple[bytes, bytes] | None:
    """(EX, PX, EXAT or PXAT, its number) among the options of a command that has succeeded."""
    rest = iter(options)
    for word in rest:
        option = word.upper()
        if option in _TIMES:
            return option, next(rest)
        if option == b"FIELDS":
            break
        if option in (b"IFEQ", b"IFNE"):
            next(rest)
    return None


def _field_event(option: bytes, number: bytes, now_ms: int) -> str:
    """The event for fields that have got this expiry time. A time that has passed deletes them."""
    time_ms = int(number) * (1 if option.startswith(b"P") else 1000)
    return "hdel" if time_ms <= (now_ms if option.endswith(b"AT") else 0) else "hexpire"


def tell_expiry(context: Context, view: View, db: int, key: bytes, event: str) -> None:
    """Add messages about an expired key or field (View.listener). Whoever undoes the deletion must take them
    back, and whoever deletes it again will tell of it."""
    _tell(view, context, db, key, event, "h" if event == "hexpired" else "x")


def tell_part(view: View, spec: Spec, args: list[bytes], context: Context) -> None:
    """Add the messages about a removal that ends with a part of its work done (Unfinished)."""
    _tell(view, context, context.db, args[1], spec.name.lower(), _CLASSES[spec.group])


def _tell(view: View, context: Context, db: int, key: bytes, event: str, kind: str) -> None:
    flags = context.notify
    if _OTHER_CLASSES.get(event, kind) not in flags:
        return
    name = event.encode()
    messages = []
    if "K" in flags:
        messages.append((b"c__keyspace@%d__:%b" % (db, key), name))
    if "E" in flags:
        messages.append((b"c__keyevent@%d__:%b" % (db, name), key))
    for channel, text in messages:
        view.keep_room(len(channel) + len(text) + _MESSAGE_BYTES)
    context.messages += messages
