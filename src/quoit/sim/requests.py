"""Translates operations into the commands that clients send, and replies into the operations' results."""

from quoit.data import commands
from quoit.data.table import COMMANDS, Spec
from quoit.sim.history import (
    APPEND,
    CAS,
    DEL,
    FAIL,
    GET,
    GETEX,
    OK,
    PEXPIRE,
    SET,
    SETNX,
    Operation,
    Value,
    classify_error,
)

__all__ = [
    "LARGE_BYTES_MIN", "Unexpected", "commands_of", "expand", "interpret", "members", "parse", "shorten",
]  # fmt: skip

LARGE_BYTES_MIN = 100_000
"""The length of the shortest large value."""

_ = commands  # importing the package fills the table


class Unexpected(Exception):
    """A reply that a working cluster never gives. The run fails."""


def expand(argument: bytes) -> bytes:
    """The value that a client sends for an operation's argument.

    Histories abbreviate large values: `token#SIZE` stands for the token, padded with dots to SIZE bytes."""
    _, mark, size = argument.rpartition(b"#")
    return argument.ljust(int(size), b".") if mark else argument


def shorten(value: bytes) -> bytes:
    """The abbreviation of a large value (see `expand`). Other values, and damaged ones, are returned
    unchanged."""
    if len(value) < LARGE_BYTES_MIN:
        return value
    argument = value.rstrip(b".")
    return argument if expand(argument) == value else value


def members(key: bytes) -> list[bytes]:
    """The keys that an operation's key stands for.

    A name in braces stands for a group of keys in the same shard. Clients read and write them only together,
    so they behave like one key."""
    return [key + b"%d" % number for number in range(3)] if key[:1] == b"{" else [key]


def commands_of(
    operations: list[Operation], *, split: bool = False
) -> list[tuple[Spec, list[bytes]]]:
    """The commands that carry out one operation, or several ones of the same kind.

    With `split`, each key gets its own command. The caller runs these commands in a transaction."""
    pairs = [(key, expand(each.argument)) for each in operations for key in members(each.key)]
    kind = operations[0].kind
    if split or len(pairs) == 1:
        return [_single_command(each, key) for each in operations for key in members(each.key)]
    if kind == SET:
        return [(COMMANDS[b"MSET"], [b"MSET", *(word for pair in pairs for word in pair)])]
    name = b"MGET" if kind == GET else b"DEL"
    return [(COMMANDS[name], [name, *(key for key, _ in pairs)])]


def _single_command(operation: Operation, key: bytes) -> tuple[Spec, list[bytes]]:
    kind, value = operation.kind, expand(operation.argument)
    if operation.px:
        expiry = [b"PX", b"%d" % operation.px]
    else:
        expiry = [b"PXAT", b"%d" % operation.pxat] if operation.pxat else []
    if kind in (SET, CAS):
        return COMMANDS[b"SET"], [b"SET", key, value, *expiry]
    if kind == GETEX:
        return COMMANDS[b"GETEX"], [b"GETEX", key, *(expiry or [b"PERSIST"])]
    if kind == PEXPIRE:
        return COMMANDS[b"PEXPIRE"], [b"PEXPIRE", key, expiry[1]]
    if kind == SETNX:
        return COMMANDS[b"SET"], [b"SET", key, value, b"NX", b"GET"]
    if kind == APPEND:
        return COMMANDS[b"APPEND"], [b"APPEND", key, value]
    name = kind.upper().encode()
    return COMMANDS[name], [name, key]


def interpret(operations: list[Operation], reply: bytes) -> tuple[str, list[Value]]:
    """The outcome of the operations, and the result of each.

    Raises Unexpected if the reply is neither a possible result nor an error that a working cluster may
    return."""
    if reply[:1] == b"-":
        outcome = classify_error(reply)
        if outcome is not None:
            return outcome, [None] * len(operations)
    else:
        value = parse(reply, 0)[0]
        if operations[0].kind == CAS and value is None:
            return FAIL, [None]
        if len(operations) > 1 or len(members(operations[0].key)) > 1:
            results = _several_results(operations, value)
        else:
            results = _single_result(operations[0].kind, value)
        if results is not None:
            return OK, results
    raise Unexpected(f"{operations[0].line()} got {reply[:1000]!r}")


def _single_result(kind: str, value: object) -> list[Value] | None:
    """The result of an operation as a list, or None if such an operation cannot have this result."""
    if kind in (GET, SETNX, GETEX):
        return [value] if value is None or isinstance(value, bytes) else None
    if kind in (SET, CAS):
        return [None] if value == ("OK" if kind == SET else ["OK"]) else None
    return [value] if isinstance(value, int) else None


def _several_results(operations: list[Operation], value: object) -> list[Value] | None:
    """The results of operations on several keys. None if they do not fit, or if keys of a group differ."""
    kind = operations[0].kind
    keys = sum(len(members(operation.key)) for operation in operations)
    if kind == SET:
        return [None] * len(operations) if value in ("OK", ["OK"] * keys) else None
    if kind == DEL and not (isinstance(value, list) and len(value) == len(operations)):
        count = sum(value) if isinstance(value, list) else value
        if count in (0, keys):
            return [int(count == keys)] * len(operations)
        # Some of the keys existed, but the reply does not say which. The keys of one group exist together.
        return [None] * len(operations) if isinstance(count, int) and len(operations) > 1 else None
    if not isinstance(value, list) or len(value) != keys:
        return None
    if len(operations) == 1:
        return value[:1] if value == value[:1] * keys else None
    return value


def parse(reply: bytes, at: int) -> tuple[object, int]:
    """Decode the RESP reply that begins at `at`. Returns its value and the position after it.

    Simple strings and errors become str, bulk strings become bytes, and sets and maps become flat lists."""
    end = reply.index(b"\r\n", at)
    mark, text = reply[at : at + 1], reply[at + 1 : end]
    at = end + 2
    if mark == b"_" or (text == b"-1" and mark in b"$*"):
        return None, at
    if mark == b"$":
        end = at + int(text)
        return shorten(reply[at:end]), end + 2
    if mark == b":":
        return int(text), at
    if mark in b"*~%":
        items = []
        for _ in range(int(text) * (2 if mark == b"%" else 1)):
            item, at = parse(reply, at)
            items.append(item)
        return items, at
    return text.decode(), at
