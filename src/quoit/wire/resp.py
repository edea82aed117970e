"""Encodes replies in RESP2 and RESP3 (https://redis.io/docs/latest/develop/reference/protocol-spec/).

`proto` is 2 or 3. The node that runs a command encodes the reply, and other nodes forward the bytes
unchanged.
"""

from collections.abc import Iterable, Sequence

__all__ = [
    "EMPTY",
    "NULL2",
    "NULL3",
    "NULL_ARRAY2",
    "OK",
    "ONE",
    "ZERO",
    "array",
    "bulk",
    "bulk_array",
    "double",
    "error",
    "integer",
    "mapping",
    "null",
    "null_array",
    "number",
    "set_",
    "simple",
    "simple_array",
    "verbatim",
]

OK = b"+OK\r\n"
NULL2 = b"$-1\r\n"
NULL3 = b"_\r\n"
NULL_ARRAY2 = b"*-1\r\n"
ZERO = b":0\r\n"
ONE = b":1\r\n"
EMPTY = b"$0\r\n\r\n"
"""An empty bulk string."""

_INTEGER_MAX = 1 << 62
"""Redis formats integral doubles up to this one like integers."""
_HEADS = [b"\r\n$%d\r\n" % size for size in range(512)]
"""Size -> the bytes between the previous bulk string of an array and the content of the next."""
_JOINED_MAX = 8192
"""`bytes.join` needs 80 bytes for each part, which is far more than most parts have."""


def _joined(parts: Sequence[bytes]) -> bytes:
    if len(parts) <= _JOINED_MAX:
        return b"".join(parts)
    starts = range(0, len(parts), _JOINED_MAX)
    return b"".join([b"".join(parts[start : start + _JOINED_MAX]) for start in starts])


def bulk(value: bytes) -> bytes:
    """A bulk string."""
    return b"$%d\r\n%b\r\n" % (len(value), value)


def simple(text: str) -> bytes:
    """A simple string. CR and LF are replaced by spaces."""
    return b"+%b\r\n" % _line(text)


def verbatim(text: str, proto: int) -> bytes:
    """Text for people: a verbatim string in RESP3, a bulk string in RESP2."""
    body = text.encode("utf-8", "replace")
    return b"=%d\r\ntxt:%b\r\n" % (len(body) + 4, body) if proto == 3 else bulk(body)


def null(proto: int) -> bytes:
    """A missing value."""
    return NULL3 if proto == 3 else NULL2


def null_array(proto: int) -> bytes:
    """A missing array, for instance the reply of EXEC after a watched key has changed."""
    return NULL3 if proto == 3 else NULL_ARRAY2


def integer(value: int) -> bytes:
    """An integer."""
    return b":%d\r\n" % value


def array(parts: Sequence[bytes]) -> bytes:
    """An array of already encoded replies."""
    return b"*%d\r\n%b" % (len(parts), _joined(parts))


def bulk_array(values: Iterable[bytes]) -> bytes:
    """An array of bulk strings."""
    values = list(values)
    sizes = list(map(len, values))
    if max(sizes, default=0) >= len(_HEADS):
        return array([bulk(value) for value in values])
    # Most values are short. Joining them with prepared headers takes a third of the time of formatting each.
    parts = [b""] * (2 * len(sizes))
    parts[::2] = [_HEADS[size] for size in sizes]
    parts[1::2] = values
    return b"*%d%b\r\n" % (len(sizes), _joined(parts))


def simple_array(lines: Iterable[str]) -> bytes:
    """An array of simple strings, for instance the reply of a HELP subcommand."""
    return array([simple(line) for line in lines])


def mapping(pairs: Sequence[tuple[bytes, bytes]], proto: int) -> bytes:
    """A map of already encoded keys and values in RESP3, a flat array in RESP2."""
    body = _joined([part for pair in pairs for part in pair])
    if proto == 3:
        return b"%%%d\r\n%b" % (len(pairs), body)
    return b"*%d\r\n%b" % (2 * len(pairs), body)


def set_(parts: Sequence[bytes], proto: int) -> bytes:
    """A set of already encoded, distinct replies in RESP3, an array in RESP2."""
    return b"~%d\r\n%b" % (len(parts), _joined(parts)) if proto == 3 else array(parts)


def number(value: float) -> bytes:
    """A double formatted as in Redis, with the fewest digits that identify it, and without a decimal point
    if it is an integer."""
    if value.is_integer() and abs(value) <= _INTEGER_MAX:
        return b"%d" % int(value)
    mantissa, _, exponent = repr(abs(value)).partition("e")
    whole, _, fraction = mantissa.partition(".")
    if not whole.isdigit():
        return repr(value).encode()  # inf
    digits = (whole + fraction).strip("0")
    shift = int(exponent or "0") - len(fraction)
    power = abs(shift + len(digits) - 1)
    if shift >= 0 and power < len(digits) + 7:
        text = digits + "0" * shift
    elif -7 < shift < 0 or (shift < 0 and power < 4):
        padded = digits.rjust(1 - shift, "0")
        text = f"{padded[:shift]}.{padded[shift:]}"
    else:
        point = "." if len(digits) > 1 else ""
        sign = "-" if shift + len(digits) < 1 else "+"
        text = f"{digits[0]}{point}{digits[1:]}e{sign}{power}"
    return ("-" + text if value < 0 else text).encode()


def double(value: float, proto: int) -> bytes:
    """A double in RESP3, a bulk string in RESP2."""
    text = number(value)
    return b",%b\r\n" % text if proto == 3 else bulk(text)


def error(message: str) -> bytes:
    """An error. `message` starts with its code, as in `ERR syntax error`. Line breaks become spaces."""
    return b"-%b\r\n" % _line(message)


def _line(text: str) -> bytes:
    # With surrogateescape, an error can quote bytes from the client unchanged, as in Redis.
    return text.replace("\r", " ").replace("\n", " ").encode("utf-8", "surrogateescape")
