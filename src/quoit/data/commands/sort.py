"""SORT and SORT_RO return the sorted elements of a collection, or the values of keys named after them."""

from itertools import islice
from math import isinf

import msgspec

from quoit.base.limits import SLOTS
from quoit.data.collections import Hash, List, Map, SortedSet
from quoit.data.commands.parse import double_or_none, integer
from quoit.data.commands.values import Room, bounded, values_reply
from quoit.data.deadline import sorted_in_runs
from quoit.data.errors import SYNTAX, WRONGTYPE, CommandError
from quoit.data.record import HASH, LIST, SET, SORTED_SET, STRING, TYPE
from quoit.data.table import Context, command
from quoit.data.view import View
from quoit.wire import resp

__all__ = ["sort"]

_NO_NUMBERS = "ERR One or more scores can't be converted into double"


class _Options(msgspec.Struct):
    """The options of SORT."""

    by: bytes = b""
    keeps_order: bool = False
    """Whether any BY has a pattern without `*`."""
    gets: list[bytes] = []
    start: int = 0
    count: int = -1
    """Negative for all."""
    descending: bool = False
    alphabetic: bool = False
    target: bytes | None = None


def _options(args: list[bytes], storing: bool) -> _Options:
    found = _Options()
    at = 2
    while at < len(args):
        option = args[at].upper()
        more = len(args) - 1 - at
        if option in (b"ASC", b"DESC"):
            found.descending = option == b"DESC"
        elif option == b"ALPHA":
            found.alphabetic = True
        elif option == b"LIMIT" and more >= 2:
            found.start, found.count = integer(args[at + 1]), integer(args[at + 2])
            at += 2
        elif option in (b"BY", b"GET") and more:
            at += 1
            if option == b"BY":
                found.by = args[at]
                found.keeps_order |= b"*" not in found.by
            else:
                found.gets.append(args[at])
        elif option == b"STORE" and more and storing:
            at += 1
            found.target = args[at]
        else:
            raise CommandError(SYNTAX)
        at += 1
    return found


def _keys(args: list[bytes]) -> list[bytes]:
    """The key to sort and the key after STORE. The keys of BY and GET depend on the elements."""
    skipped = {b"LIMIT": 3, b"BY": 2, b"GET": 2, b"STORE": 2}
    target: list[bytes] = []
    at = 2
    while at < len(args):
        option = args[at].upper()
        if option == b"STORE":
            target = args[at + 1 : at + 2]
        at += skipped.get(option, 1)
    return args[1:2] + target


def _limited(length: int, options: _Options) -> range:
    """The positions that LIMIT selects among `length` elements."""
    rest = range(length)[max(options.start, 0) :]
    return rest if options.count < 0 else rest[: options.count]


def _in_stored_order(values: List | SortedSet, wanted: range, descending: bool) -> list[bytes]:
    """The elements at some positions, which count from the end if `descending`. A sorted set is ordered by
    score."""
    if not wanted:
        return []
    first = len(values) - wanted.stop if descending else wanted.start
    if isinstance(values, List):
        found = list(islice(values.walk(first), len(wanted)))
    else:
        found = [member for member, _ in islice(values.walk(first), len(wanted))]
    return found[::-1] if descending else found


def _place(view: View, pattern: bytes, element: bytes) -> tuple[bytes, bytes]:
    """(key, field of a hash) that `pattern` names with `*` replaced by the element. The field may be
    empty."""
    view.spend(1 + (len(pattern) + len(element) >> 10))
    head, _, tail = pattern.partition(b"*")
    rest, _, field = tail.partition(b"->")
    return head + element + (rest if field else tail), field


def _require(view: View, db: int, patterns: list[bytes], elements: list[bytes]) -> None:
    """Raise KeyElsewhere unless all keys that the patterns name are in this shard. Raises CommandError if
    their names are too long together."""
    if view.slot_low == 0 and view.slot_high == SLOTS - 1:
        return
    keys: dict[bytes, None] = {}
    room = Room()
    for pattern in patterns:
        if b"*" in pattern:
            names = [room.take(_place(view, pattern, one)[0]) for one in elements]
            keys.update(dict.fromkeys(names))
    view.require(db, list(keys))


