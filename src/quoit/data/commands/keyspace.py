"""Commands that iterate over the keys of a database, count them, or delete them all."""

from collections.abc import Callable, Iterable
from itertools import islice

from quoit.base import limits
from quoit.base.check import invariant
from quoit.base.limits import SLOTS
from quoit.base.slots import DATABASES, home_slot
from quoit.data.commands.parse import integer, integer_or_none
from quoit.data.errors import INVALID_CURSOR, SLOTS_MOVED, SYNTAX, TOO_MANY_NAMES, CommandError
from quoit.data.glob import Glob
from quoit.data.keys import CURSOR_END, HEAD_BYTES, blurred, parse_cursor, physical_key, position_of
from quoit.data.record import TYPE, TYPE_NAMES
from quoit.data.scripts.contracts import Refused
from quoit.data.table import COMMANDS, INTERNAL, Context, Spec, command
from quoit.data.view import View
from quoit.wire import resp

__all__ = [
    "COUNTS",
    "WITHIN",
    "scan",
    "scan_count",
    "scan_filter",
    "scan_options",
    "scan_reply",
    "scan_start",
    "within",
]

_SCAN_COUNT_DEFAULT = 10
_SCAN_COUNT_MAX = 10_000
"""SCAN never examines more keys than this, whatever COUNT says, so that one call stays short. Expired keys
count for this limit, but not for COUNT."""
_PASSED_KEYS = 5_000
"""A SCAN in a transaction ends early after at least this many keys of other users, and at most twice as
many. The number is drawn, so that the user cannot tell whether one particular key was among them."""

_RANDOM_CHOICES = 16


@command(
    "KEYS",
    2,
    first_key=0,
    fanout="all-concat",
    group="generic",
    complexity="O(N) with N the number of keys in the database",
    summary="Returns the keys that match a glob pattern. Use SCAN for large databases.",
)
def keys(view: View, args: list[bytes], context: Context) -> bytes:
    """KEYS pattern."""
    glob = Glob(args[1])
    if glob.literal is not None:
        key = glob.literal
        # KEYS runs on every shard, but only one of them owns the key.
        found = view.owns(context.db, key) and view.exists(context.db, key)
        return resp.bulk_array(_visible([key] if found else [], context))
    if glob.everything:
        return _names_reply(view.keys(context.db), context)
    return _names_reply(filter(glob.matches, view.keys(context.db, args[1])), context)


def _names_reply(names: Iterable[bytes], context: Context) -> bytes:
    """The keys that the user may see. Raises Refused as soon as they exceed the limit, because all of them
    may not fit into the memory. Like any reply of that size, this ends the whole script or MULTI."""
    found = []
    room = limits.KEYS_BYTES_MAX
    for name in names if context.rights is None else filter(context.rights.sees, names):
        room -= len(name)
        if room < 0:
            raise Refused(TOO_MANY_NAMES)
        found.append(name)
    return resp.bulk_array(found)


def _visible(names: Iterable[bytes], context: Context) -> list[bytes]:
    """Those of these keys that the user of a transaction may see."""
    return list(names if context.rights is None else filter(context.rights.sees, names))


def scan_count(args: list[bytes]) -> int:
    """The COUNT of a SCAN, or the default if there is none. SCAN itself refuses an invalid one."""
    count = _SCAN_COUNT_DEFAULT
    for option, value in zip(args[2::2], args[3::2], strict=False):
        if option.upper() == b"COUNT":
            count = integer_or_none(value) or _SCAN_COUNT_DEFAULT
    return min(count, _SCAN_COUNT_MAX)


def scan_start(cursor: bytes) -> int:
    """The position of a cursor. Raises CommandError if the cursor is invalid."""
    position = parse_cursor(cursor)
    if position is None:
        raise CommandError(INVALID_CURSOR)
    return position


def scan_reply(following: int, found: list[bytes]) -> bytes:
    """The reply of the SCAN family: the next cursor and the elements found."""
    return resp.array([resp.bulk(b"%d" % following), resp.bulk_array(found)])


def scan_filter(view: View, glob: Glob | None) -> Callable[[bytes], bool] | None:
    """A function that says whether a member or field matches, or None if all do. The length of each name
    counts for the deadline, because it may be huge."""
    if glob is None:
        return None

    def matches(name: bytes) -> bool:
        view.spend(len(name) >> 6)
        return glob.matches(name, view.spend)

    return matches


