"""Decides which writes may run on a full disk. space.py knows how full it is."""

from quoit.data.commands.parse import integer_or_none
from quoit.data.table import Spec
from quoit.shard.batch import Transaction
from quoit.shard.items import Item

__all__ = ["deletes", "only_renews"]

_GETTING = ("GETEX", "HGETEX")
_OPTIONS = {"EXPIRE": b"EX", "EXPIREAT": b"EXAT", "PEXPIRE": b"PX", "PEXPIREAT": b"PXAT"}
"""The option of GETEX that does the same as each command."""


def _writes(item: Item) -> list[tuple[Spec, list[bytes]]]:
    if type(item.args) is Transaction:
        commands = [] if item.args.reply else item.args.commands
        return [(spec, args) for _, spec, args in commands if spec.write]
    return [(item.spec, item.args)] if item.spec.write else []


def deletes(item: Item) -> bool:
    """Whether a write needs no room that it does not give back soon, so that it may run on a full disk. Those
    are transactions that only write their receipts, pushes that undo a pop, and the commands that Redis
    runs without free memory, except scripts."""
    if item.once is not None and item.once.gives_back:
        return True
    return not any(
        "denyoom" in spec.flags or spec.group == "scripting" for spec, _ in _writes(item)
    )


def only_renews(item: Item, now_ms: int) -> bool:
    """Whether a write only changes the expiry times of keys or fields that stay. That writes their values to
    the log again."""
    writes = [(spec.name, args) for spec, args in _writes(item) if not _only_gets(spec.name, args)]
    return bool(writes) and all(_renews(name, args, now_ms) for name, args in writes)


def _only_gets(name: str, args: list[bytes]) -> bool:
    return name in _GETTING and (len(args) < 3 or args[2].upper() == b"FIELDS")


def _renews(name: str, args: list[bytes], now_ms: int) -> bool:
    if name in _OPTIONS:
        option, rest = _OPTIONS[name], args[2:]
    elif name in _GETTING:
        option, rest = args[2].upper(), args[3:]
    else:
        return name in ("PERSIST", "HPERSIST")
    time = integer_or_none(rest[0]) if rest else None
    return time is None or time > {b"EXAT": now_ms // 1000, b"PXAT": now_ms}.get(option, 0)
