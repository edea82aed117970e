"""HyperLogLog (Flajolet et al., 2007) estimates the number of distinct elements with an error of 0.81 %.

A counter is a string in the format of Redis, so GET and SET can copy it to and from a Redis server:

    "HYLL" encoding(1) 0(3) count(u64 LE) registers

Each of the 16384 registers stores the highest rank of its elements. In the dense encoding (0) a register has
6 bits, the lowest first. In the sparse encoding (1) there are runs of equal registers:

    00nnnnnn            n + 1 registers that are 0
    01nnnnnn nnnnnnnn   n + 1 registers that are 0
    1vvvvvnn            n + 1 registers that are v + 1

`count` is the last result of PFCOUNT, and its highest bit is set if elements were added since. Our PFCOUNT
only reads, so we never write a count, but we use one that a Redis server wrote.

The estimator comes from Otmar Ertl, "New cardinality estimation algorithms for HyperLogLog sketches" (2017).
"""

import re
from math import inf, sqrt

from quoit.data.commands.parse import INT64_MAX
from quoit.data.deadline import WALK_WORK
from quoit.data.errors import CommandError
from quoit.data.record import STRING
from quoit.data.table import Context, command
from quoit.data.view import View
from quoit.wire import resp

__all__ = ["pfadd"]

_REGISTERS = 1 << 14
_RANKS = 50
"""Number of hash bits that determine the rank. Ranks range from 0 (no elements) to _RANKS + 1."""
_HEAD_BYTES = 16
_DENSE_BYTES = _HEAD_BYTES + _REGISTERS * 6 // 8
_SPARSE_BYTES_MAX = 3000
"""Longer counters use the dense encoding, and so do those with a rank above _SPARSE_RANK_MAX."""
_SPARSE_RANK_MAX = 32
_SHORT_RUN = 64
_MERGED_RUNS = 5
"""Number of runs that are checked after a change for runs that can be joined."""
_FEW_ELEMENTS = 8
"""Searching a sparse counter for more elements than this takes longer than decoding all its registers."""

_NOT_A_COUNTER = "WRONGTYPE Key is not a valid HyperLogLog string value."
_CORRUPTED = "INVALIDOBJ Corrupted HLL object detected"


def _head(encoding: int) -> bytes:
    """The header of a counter without a valid count."""
    return b"HYLL%c\0\0\0" % encoding + bytes(7) + b"\x80"


# Elements


def _hash(data: bytes) -> int:
    """MurmurHash64A (Austin Appleby) with Redis' seed."""
    mask = (1 << 64) - 1
    factor = 0xC6A4A7935BD1E995
    value = 0xADC83B19 ^ (len(data) * factor & mask)
    whole = len(data) & ~7
    for at in range(0, whole, 8):
        part = int.from_bytes(data[at : at + 8], "little") * factor & mask
        value = (value ^ (part ^ part >> 47) * factor & mask) * factor & mask
    if whole < len(data):
        value = (value ^ int.from_bytes(data[whole:], "little")) * factor & mask
    value = (value ^ value >> 47) * factor & mask
    return value ^ value >> 47


def _place(element: bytes) -> tuple[int, int]:
    """(register, rank) of an element."""
    hashed = _hash(element)
    rest = hashed // _REGISTERS | 1 << _RANKS
    return hashed % _REGISTERS, (rest & -rest).bit_length()


# Dense counters


def _cut(low: int, count: int, to: int) -> bytes:
    """A table for `bytes.translate` that moves `count` bits of each byte from bit `low` to bit `to`."""
    return bytes((byte >> low & (1 << count) - 1) << to for byte in range(256))


# Three bytes contain four registers. These tables list for each register the bytes and bits that it
# consists of, and the reverse.
_TO_REGISTERS = (
    ((0, _cut(0, 6, 0)),),
    ((0, _cut(6, 2, 0)), (1, _cut(0, 4, 2))),
    ((1, _cut(4, 4, 0)), (2, _cut(0, 2, 4))),
    ((2, _cut(2, 6, 0)),),
)
_TO_BYTES = (
    ((0, _cut(0, 6, 0)), (1, _cut(0, 2, 6))),
    ((1, _cut(2, 4, 0)), (2, _cut(0, 4, 4))),
    ((2, _cut(4, 2, 0)), (3, _cut(0, 6, 2))),
)