def _named(view: View, db: int, pattern: bytes, element: bytes) -> bytes | None:
    """The value of the key or field that `pattern` names with `*` replaced by the element."""
    if b"*" not in pattern:
        view.spend(1)
        return element if pattern == b"#" else None
    key, field = _place(view, pattern, element)
    record = view.get(db, key)
    if record is None:
        return None
    if field:
        return Hash(view, db, key).get(field) if record.type & TYPE == HASH else None
    return view.get_string(db, key) if record.type & TYPE == STRING else None


def _weight(text: bytes | None) -> float:
    if not text:
        return 0.0
    value = double_or_none(text.lstrip())
    if value is None or (isinf(value) and b"n" not in text.lower()):
        raise CommandError(_NO_NUMBERS)
    return value


def _sorted(view: View, db: int, elements: list[bytes], options: _Options) -> list[bytes]:
    by = options.by
    weights = bounded(_named(view, db, by, one) for one in elements) if by else list(elements)
    if options.alphabetic:
        # Elements without a weight come first.
        texts = (
            (b"" if weight is None else b"=" + weight, one)
            for weight, one in zip(weights, elements, strict=True)
        )
        pairs = sorted_in_runs(texts, view.spend, lambda pair: pair[0], reverse=options.descending)
        return [one for _, one in pairs]
    numbers = ((_weight(weight), one) for weight, one in zip(weights, elements, strict=True))
    return [one for _, one in sorted_in_runs(numbers, view.spend, reverse=options.descending)]


def _elements(view: View, key: bytes, options: _Options, context: Context) -> list[bytes]:
    """The elements that LIMIT selects, in the order of the result."""
    db = context.db
    record = view.get(db, key)
    type_ = LIST if record is None else record.type & TYPE
    if type_ == SET:
        elements = [member for member, _ in Map(view, db, key, SET).items()]
    elif type_ in (LIST, SORTED_SET):
        values = List(view, db, key) if type_ == LIST else SortedSet(view, db, key)
        if options.keeps_order:
            return _in_stored_order(values, _limited(len(values), options), options.descending)
        elements = _in_stored_order(values, range(len(values)), options.descending)
    else:
        raise CommandError(WRONGTYPE)
    if not options.keeps_order:
        _require(view, db, [options.by], elements)
        elements = _sorted(view, db, elements, options)
    elif options.target is not None or context.in_script:
        # A set has no order of its own. Redis sorts a result that may be stored, so that replicas agree.
        elements = sorted_in_runs(elements, view.spend, reverse=options.descending)
    wanted = _limited(len(elements), options)
    return elements[wanted.start : wanted.stop]


def _sort(view: View, args: list[bytes], context: Context, storing: bool) -> bytes:
    options = _options(args, storing)
    db = context.db
    elements = _elements(view, args[1], options, context)
    gets = options.gets or [b"#"]
    _require(view, db, gets, elements)
    values = bounded(_named(view, db, pattern, element) for element in elements for pattern in gets)
    if options.target is None:
        return values_reply(values, context.proto)
    view.delete(db, options.target)
    target = List(view, db, options.target)
    if values:
        target.insert(0, [value or b"" for value in values])
    target.save()
    return resp.integer(len(values))


_FACTS = "O(N log N) with N the number of elements"


@command(
    "SORT",
    -2,
    write=True,
    last_key=-1,
    find_keys=_keys,
    group="generic",
    flags=("denyoom",),
    complexity=_FACTS,
    summary="Sorts the elements of a list, a set or a sorted set, and returns or stores them.",
)
def sort(view: View, args: list[bytes], context: Context) -> bytes:
    """SORT key [BY pattern] [LIMIT offset count] [GET pattern ...] [ASC | DESC] [ALPHA] [STORE target]."""
    return _sort(view, args, context, storing=True)


@command(
    "SORT_RO",
    -2,
    group="generic",
    since="7.0.0",
    complexity=_FACTS,
    summary="Sorts the elements of a list, a set or a sorted set.",
)
def sort_ro(view: View, args: list[bytes], context: Context) -> bytes:
    """SORT_RO key [BY pattern] [LIMIT offset count] [GET pattern ...] [ASC | DESC] [ALPHA]."""
    return _sort(view, args, context, storing=False)
