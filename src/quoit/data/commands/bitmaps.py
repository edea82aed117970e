"""Commands on the bits of a string. Bit 0 is the most significant bit of the first byte."""

from collections.abc import Callable

import msgspec

from quoit.data.collections import Text
from quoit.data.commands.parse import integer, integer_or_none
from quoit.data.errors import SYNTAX, CommandError
from quoit.data.record import STRING
from quoit.data.table import Context, command
from quoit.data.view import View
from quoit.wire import resp

__all__ = ["setbit"]

_OFFSET = "ERR bit offset is not an integer or out of range"
_TYPE = "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is."
_LONGEST = "O(N) with N the length of the longest string"


def _offset(view: View, text: bytes, width: int = 0) -> int:
    """A bit offset. With a `width`, `#n` means n * width. Raises CommandError if the offset is invalid or
    beyond the longest allowed string."""
    numbered = width > 0 and text[:1] == b"#"
    value = integer_or_none(text[1:] if numbered else text)
    if value is not None and numbered:
        value *= width
    if value is None or not 0 <= value < view.value_bytes_max * 8:
        raise CommandError(_OFFSET)
    return value


@command(
    "SETBIT",
    4,
    write=True,
    group="bitmap",
    since="2.2.0",
    flags=("denyoom",),
    summary="Sets or clears a bit of a string and returns the old one.",
)
def setbit(view: View, args: list[bytes], context: Context) -> bytes:
    """SETBIT key offset 0 | 1."""
    offset = _offset(view, args[2])
    if args[3] not in (b"0", b"1"):
        raise CommandError("ERR bit is not an integer or out of range")
    text = Text(view, context.db, args[1])
    at, mask = offset >> 3, 0x80 >> (offset & 7)
    old = text.read(at, at + 1)[0]
    new = old | mask if args[3] == b"1" else old & ~mask
    if at >= len(text) or new != old:
        text.write(at, bytes([new]))
        text.save()
    return resp.ONE if old & mask else resp.ZERO


@command(
    "GETBIT",
    3,
    group="bitmap",
    since="2.2.0",
    flags=("fast",),
    summary="Returns a bit of a string, or 0 beyond its end.",
)
def getbit(view: View, args: list[bytes], context: Context) -> bytes:
    """GETBIT key offset."""
    offset = _offset(view, args[2])
    at = offset >> 3
    byte = Text(view, context.db, args[1]).read(at, at + 1)[0]
    return resp.ONE if byte & (0x80 >> (offset & 7)) else resp.ZERO


class _Part(msgspec.Struct):
    """A range of bits, stored as the bytes that contain it."""

    value: bytes
    first: int
    """The offset of these bytes in the whole string, in bits."""
    before: int
    """Number of bits in the first byte before the range."""
    after: int
    """Number of bits in the last byte after the range."""

    def filled(self, bit: int) -> bytes:
        """The bytes, with the bits outside of the range replaced by `bit`."""
        value = bytearray(self.value)
        head, tail = 0xFF >> self.before, 0xFF << self.after & 0xFF
        value[0] = value[0] | ~head & 0xFF if bit else value[0] & head
        value[-1] = value[-1] | ~tail & 0xFF if bit else value[-1] & tail
        return bytes(value)


def _part(text: Text, start: int, end: int, unit: int) -> _Part | None:
    """The bits from `start` to `end`, or None if the range is empty. Both are included, and negative ones
    count from the end. `unit` is 1 if they count bits and 8 if they count bytes."""
    length = len(text) * 8 // unit
    start = max(start + length if start < 0 else start, 0)
    end = min(max(end + length if end < 0 else end, 0), length - 1)
    if start > end:
        return None
    first, last = start * unit, end * unit + unit - 1
    value = text.read(first >> 3, (last >> 3) + 1)
    return _Part(value, first & ~7, first & 7, 7 - (last & 7))


def _unit(option: bytes) -> int:
    name = option.upper()
    if name not in (b"BIT", b"BYTE"):
        raise CommandError(SYNTAX)
    return 1 if name == b"BIT" else 8