def scan_options(args: list[bytes], special: bytes = b"") -> tuple[Glob | None, int, bytes | None]:
    """(MATCH, COUNT, special option) from the options of a command of the SCAN family. Raises CommandError
    for any other option.

    special  TYPE for SCAN, which returns the name of the type, or NOVALUES for HSCAN, which returns itself
    """
    pattern: bytes | None = None
    count = _SCAN_COUNT_DEFAULT
    found: bytes | None = None
    rest = iter(args)
    for option in rest:
        name = option.upper()
        if name == b"NOVALUES" == special:
            found = name
            continue
        value = next(rest, None)
        if value is None:
            raise CommandError(SYNTAX)
        if name == b"COUNT":
            count = integer(value)
            if count < 1:
                raise CommandError(SYNTAX)
        elif name == b"MATCH":
            pattern = value
        elif name == b"TYPE" == special:
            found = value.lower()
        else:
            raise CommandError(SYNTAX)
    # Only the last pattern counts, and compiling thousands of them would take minutes.
    glob = None if pattern is None else Glob(pattern)
    return None if glob is None or glob.everything else glob, min(count, _SCAN_COUNT_MAX), found


@command(
    "SCAN",
    -2,
    first_key=0,
    fanout="cursor",
    group="generic",
    since="2.8.0",
    complexity="O(1) per call, O(N) for a whole iteration over N keys",
    summary="Iterates over the keys of a database, a few per call, from cursor 0 until it returns 0.",
)
def scan(view: View, args: list[bytes], context: Context) -> bytes:
    """SCAN cursor [MATCH pattern] [COUNT n] [TYPE name].

    The cursor is the position `slot << 32 | hash` at which the next call starts. Keys with equal positions
    always come in one reply, because a cursor cannot point between them. In a transaction, keys that the
    user may not see do not count, so that no cursor points at one. A call ends early once its names exceed
    the limit of KEYS, which consists of such calls.
    """
    start = scan_start(args[1])
    glob, count, type_name = scan_options(args[2:], b"TYPE")
    db = context.db
    _require_home(view, db)
    if not db and view.slot_high < start >> 32 < SLOTS:
        # The cursor would go back to the first slot that this shard has given away.
        raise CommandError(SLOTS_MOVED)
    found: list[bytes] = []
    seen = expired = size = 0
    last = b""
    following = -1
    rights = context.rights
    may_pass = _PASSED_KEYS + view.draw(_PASSED_KEYS) if rights is not None else 0
    pattern = b"*" if glob is None else glob.pattern
    for physical, raw in view.scan(db, start, pattern) if start < CURSOR_END else ():
        if rights is not None and not rights.sees(physical[HEAD_BYTES:]):
            may_pass -= 1
            if may_pass < 0 and position_of(physical) > start:
                following = blurred(start, position_of(physical))
                found = [key for key in found if position_of(physical_key(db, key)) < following]
                break
            continue
        head = physical[:HEAD_BYTES]
        is_full = seen + expired >= _SCAN_COUNT_MAX or size > limits.KEYS_BYTES_MAX
        if ((raw and seen >= count) or is_full) and head != last:
            following = position_of(physical)
            break
        last = head
        if not raw:
            expired += 1
            continue
        seen += 1
        if type_name is not None and TYPE_NAMES[raw[0] & TYPE] != type_name:
            continue
        key = physical[HEAD_BYTES:]
        if glob is None or glob.matches(key):
            found.append(key)
            size += len(key)
    if following < 0:
        following = _next_shard(view, db, start)
    return scan_reply(following, found)


def _require_home(view: View, db: int) -> None:
    """Refuse to iterate over a database whose only slot has moved. It would look empty."""
    if db and not view.owns(db, b""):
        raise CommandError(SLOTS_MOVED)


def _next_shard(view: View, db: int, start: int) -> int:
    """The cursor after this shard's last key: the first slot of the next shard, or 0 at the end."""
    if db or start >= CURSOR_END or view.slot_high + 1 >= SLOTS:
        return 0
    return (view.slot_high + 1) << 32