def _repacked(data: bytes, tables: tuple[tuple[tuple[int, bytes], ...], ...]) -> bytes:
    """Convert groups of three bytes to groups of four, or back."""
    old, new = 7 - len(tables), len(tables)
    found = bytearray(len(data) // old * new)
    for number, parts in enumerate(tables):
        total = 0
        for byte, table in parts:
            total |= int.from_bytes(data[byte::old].translate(table), "little")
        found[number::new] = total.to_bytes(len(data) // old, "little")
    return bytes(found)


def _dense(registers: bytes) -> bytearray:
    return bytearray(_head(0) + _repacked(registers, _TO_BYTES))


def _raise_dense(value: bytearray, register: int, rank: int) -> bool:
    """Raise the rank of a register to `rank`. Returns whether it was lower."""
    at, shift = divmod(_HEAD_BYTES * 8 + register * 6, 8)
    pair = int.from_bytes(value[at : at + 2], "little")
    old = pair >> shift & 63
    if old >= rank:
        return False
    value[at : at + 2] = (pair + (rank - old << shift)).to_bytes(len(value[at : at + 2]), "little")
    return True


# Sparse counters


def _run(value: bytes | bytearray, at: int) -> tuple[int, int, int]:
    """(bytes, number of registers, their rank) of the run at `at`. Raises IndexError if it is truncated."""
    byte = value[at]
    if byte & 0x80:
        return 1, (byte & 3) + 1, (byte >> 2 & 31) + 1
    if byte & 0x40:
        return 2, ((byte & 63) << 8 | value[at + 1]) + 1, 0
    return 1, byte + 1, 0


def _packed(run: int, rank: int) -> bytes:
    if rank:
        return bytes([0x80 | (rank - 1) << 2 | run - 1])
    return bytes([run - 1]) if run <= _SHORT_RUN else (0x4000 | run - 1).to_bytes(2, "big")


_RUNS = re.compile(rb"\0+|([^\0])\1{0,3}")


def _sparse(registers: bytes) -> bytearray:
    """A sparse counter, or a dense one if the registers require it."""
    if max(registers) <= _SPARSE_RANK_MAX:
        runs = [_packed(len(run[0]), run[0][0]) for run in _RUNS.finditer(registers)]
        value = _head(1) + b"".join(runs)
        if len(value) <= _SPARSE_BYTES_MAX:
            return bytearray(value)
    return _dense(registers)


def _raise_sparse(value: bytearray, register: int, rank: int) -> bool | None:
    """Like `_raise_dense`, or None if the counter must become dense. Creates the same runs as Redis."""
    at = before = _HEAD_BYTES
    first = 0
    while True:
        size, run, old = _run(value, at)
        if register < first + run:
            break
        before = at
        at += size
        first += run
    if old >= rank:
        return False
    parts = ((register - first, old), (1, rank), (first + run - 1 - register, old))
    new = b"".join([_packed(*part) for part in parts if part[0]])
    if rank > _SPARSE_RANK_MAX or len(value) + max(len(new) - size, 0) > _SPARSE_BYTES_MAX:
        return None
    value[at : at + size] = new
    at = before
    for _ in range(_MERGED_RUNS):
        if at >= len(value) - 1:
            break
        size, run, rank = _run(value, at)
        following = value[at + 1]
        if rank and following & 0x80 and following >> 2 == value[at] >> 2:
            run += (following & 3) + 1
            if run <= 4:
                value[at : at + 2] = _packed(run, rank)
                continue
        at += size
    return True


# Counters


def _counter(view: View, db: int, key: bytes) -> tuple[bytes | None, int]:
    """(counter, or None if the key does not exist; its expiry time). Raises CommandError if the key holds
    something else."""
    record = view.get_string_record(db, key)
    if record is None:
        return None, 0
    value = record.payload
    known = value[:4] == b"HYLL" and len(value) >= _HEAD_BYTES and value[4] <= 1
    if not known or (value[4] == 0 and len(value) != _DENSE_BYTES):
        raise CommandError(_NOT_A_COUNTER)
    return value, record.expire_ms


def _registers(value: bytes) -> bytes:
    """The rank of each register."""
    if value[4] == 0:
        return _repacked(value[_HEAD_BYTES:], _TO_REGISTERS)
    parts: list[bytes] = []
    at = _HEAD_BYTES
    total = 0
    try:
        while at < len(value) and total <= _REGISTERS:
            size, run, rank = _run(value, at)
            parts.append(bytes([rank]) * run)
            total += run
            at += size
    except IndexError:
        total = 0
    if total != _REGISTERS:
        raise CommandError(_CORRUPTED)
    return b"".join(parts)


_TOPS = int.from_bytes(b"\x80" * _REGISTERS, "little")


def _highest(left: bytes, right: bytes) -> bytes:
    """The higher rank of each register. One subtraction compares all, because ranks never use the top bit."""
    one, other = int.from_bytes(left, "little"), int.from_bytes(right, "little")
    wins = ((one | _TOPS) - other) & _TOPS
    mask = wins - (wins >> 7)
    return (one & mask | other & ~mask).to_bytes(_REGISTERS, "little")


def _merged(view: View, db: int, keys: list[bytes]) -> tuple[bytes, bool]:
    """(the highest rank of each register, whether one of the counters is dense). Reads one counter after the
    other, because all together may not fit into the memory."""
    registers, is_dense = bytes(_REGISTERS), False
    for key in dict.fromkeys(keys):
        value, _ = _counter(view, db, key)
        if value is not None:
            view.spend(WALK_WORK)
            registers = _highest(registers, _registers(value))
            is_dense = is_dense or value[4] == 0
    return registers, is_dense


def _sigma(share: float) -> float:
    """Ertl's correction for registers with rank 0."""
    if share == 1.0:
        return inf
    factor, total, before = 1.0, share, -1.0
    while total != before:
        share *= share
        before = total
        total += share * factor
        factor += factor
    return total


def _tau(share: float) -> float:
    """Ertl's correction for registers with the highest rank."""
    if share in (0.0, 1.0):
        return 0.0
    factor, total, before = 1.0, 1 - share, -1.0
    while total != before:
        share = sqrt(share)
        before = total
        factor *= 0.5
        total -= (1 - share) ** 2 * factor
    return total / 3


def _estimate(registers: bytes) -> int:
    """The estimated number of distinct elements. SET can store a counter with any ranks."""
    total = _REGISTERS * _tau(1 - registers.count(_RANKS + 1) / _REGISTERS)
    for rank in range(_RANKS, 0, -1):
        total = (total + registers.count(rank)) * 0.5
    total += _REGISTERS * _sigma(registers.count(0) / _REGISTERS)
    if not total:
        return INT64_MAX
    return min(int(0.721347520444481703680 * _REGISTERS * _REGISTERS / total + 0.5), INT64_MAX)


@command(
    "PFADD",
    -2,
    write=True,
    group="hyperloglog",
    since="2.8.9",
    flags=("denyoom", "fast"),
    complexity="O(N) with N the number of elements",
    summary="Adds elements to a HyperLogLog counter.",
)
def pfadd(view: View, args: list[bytes], context: Context) -> bytes:
    """PFADD key [element ...]: 1 if the counter changed."""
    old, expire_ms = _counter(view, context.db, args[1])
    value = _sparse(bytes(_REGISTERS)) if old is None else bytearray(old)
    changed = old is None
    elements = args[2:]
    is_worth_decoding = value[4] == 1 and len(elements) > _FEW_ELEMENTS
    ranks = bytearray(_registers(bytes(value))) if is_worth_decoding else None
    for element in elements:
        view.spend(1 + (len(element) >> 6))
        register, rank = _place(element)
        if ranks is not None:
            if ranks[register] >= rank:
                continue
            ranks[register] = rank
        done: bool | None = None
        if value[4] == 1:
            try:
                done = _raise_sparse(value, register, rank)
            except IndexError:
                raise CommandError(_CORRUPTED) from None
            if done is None:
                value = _dense(_registers(bytes(value)))
        if done is None:
            done = _raise_dense(value, register, rank)
        changed = changed or done
    if not changed:
        return resp.ZERO
    value[_HEAD_BYTES - 1] |= 0x80
    view.put(context.db, args[1], STRING, bytes(value), expire_ms)
    return resp.ONE


@command(
    "PFCOUNT",
    -2,
    last_key=-1,
    group="hyperloglog",
    since="2.8.9",
    complexity="O(N) with N the number of keys",
    summary="Estimates how many distinct elements were added to HyperLogLog counters.",
)
def pfcount(view: View, args: list[bytes], context: Context) -> bytes:
    """PFCOUNT key [key ...]."""
    if len(args) > 2:
        registers, _ = _merged(view, context.db, args[1:])
        return resp.integer(_estimate(registers))
    value, _ = _counter(view, context.db, args[1])
    if value is None:
        return resp.ZERO
    if not value[_HEAD_BYTES - 1] & 0x80:
        return resp.integer(int.from_bytes(value[8:_HEAD_BYTES], "little"))
    view.spend(WALK_WORK)
    return resp.integer(_estimate(_registers(value)))


@command(
    "PFMERGE",
    -2,
    write=True,
    last_key=-1,
    group="hyperloglog",
    since="2.8.9",
    flags=("denyoom",),
    complexity="O(N) with N the number of keys",
    summary="Merges HyperLogLog counters into another one.",
)
def pfmerge(view: View, args: list[bytes], context: Context) -> bytes:
    """PFMERGE target [key ...]."""
    _, expire_ms = _counter(view, context.db, args[1])
    registers, is_dense = _merged(view, context.db, args[1:])
    merged = _dense(registers) if is_dense else _sparse(registers)
    view.put(context.db, args[1], STRING, bytes(merged), expire_ms)
    return resp.OK
