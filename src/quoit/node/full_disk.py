"""Decides which writes may run on a full disk. disk.py knows how full it is."""

from quoit.data.table import Spec
from quoit.shard.batch import Transaction
from quoit.shard.items import Item

__all__ = ["deletes", "only_renews"]

_RENEWING = frozenset(("EXPIRE", "EXPIREAT", "GETEX", "PERSIST", "PEXPIRE", "PEXPIREAT"))


def _writes(item: Item) -> list[Spec]:
    if type(item.args) is Transaction:
        specs = [] if item.args.reply else [spec for _, spec, _ in item.args.commands]
    else:
        specs = [item.spec]
    return [spec for spec in specs if spec.write]


def deletes(item: Item) -> bool:
    """Whether a write needs no room that it does not give back soon, so that it may run on a full disk. Those
    are transactions that only write their receipts, pushes that undo a pop, and the commands that Redis
    runs without free memory, except scripts."""
    if item.once is not None and item.once.gives_back:
        return True
    return not any("denyoom" in spec.flags or spec.group == "scripting" for spec in _writes(item))


def only_renews(item: Item) -> bool:
    """Whether a write only changes the expiry times of keys. That writes their values to the log again."""
    writes = _writes(item)
    return bool(writes) and all(spec.name in _RENEWING for spec in writes)