@command(
    "RANDOMKEY",
    1,
    first_key=0,
    fanout="any",
    group="generic",
    complexity="O(1), or O(N) with N the number of keys that have just expired",
    summary="Returns a random key of the database, or null if it is empty.",
)
def randomkey(view: View, args: list[bytes], context: Context) -> bytes:
    """RANDOMKEY: one of the few keys that follow a random position, wrapping around at the end.

    The first key would not do. Positions are not evenly distributed (CRC16 puts `k1` beside `k2`), so the
    first key after a wide gap would be returned again and again.
    """
    db = context.db
    _require_home(view, db)
    low, high = (home_slot(db),) * 2 if db else (view.slot_low, view.slot_high)
    if low > high:
        raise CommandError(SLOTS_MOVED)  # The shard is merged with another one.
    start = low << 32
    place = start + view.draw((high - low + 1) << 32)
    near = _keys_after(view, db, place, start)
    slots = [position_of(physical) >> 32 for physical in near]
    if len(near) == _RANDOM_CHOICES and slots[0] == slots[-1] != place >> 32:
        # Keys with a common tag share a slot. A position before it finds only the first of them.
        near = _keys_after(view, db, slots[0] << 32 | view.draw(1 << 32), start)
    names = _visible((physical[HEAD_BYTES:] for physical in near), context)
    return resp.bulk(names[view.draw(len(names))]) if names else resp.null(context.proto)


def _keys_after(view: View, db: int, place: int, start: int) -> list[bytes]:
    """The next few engine keys from the position `place` on. After the last key, they go on at `start`."""
    after = (one for one, raw in view.scan(db, place) if raw)
    near = list(islice(after, _RANDOM_CHOICES))
    if len(near) < _RANDOM_CHOICES:
        before = (one for one, raw in view.scan(db, start) if raw and position_of(one) < place)
        near += islice(before, _RANDOM_CHOICES - len(near))
    return near


@command(
    "DBSIZE",
    1,
    first_key=0,
    fanout="all-sum",
    group="server",
    flags=("fast",),
    summary="Returns the number of keys in the database.",
)
def dbsize(view: View, args: list[bytes], context: Context) -> bytes:
    """DBSIZE: includes expired keys that are not deleted yet, as in Redis."""
    return resp.integer(view.count(context.db))


def _counts(view: View, args: list[bytes], context: Context) -> bytes:
    return resp.array([resp.integer(one) for pair in view.totals().items() for one in pair])


COUNTS = Spec(name="COUNTS", arity=1, first_key=0, fanout="all-concat", handler=_counts)
"""An internal command for INFO keyspace. Returns the counts of every shard (see tally.py) in a flat array."""
INTERNAL[b"COUNTS"] = COUNTS


def _within(view: View, args: list[bytes], context: Context) -> bytes:
    if (view.slot_low, view.slot_high) != (int(args[1]), int(args[2])):
        raise CommandError(SLOTS_MOVED)
    name = args[3].upper()
    handler = (INTERNAL.get(name) or COMMANDS[name]).handler
    invariant(handler is not None, "a command on all keys has a handler")
    return handler(view, args[3:], context)  # type: ignore[misc]


def within(spec: Spec) -> Spec:
    """The internal command that runs `spec` only if the shard still has exactly these slots:
    WITHIN low high command [argument ...]."""
    return WITHIN_WRITE if spec.write else WITHIN


WITHIN = Spec(name="WITHIN", arity=-5, first_key=0, complexity="O(N)", handler=_within)
WITHIN_WRITE = Spec(
    name="WITHIN.WRITE", arity=-5, first_key=0, write=True, group="scripting", handler=_within
)
INTERNAL[b"WITHIN"] = WITHIN
INTERNAL[b"WITHIN.WRITE"] = WITHIN_WRITE


def _check_flush(args: list[bytes]) -> None:
    if len(args) > 2 or (len(args) == 2 and args[1].upper() not in (b"ASYNC", b"SYNC")):
        raise CommandError(SYNTAX)


@command(
    "FLUSHDB",
    -1,
    write=True,
    first_key=0,
    fanout="all-alike",
    group="server",
    complexity="O(1), because it deletes whole ranges of the store",
    summary="Deletes all keys of the database.",
)
def flushdb(view: View, args: list[bytes], context: Context) -> bytes:
    """FLUSHDB [ASYNC | SYNC]. Both options do the same."""
    _check_flush(args)
    view.flush_db(context.db)
    return resp.OK


@command(
    "FLUSHALL",
    -1,
    write=True,
    first_key=0,
    fanout="all-alike",
    group="server",
    complexity="O(1), because it deletes whole ranges of the store",
    summary="Deletes all keys of all databases.",
)
def flushall(view: View, args: list[bytes], context: Context) -> bytes:
    """FLUSHALL [ASYNC | SYNC]. Both options do the same."""
    _check_flush(args)
    for db in range(DATABASES):
        view.flush_db(db)
    return resp.OK
