"""The libraries `struct` and `bit` for scripts. Their functions raise ValueError, with a message for the
script's author, if an argument is invalid.

A format of `struct` is a sequence of these options. `n` stands for a size, with its default in parentheses:

    > <       big-endian, little-endian                     !n   align to n bytes (8)
    b B h H l L T   integers of 1, 2, 8 and 8 bytes         i I n   an integer of n bytes (4)
    f d       floating-point numbers                        x    a byte of padding
    s         a string that ends with a zero byte
    c n       n characters (1); for c0, the preceding number is the length
"""

import struct
from collections.abc import Callable, Iterator
from math import copysign, isfinite, isnan

__all__ = ["BITS", "pack", "size", "unpack"]

_SIZES = {"b": 1, "B": 1, "h": 2, "H": 2, "l": 8, "L": 8, "T": 8, "f": 4, "d": 8, "x": 1}
_SIZE_MAX = 32
_RESULTS_MAX = 7000
"""A Lua 5.1 function can return at most 8,000 values."""
_FORMAT_MAX = 100_000
_PACKED_MAX = 64 * 1024 * 1024


def _options(format_: object) -> Iterator[tuple[str, int, str, int]]:
    """(option, size, byte order, alignment) of each part of a format."""
    order = "little"
    alignment = 1
    text = _string(format_).decode("latin-1")
    if len(text) > _FORMAT_MAX:
        raise ValueError("format is too long")
    text = text.partition("\0")[0]
    at = 0
    while at < len(text):
        option = text[at]
        at += 1
        begin = at
        if option in "iIc!":
            while at < len(text) and text[at].isdecimal():
                at += 1
        given = int(text[begin:at].lstrip("0")[:10] or 0) if at > begin else -1
        if option in "<>":
            order = "big" if option == ">" else "little"
        elif option == "!":
            alignment = 8 if given < 0 else given
            if alignment < 1 or alignment & (alignment - 1):
                raise ValueError("alignment is not a power of 2")
        elif option in "iI":
            width = 4 if given < 0 else given
            if width > _SIZE_MAX:
                raise ValueError(f"integral size {width} is larger than limit of {_SIZE_MAX}")
            yield option, width, order, alignment
        elif option == "c":
            yield option, 1 if given < 0 else given, order, 1
        elif option == "s":
            yield option, 0, order, 1
        elif option in _SIZES:
            yield option, _SIZES[option], order, 1 if option == "x" else alignment
        elif option != " ":
            raise ValueError(f"invalid format option '{option}'")


def _padding(at: int, width: int, alignment: int) -> int:
    width = min(width, alignment)
    return -at % width if width > 1 and width & (width - 1) == 0 else 0


def _string(value: object) -> bytes:
    """A string, or a number as Lua's `tostring` writes it."""
    if isinstance(value, float) and isnan(value) and copysign(1, value) < 0:
        return b"-nan"
    return value if isinstance(value, bytes) else format(value, ".14g").encode()


def _float(value: object) -> float:
    if isinstance(value, (int, float)):
        return value
    # Lua reads up to the first zero byte.
    text = _string(value).partition(b"\0")[0]
    try:
        return float.fromhex(text.decode()) if b"0x" in text.lower() else float(text)
    except ValueError:
        raise ValueError("number expected, got string") from None


def _integer(value: object) -> int:
    number = _float(value)
    return int(number) if abs(number) < 1 << 64 else -(1 << 63)


def pack(format_: object, *values: object) -> bytes:
    """struct.pack(format, value, ...)."""
    out = bytearray()
    rest = iter(values)
    for option, width, order, alignment in _options(format_):
        out += bytes(_padding(len(out), width, alignment))
        if option == "x":
            out.append(0)
            continue
        value = next(rest, None)
        if value is None:
            raise ValueError("bad argument to 'pack' (no value for a part of the format)")
        if option in "sc":
            text = _string(value)
            width = width or len(text)
            if len(text) < width:
                raise ValueError("string too short")
            out += text[:width] + bytes(option == "s")
        elif option in "fd":
            mark = ">" if order == "big" else "<"
            try:
                out += struct.pack(mark + option, _float(value))
            except OverflowError:
                out += struct.pack(
                    mark + option, float("inf") if _float(value) > 0 else float("-inf")
                )
        else:
            number = _integer(value) % (1 << 8 * width)
            out += number.to_bytes(width, "big" if order == "big" else "little")
        if len(out) > _PACKED_MAX:
            raise ValueError("format result too large")
    return bytes(out)