@command(
    "BITCOUNT",
    -2,
    group="bitmap",
    since="2.6.0",
    complexity="O(N) with N the length of the string",
    summary="Counts the set bits of a string.",
)
def bitcount(view: View, args: list[bytes], context: Context) -> bytes:
    """BITCOUNT key [start end [BYTE | BIT]]."""
    start, end, unit = 0, -1, 8
    if len(args) > 2:
        if len(args) not in (4, 5):
            raise CommandError(SYNTAX)
        start, end = integer(args[2]), integer(args[3])
        unit = _unit(args[4]) if len(args) == 5 else 8
    text = Text(view, context.db, args[1])
    # Unlike BITPOS, BITCOUNT returns 0 if both ends are negative and in the wrong order.
    part = None if end < start < 0 else _part(text, start, end, unit)
    return resp.integer(int.from_bytes(part.filled(0), "big").bit_count() if part else 0)


@command(
    "BITPOS",
    -3,
    group="bitmap",
    since="2.8.7",
    complexity="O(N) with N the length of the string",
    summary="Finds the first set or clear bit of a string.",
)
def bitpos(view: View, args: list[bytes], context: Context) -> bytes:
    """BITPOS key 0 | 1 [start [end [BYTE | BIT]]]: -1 if the string has no such bit."""
    bit = integer(args[2])
    if bit not in (0, 1):
        raise CommandError("ERR The bit argument must be 1 or 0.")
    if len(args) > 6:
        raise CommandError(SYNTAX)
    start = integer(args[3]) if len(args) > 3 else 0
    unit = _unit(args[5]) if len(args) == 6 else 8
    end = integer(args[4]) if len(args) > 4 else -1
    text = Text(view, context.db, args[1])
    if not len(text) and not view.exists(context.db, args[1]):
        return resp.integer(-bit)
    part = _part(text, start, end, unit) if len(args) > 4 or start < len(text) else None
    if part is None:
        return resp.integer(-1)
    rest = part.filled(1 - bit).lstrip(b"\0" if bit else b"\xff")
    if rest:
        byte = rest[0] if bit else ~rest[0] & 0xFF
        return resp.integer(part.first + (len(part.value) - len(rest)) * 8 + 8 - byte.bit_length())
    # A string counts as followed by infinitely many zeros, unless the command specifies the end of the range.
    return resp.integer(-1 if bit or len(args) > 4 else len(text) * 8)


_OPERATIONS: dict[bytes, Callable[[int, int], int]] = {
    b"AND": lambda left, right: left & right,
    b"OR": lambda left, right: left | right,
    b"XOR": lambda left, right: left ^ right,
}


@command(
    "BITOP",
    -4,
    write=True,
    first_key=2,
    last_key=-1,
    group="bitmap",
    since="2.6.0",
    flags=("denyoom",),
    complexity=_LONGEST,
    summary="Combines strings bit by bit, stores the result, and returns its length.",
)
def bitop(view: View, args: list[bytes], context: Context) -> bytes:
    """BITOP AND | OR | XOR | NOT target key [key ...]. Shorter strings are padded with zeros."""
    name = args[1].upper()
    if name != b"NOT" and name not in _OPERATIONS:
        raise CommandError(SYNTAX)
    if name == b"NOT" and len(args) > 4:
        raise CommandError("ERR BITOP NOT must be called with a single source key.")
    db = context.db
    result = length = 0
    # One after the other, because all strings together may not fit into the memory.
    for place, key in enumerate(args[3:]):
        value = view.get_string(db, key) or b""
        # Even a missing key costs a pass over the result.
        view.spend(length >> 10)
        longer = max(length, len(value))
        result <<= 8 * (longer - length)
        number = int.from_bytes(value, "big") << 8 * (longer - len(value))
        length = longer
        result = _OPERATIONS[name](result, number) if place else number
    if not length:
        view.delete(db, args[2])
        return resp.ZERO
    if name == b"NOT":
        result ^= (1 << length * 8) - 1
    view.put(db, args[2], STRING, result.to_bytes(length, "big"))
    return resp.integer(length)


# BITFIELD


