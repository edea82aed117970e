"""OBJECT and MEMORY: how a key's value is stored, and how much storage it takes."""

from collections.abc import Iterable
from itertools import accumulate, chain
from operator import itemgetter

from quoit.data.collections import Hash, List, Map, SortedSet, Text, open_collection
from quoit.data.commands.parse import integer, integer_or_none
from quoit.data.errors import SYNTAX, CommandError
from quoit.data.keys import HEAD_BYTES
from quoit.data.record import LIST, PAGED, SET, SORTED_SET, STREAM, STRING, TYPE
from quoit.data.table import COMMANDS, Context, command, subcommand_error
from quoit.data.view import View
from quoit.wire import resp

__all__ = ["object_"]

_EMBEDDED_BYTES_MAX = 44
"""Redis stores strings up to this length next to their header and calls them `embstr`."""
_LISTPACK_ENTRIES_MAX = 128
_LISTPACK_VALUE_BYTES_MAX = 64
_LISTPACK_BYTES_MAX = 8192 - 7
_LISTPACK_FIELDS_MAX = 512
_INTSET_ENTRIES_MAX = 512
"""The limits up to which Redis 7.2 by default uses its compact encodings."""
_ENTRY_BYTES_MIN = 2
"""Even an empty element takes this much of a listpack."""
_RECORD_HEAD_BYTES = 17
_COUNTED_BYTES_MAX = 1 << 20
"""MEMORY USAGE estimates the size of larger values, whatever SAMPLES says. Browsers ask for it with each key
that they show."""

_NO_FREQUENCY = (
    "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that "
    "when switching between policies at runtime LRU and LFU data will take some time to adjust."
)
_OBJECT_HELP = (
    "OBJECT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "ENCODING <key>",
    "    The encoding that Redis would use for this value, for instance int, listpack or skiplist.",
    "FREQ <key>",
    "    Always an error, because quoit does not track access frequencies.",
    "IDLETIME <key>",
    "    Always 0, because quoit does not track access times.",
    "REFCOUNT <key>",
    "    Always 1, because values are never shared.",
    "HELP",
    "    Prints this help.",
)
_MEMORY_HELP = (
    "MEMORY <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "USAGE <key> [SAMPLES <count>]",
    "    The size of the key and its value in the store in bytes, before compression.",
    "    Values of more than about a megabyte are estimated.",
    "HELP",
    "    Prints this help.",
)


def _check(container: bytes, args: list[bytes]) -> None:
    problem = subcommand_error(COMMANDS[container], args)
    if problem:
        raise CommandError(problem)


def _encoding(view: View, db: int, key: bytes, type_: int) -> bytes:
    """The encoding that Redis would choose for the value if it were created now."""
    if type_ == STRING:
        text = Text(view, db, key)
        if len(text) > _EMBEDDED_BYTES_MAX:
            return b"raw"
        return b"embstr" if integer_or_none(text.read(0, len(text))) is None else b"int"
    if type_ == STREAM:
        return b"stream"
    if type_ == LIST:
        sizes = accumulate(max(len(one), _ENTRY_BYTES_MIN) for one in List(view, db, key).walk())
        return b"quicklist" if any(size > _LISTPACK_BYTES_MAX for size in sizes) else b"listpack"
    if type_ == SORTED_SET:
        members = SortedSet(view, db, key)
        names = map(itemgetter(0), members.walk())
        return b"listpack" if _are_small(len(members), names) else b"skiplist"
    pairs = Map(view, db, key, SET) if type_ == SET else Hash(view, db, key)
    if type_ == SET and len(pairs) <= _INTSET_ENTRIES_MAX:
        if all(integer_or_none(name) is not None for name, _ in pairs.items()):
            return b"intset"
    most = _LISTPACK_ENTRIES_MAX if type_ == SET else _LISTPACK_FIELDS_MAX
    small = _are_small(len(pairs), chain.from_iterable(pairs.items()), most)
    return b"listpack" if small else b"hashtable"


def _are_small(count: int, values: Iterable[bytes], most: int = _LISTPACK_ENTRIES_MAX) -> bool:
    """Whether Redis would use the compact encoding for `count` entries with these values."""
    return count <= most and all(len(value) <= _LISTPACK_VALUE_BYTES_MAX for value in values)


@command(
    "OBJECT",
    -2,
    first_key=2,
    last_key=2,
    fanout="any",
    group="generic",
    since="2.2.3",
    subcommands={"ENCODING": 3, "FREQ": 3, "HELP": 2, "IDLETIME": 3, "REFCOUNT": 3},
    complexity="O(1), or O(N) for ENCODING with N the size of a small value",
    summary="Returns how a value is stored.",
)
def object_(view: View, args: list[bytes], context: Context) -> bytes:
    """OBJECT ENCODING | FREQ | IDLETIME | REFCOUNT key, OBJECT HELP."""
    _check(b"OBJECT", args)
    name = args[1].upper()
    if name == b"HELP":
        return resp.simple_array(_OBJECT_HELP)
    record = view.get(context.db, args[2])
    if record is None:
        return resp.null(context.proto)
    if name == b"ENCODING":
        return resp.bulk(_encoding(view, context.db, args[2], record.type & TYPE))
    if name == b"REFCOUNT":
        return resp.ONE
    if name == b"IDLETIME":
        return resp.ZERO
    raise CommandError(_NO_FREQUENCY)


@command(
    "MEMORY",
    -2,
    first_key=2,
    last_key=2,
    fanout="any",
    group="server",
    since="4.0.0",
    subcommands={"HELP": 2, "USAGE": -3},
    refused={
        name: f"ERR MEMORY {name} is not supported; see INFO memory"
        for name in ("DOCTOR", "MALLOC-STATS", "PURGE", "STATS")
    },
    complexity="O(N) with N the size of the value, up to a megabyte",
    summary="Returns how much storage a key takes.",
)
def memory(view: View, args: list[bytes], context: Context) -> bytes:
    """MEMORY USAGE key [SAMPLES count], MEMORY HELP."""
    _check(b"MEMORY", args)
    if args[1].upper() == b"HELP":
        return resp.simple_array(_MEMORY_HELP)
    options = args[3:]
    if options:
        if len(options) != 2 or options[0].upper() != b"SAMPLES":
            raise CommandError(SYNTAX)
        if integer(options[1]) < 0:
            raise CommandError(SYNTAX)
    record = view.get(context.db, args[2])
    if record is None:
        return resp.null(context.proto)
    size = HEAD_BYTES + len(args[2]) + _RECORD_HEAD_BYTES + len(record.payload)
    if record.type & PAGED:
        pages_bytes = open_collection(view, context.db, args[2], record.type & TYPE).about_bytes()
        if pages_bytes <= _COUNTED_BYTES_MAX:
            pages = view.pages_of(context.db, args[2], record)
            pages_bytes = sum(len(address) + len(page) for address, page in pages)
        size += pages_bytes
    return resp.integer(size)
