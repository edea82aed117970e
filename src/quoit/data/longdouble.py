"""The arithmetic of INCRBYFLOAT. Redis uses x87 extended doubles, which have a 64-bit significand.

We compute with fractions, so that every machine returns the same digits. With Python's own 53-bit floats,
0.1 + 0.2 would be 0.30000000000000004, but Redis returns 0.3.
"""

import re
from decimal import Context, Decimal
from fractions import Fraction

__all__ = ["format_number", "is_extreme", "parse_number", "total"]

_SIGNIFICAND_BITS = 64
_EXPONENT_MAX = 16384
"""All finite numbers are below 2 ** 16384."""
_EXPONENT_MIN = -16445
"""The smallest positive number is 2 ** -16445."""
_TEXT_BYTES_MAX = 5 * 1024
_DIGITS = 17
"""Digits after the decimal point, before trailing zeros are removed."""
_USUAL_BYTES_MAX = 100

_LONG_EXPONENT = re.compile(rb"[eE][+-]?\d{3}")
_NUMBER = re.compile(rb"[+-]?(?:\d+(?:\.\d*)?|\.\d+)(?:[eE][+-]?0*\d{1,7})?\Z")
_ZERO = re.compile(rb"[+-]?(?:0+(?:\.0*)?|\.0+)(?:[eE][+-]?\d+)?\Z")
"""Only zero may have an exponent of any size."""
_INFINITY = re.compile(rb"[+-]?inf(?:inity)?\Z", re.IGNORECASE)
_exact = Context(prec=_TEXT_BYTES_MAX * 2, Emax=99_999_999, Emin=-99_999_999)


def _rounded(value: Fraction) -> Fraction:
    """The nearest extended double, ties to even."""
    if not value:
        return value
    top, bottom = abs(value.numerator), value.denominator
    exponent = top.bit_length() - bottom.bit_length()
    if (top << max(-exponent, 0)) < (bottom << max(exponent, 0)):
        exponent -= 1
    # Now 2 ** exponent <= |value| < 2 ** (exponent + 1).
    unit = max(exponent - _SIGNIFICAND_BITS + 1, _EXPONENT_MIN)
    scaled = round(value / Fraction(2) ** unit)
    return scaled * Fraction(2) ** unit


def is_extreme(text: bytes) -> bool:
    """Whether the fraction of this number may have so many digits that arithmetic takes milliseconds."""
    return len(text) > _USUAL_BYTES_MAX or _LONG_EXPONENT.search(text) is not None


def parse_number(text: bytes) -> Fraction | str | None:
    """The nearest extended double, or "inf" for an infinity. None if `text` is not a number, or is too large
    or too small for the format."""
    if len(text) >= _TEXT_BYTES_MAX:
        return None
    if _INFINITY.match(text):
        return "inf"
    if _ZERO.match(text):
        return Fraction(0)
    if not _NUMBER.match(text):
        return None
    decimal = _exact.create_decimal(text.decode())
    if not -5000 < decimal.adjusted() < 5000:
        return None
    value = _rounded(Fraction(decimal))
    return value if value and abs(value) < Fraction(2) ** _EXPONENT_MAX else None


def total(left: Fraction, right: Fraction) -> Fraction | None:
    """The rounded sum, or None if it overflows."""
    value = _rounded(left + right)
    return value if abs(value) < Fraction(2) ** _EXPONENT_MAX else None


def format_number(value: Fraction) -> bytes:
    """Fixed-point text with up to 17 digits after the point and no trailing zeros."""
    scaled = round(value * 10**_DIGITS)
    text = format(_exact.scaleb(Decimal(scaled), -_DIGITS), "f")
    if "." in text:
        text = text.rstrip("0").rstrip(".")
    return b"0" if text == "-0" else text.encode()
