"""Parsing of numbers and options in arguments, with the rules of Redis."""

import re
from fractions import Fraction

from quoit.base.slots import DATABASES
from quoit.data.errors import NOT_A_FLOAT, NOT_AN_INTEGER, SYNTAX, CommandError
from quoit.data.layers import WARY_COMMANDS
from quoit.data.longdouble import is_extreme, parse_number
from quoit.data.view import View

__all__ = [
    "INT64_MAX",
    "INT64_MIN",
    "at_least",
    "database",
    "double",
    "double_or_none",
    "integer",
    "integer_or_none",
    "long_double",
    "negatable",
    "pop_arguments",
    "span",
]

INT64_MIN = -(1 << 63)
INT64_MAX = (1 << 63) - 1
_INT32 = 1 << 31
_LENGTH_MAX = 20
_INFINITY = float("inf")
_HEXADECIMAL = re.compile(rb"[+-]?0x[0-9a-f.]++(?:p[+-]?[0-9]++)?\Z", re.IGNORECASE)
_NOT_ZERO = re.compile(rb"[+-]?(?:[0.]*+[1-9]|0x[0.]*+[1-9a-f])", re.IGNORECASE)


def integer_or_none(text: bytes) -> int | None:
    """A signed 64-bit integer, or None if `text` is not exactly how Redis would write one: without `+`,
    spaces or leading zeros."""
    digits = text[1:] if text[:1] == b"-" else text
    if not digits.isdigit() or len(text) > _LENGTH_MAX:
        return None
    if digits[0] == 0x30 and len(text) > 1:
        return None
    value = int(text)
    return value if INT64_MIN <= value <= INT64_MAX else None


def integer(text: bytes) -> int:
    """Like `integer_or_none`, but raises CommandError instead of returning None."""
    value = integer_or_none(text)
    if value is None:
        raise CommandError(NOT_AN_INTEGER)
    return value


def double_or_none(text: bytes) -> float | None:
    """The nearest double, or None if `text` is not a number. Returns infinity for numbers that are too large
    for a double, and 0 for those that are too small."""
    if ord("_") in text or text.strip() != text:
        return None
    try:
        value = float(text)
    except ValueError:
        return _hexadecimal(text)
    return None if value != value else value


def _hexadecimal(text: bytes) -> float | None:
    """Like `double_or_none`, for numbers such as 0x1.8p3."""
    try:
        return float.fromhex(text.decode("ascii")) if _HEXADECIMAL.match(text) else None
    except OverflowError:
        return -_INFINITY if text[:1] == b"-" else _INFINITY
    except ValueError:
        return None


def double(text: bytes, message: str = NOT_A_FLOAT) -> float:
    """A double. Raises CommandError with `message` if `text` is not a number, or is one that is too large or
    too small for a double."""
    value = double_or_none(text)
    if value is None:
        raise CommandError(message)
    too_large = value in (_INFINITY, -_INFINITY) and b"n" not in text.lower()
    too_small = value == 0 and _NOT_ZERO.match(text)
    if too_large or too_small:
        raise CommandError(message)
    return value


def at_least(
    least: int, text: bytes, message: str = "ERR value is out of range, must be positive"
) -> int:
    """An integer that is at least `least`. Raises CommandError with `message` for anything else."""
    value = integer_or_none(text)
    if value is None or value < least:
        raise CommandError(message)
    return value


def negatable(text: bytes) -> int:
    """An integer whose negation also fits into 64 bits. Raises CommandError for anything else."""
    value = integer(text)
    if value == INT64_MIN:
        raise CommandError(
            f"ERR value is out of range, value must between {-INT64_MAX} and {INT64_MAX}"
        )
    return value


def span(first: int, last: int, length: int) -> tuple[int, int]:
    """(start, end) of a range, with `end` excluded, or (0, 0) if the range is empty. `first` and `last` are
    both included, and negative ones count from the end of the sequence."""
    first = max(first + length, 0) if first < 0 else first
    end = min(last + length if last < 0 else last, length - 1) + 1
    return (first, end) if first < end else (0, 0)


def pop_arguments(args: list[bytes], ends: tuple[bytes, bytes]) -> tuple[list[bytes], bool, int]:
    """(keys, whether the end is `ends[0]`, count) from the arguments of LMPOP and ZMPOP, which are
    `numkeys key [key ...] end [COUNT count]`. Raises CommandError if they are invalid."""
    after = 2 + at_least(1, args[1], "ERR numkeys should be greater than 0")
    if after >= len(args) or args[after].upper() not in ends:
        raise CommandError(SYNTAX)
    count = 1
    options = args[after + 1 :]
    if options:
        if options[0].upper() != b"COUNT" or len(options) == 1:
            raise CommandError(SYNTAX)
        count = at_least(1, options[1], "ERR count should be greater than 0")
        if len(options) > 2:
            raise CommandError(SYNTAX)
    return args[2:after], args[after].upper() == ends[0], count


def database(text: bytes) -> int:
    """A database number. Raises CommandError if the database does not exist."""
    value = integer(text)
    if not -_INT32 <= value < _INT32:
        raise CommandError(
            f"ERR value is out of range, value must between {-_INT32} and {_INT32 - 1}"
        )
    if not 0 <= value < DATABASES:
        raise CommandError("ERR DB index is out of range")
    return value


def long_double(view: View, text: bytes) -> Fraction | str | None:
    """See `parse_number`. After an extreme number, the runner times the next commands."""
    if is_extreme(text):
        view.wary = WARY_COMMANDS
    return parse_number(text)