class _Field(msgspec.Struct):
    """An operation of BITFIELD on an integer within the string."""

    name: bytes
    offset: int
    width: int
    signed: bool
    number: int
    """The value for SET, or the increment for INCRBY."""
    overflow: bytes
    """WRAP, SAT or FAIL."""

    def _span(self) -> tuple[int, int, int]:
        """(first byte that contains the integer, last byte + 1, bits after the integer in the last byte)."""
        end = self.offset + self.width
        return self.offset >> 3, (end + 7) >> 3, -end & 7

    def read(self, text: Text) -> int:
        """The integer in the string. Bits beyond the end of the string are 0."""
        first, end, shift = self._span()
        return self.wrap(int.from_bytes(text.read(first, end), "big") >> shift)

    def write(self, text: Text, number: int) -> None:
        """Write an integer. The string must be long enough."""
        first, end, shift = self._span()
        mask = ((1 << self.width) - 1) << shift
        touched = int.from_bytes(text.read(first, end), "big") & ~mask
        touched |= number << shift & mask
        text.write(first, touched.to_bytes(end - first, "big"))

    def wrap(self, number: int) -> int:
        """The value that fits into the field and has the same lowest bits."""
        number &= (1 << self.width) - 1
        return number - (1 << self.width) if self.signed and number >> (self.width - 1) else number

    def fit(self, number: int) -> int | None:
        """The value to write for a result that may not fit into the field, or None if the operation fails."""
        least = -(1 << (self.width - 1)) if self.signed else 0
        greatest = least + (1 << self.width) - 1
        if least <= number <= greatest:
            return number
        if self.overflow == b"SAT":
            return greatest if number > greatest else least
        return self.wrap(number) if self.overflow == b"WRAP" else None


def _fields(view: View, args: list[bytes]) -> list[_Field]:
    """Parse the operations in the arguments of BITFIELD."""
    found: list[_Field] = []
    overflow = b"WRAP"
    at = 2
    while at < len(args):
        name = args[at].upper()
        more = len(args) - 1 - at
        if name == b"OVERFLOW" and more:
            overflow = args[at + 1].upper()
            if overflow not in (b"WRAP", b"SAT", b"FAIL"):
                raise CommandError("ERR Invalid OVERFLOW type specified")
            at += 2
            continue
        size = 3 if name == b"GET" else 4
        if name not in (b"GET", b"SET", b"INCRBY") or more < size - 1:
            raise CommandError(SYNTAX)
        signed = args[at + 1][:1] == b"i"
        width = integer_or_none(args[at + 1][1:])
        if args[at + 1][:1] not in (b"i", b"u") or width is None or not 0 < width < 64 + signed:
            raise CommandError(_TYPE)
        offset = _offset(view, args[at + 2], width)
        number = integer(args[at + 3]) if size == 4 else 0
        found.append(_Field(name, offset, width, signed, number, overflow))
        at += size
    return found


@command(
    "BITFIELD",
    -2,
    write=True,
    group="bitmap",
    since="3.2.0",
    flags=("denyoom",),
    complexity="O(1) for each number",
    summary="Reads and changes integers of any width within a string.",
)
def bitfield(view: View, args: list[bytes], context: Context) -> bytes:
    """BITFIELD key [GET type offset | [OVERFLOW WRAP | SAT | FAIL] SET type offset value | INCRBY type offset
    increment ...]."""
    fields = _fields(view, args)
    text = Text(view, context.db, args[1])
    ends = [field.offset + field.width for field in fields if field.name != b"GET"]
    length = (max(ends, default=0) + 7) >> 3
    if length > len(text):
        if length > view.value_bytes_max:
            raise CommandError(_OFFSET)
        text.write(length - 1, b"\0")
    replies: list[bytes] = []
    for field in fields:
        before = field.read(text)
        result: int | None = before
        if field.name != b"GET":
            adds = field.name == b"INCRBY"
            number = before + field.number if adds else field.number
            if not adds and not field.signed:
                # Redis reinterprets a negative value as an unsigned 64-bit integer.
                number &= (1 << 64) - 1
            new = field.fit(number)
            if new is not None and new != before:
                field.write(text, new)
            result = new if adds or new is None else before
        replies.append(resp.null(context.proto) if result is None else resp.integer(result))
    text.save()
    return resp.array(replies)


@command(
    "BITFIELD_RO",
    -2,
    group="bitmap",
    since="6.0.0",
    flags=("fast",),
    complexity="O(1) for each number",
    summary="Reads integers of any width within a string.",
)
def bitfield_ro(view: View, args: list[bytes], context: Context) -> bytes:
    """BITFIELD_RO key [GET type offset ...]."""
    fields = _fields(view, args)
    if any(field.name != b"GET" for field in fields):
        raise CommandError("ERR BITFIELD_RO only supports the GET subcommand")
    text = Text(view, context.db, args[1])
    return resp.array([resp.integer(field.read(text)) for field in fields])