def unpack(
    format_: object, packed: object, position: object = None, *_: object
) -> tuple[object, ...]:
    """struct.unpack(format, data [, position]): the values, and the position after them."""
    data = _string(packed)
    found: list[object] = []
    at = 0 if position is None else _integer(position) - 1
    if at < 0:
        raise ValueError("offset must be 1 or greater")
    for option, width, order, alignment in _options(format_):
        if len(found) == _RESULTS_MAX:
            raise ValueError("too many results")
        at += _padding(at, width, alignment)
        if option == "s":
            end = data.find(b"\0", at)
            if end < 0:
                raise ValueError("unfinished string in data")
            found.append(data[at:end])
            at = end + 1
            continue
        if option == "c" and width == 0:
            width = _integer(found.pop()) if found else -1
            if width < 0:
                raise ValueError("format 'c0' needs a previous size")
        if at + width > len(data):
            raise ValueError("data string too short")
        raw = data[at : at + width]
        at += width
        if option == "c":
            found.append(raw)
        elif option in "fd":
            found.append(struct.unpack((">" if order == "big" else "<") + option, raw)[0])
        elif option != "x":
            signed = option.islower()
            number = int.from_bytes(raw, "big" if order == "big" else "little", signed=signed)
            found.append(number if abs(number) < 1 << 63 else float(number))
    return (*found, float(at + 1))  # lupa raises for integers of more than 64 bits.


def size(format_: object, *_surplus: object) -> int:
    """struct.size(format)."""
    at = 0
    for option, width, _, alignment in _options(format_):
        if option == "s" or (option == "c" and width == 0):
            raise ValueError("variable-size format")
        at += _padding(at, width, alignment) + width
    return at


def _unsigned(value: object) -> int:
    number = _float(value)
    return round(number) & 0xFFFFFFFF if isfinite(number) else 0


def _signed(value: int) -> int:
    value &= 0xFFFFFFFF
    return value - (1 << 32) if value >> 31 else value


def _folded(step: Callable[[int, int], int]) -> Callable[..., int]:
    def fold(first: object, *others: object) -> int:
        result = _unsigned(first)
        for other in others:
            result = step(result, _unsigned(other))
        return _signed(result)

    return fold


def _shifted(step: Callable[[int, int], int]) -> Callable[..., int]:
    def shift(value: object, places: object, *_: object) -> int:
        return _signed(step(_unsigned(value), _unsigned(places) & 31))

    return shift


def _tohex(value: object, digits: object = 8, *_: object) -> bytes:
    count = max(-8, min(8, _signed(_unsigned(digits))))
    text = f"{_unsigned(value):08x}"[8 - abs(count) :]
    return (text.upper() if count < 0 else text).encode()


BITS: dict[str, Callable[..., object]] = {
    "tobit": lambda value, *_: _signed(_unsigned(value)),
    "bnot": lambda value, *_: _signed(~_unsigned(value)),
    "bswap": lambda value, *_: _signed(
        int.from_bytes(_unsigned(value).to_bytes(4, "big"), "little")
    ),
    "band": _folded(lambda one, other: one & other),
    "bor": _folded(lambda one, other: one | other),
    "bxor": _folded(lambda one, other: one ^ other),
    "lshift": _shifted(lambda value, places: value << places),
    "rshift": _shifted(lambda value, places: value >> places),
    "arshift": _shifted(lambda value, places: _signed(value) >> places),
    "rol": _shifted(lambda value, places: value << places | value >> (32 - places)),
    "ror": _shifted(lambda value, places: value >> places | value << (32 - places)),
    "tohex": _tohex,
}
"""The functions of the library `bit` (https://bitop.luajit.org/api.html)."""
