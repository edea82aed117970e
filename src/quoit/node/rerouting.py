"""Finds the shard of a command again after it has waited, because shards may have split or merged."""

from collections.abc import Container

from quoit.base.slots import META_SHARD
from quoit.data.table import Spec
from quoit.node.router import Router
from quoit.shard.batch import BLOCKED, EXEC, MOMENT, SPANNING, VERSIONS, Transaction, declared_keys
from quoit.shard.items import Item

__all__ = [
    "MAY_SPREAD", "flushes_scripts", "has_other_home", "is_gone", "may_lose_home", "may_span",
    "may_spread", "route_again",
]  # fmt: skip

MAY_SPREAD = frozenset(("COPY", "EXEC", "MOVE", "SORT", "SORT_RO"))
"""`may_spread` is false for all other commands."""


def route_again(
    router: Router, serving: Container[int], shard: int, item: Item
) -> tuple[int, Item]:
    """(shard, item) for a command that waited while shards may have split. If its keys are in several
    shards now, it becomes a transaction. `serving` has the shards that this node leads."""
    origin, ticket, spec, args, db = item.origin, item.ticket, item.spec, item.args, item.db
    keys = declared_keys(item)
    shards = dict.fromkeys([router.shard(key_db, key) for key_db, key in keys])
    if spec is EXEC:
        # FLUSHDB and the like name no keys, and later commands must not overtake them in a new shard.
        shards.update(dict.fromkeys(router.transaction({}, args.commands)))
    is_transaction = type(args) is Transaction
    # Only a node that leads one of the shards may choose another home than the rest does. If it does not
    # lead that any more, the next leader gives the transaction a receipt.
    may_choose = item.once is None and shard in serving
    if (spec is SPANNING and not may_choose) or (spec is EXEC and (args.commands or item.once)):
        # The home need not have any of the keys.
        shards[router.home_of(args.commands)] = None
    elif not shards and (is_transaction or spec.first_key) and is_gone(router, shard):
        # Any shard of the database can run transactions and scripts without keys.
        shards = dict.fromkeys(router.database(db)[:1])
    if not shards or shard == META_SHARD or (len(shards) == 1 and shard in shards):
        return shard, item
    if len(shards) > 1 and spec is VERSIONS:
        shard = next(iter(shards))
        some = [key for key in args[1:] if router.shard(db, key) == shard]
        origin.narrow(ticket, some)
        args = [b"WATCH", *some]
        return shard, item.becomes(spec, args)
    if len(shards) > 1 and spec is not SPANNING and spec is not MOMENT:
        if spec is not EXEC:
            args = Transaction({}, [(db, spec, args)], alone=True)
        if origin.direct and not spec.write:
            origin.becomes_write(shard, ticket)
        spec = SPANNING
    if may_choose and shard in shards:
        to = shard
    elif spec is SPANNING:
        to = router.home_of(args.commands)
    else:
        to = next(iter(shards))
    if to != shard and origin.direct and (spec.write or ticket in origin.joined):
        origin.outcome_known(shard)
        origin.unanswered[to] = origin.unanswered.get(to, 0) + 1
    return to, item.becomes(spec, args)


def has_other_home(router: Router, shard: int, item: Item) -> bool:
    """Whether the shard's leader must send a transaction back, because a repetition would look for its
    receipt in another shard.

    If its commands use no shard, nodes of releases up to 93147119 send it to the shard of its watched keys,
    or else to that of `item.db`. Unless that is its home anyway, they would never find another one."""
    if item.once is None:
        return False
    transaction: Transaction = item.args
    commands = transaction.commands
    if router.home_of(commands) == shard:
        return False
    if transaction.alone or router.transaction({}, commands):
        return True
    return not transaction.watched and bool(commands) and item.db == commands[0][0]


def flushes_scripts(router: Router, transaction: Transaction) -> bool:
    """Whether a transaction empties a cache of scripts that other shards use, too. Then it has to run alone
    in its pipeline."""
    return len(router.all_shards) > 1 and any(
        spec.name == "SCRIPT" and args[1].upper() == b"FLUSH"
        for _, spec, args in transaction.commands
    )


def may_lose_home(router: Router, transaction: Transaction) -> bool:
    """Whether a split could move the transaction's home although `has_other_home` does not notice it, and
    its watched keys stay. The first shard always remains the first one of database 0."""
    commands = transaction.commands
    db = commands[0][0] if commands and transaction.watched else 0
    return (
        db != 0
        and all(watched_db != db for watched_db, _ in transaction.watched)
        and not router.transaction({}, commands)
    )


def may_span(router: Router, item: Item) -> bool:
    """Whether the item may use another shard than the one that gets its receipt. Any script may."""
    if item.spec is BLOCKED:
        return len(router.shards_of(item.db, item.args.spec, item.args.args)) > 1
    specs = [spec for _, spec, _ in item.args.commands] if item.spec is EXEC else [item.spec]
    if len(router.all_shards) > 1 and any(spec.group == "scripting" for spec in specs):
        return True
    return item.spec is SPANNING or may_spread(router, item)


def may_spread(router: Router, item: Item) -> bool:
    """Whether the leader may find that the item also needs a key of another shard, which later commands of
    its pipeline must not reach first. Scripts and contracts do not count, because any of them might."""
    if len(router.all_shards) == 1:
        return False
    if item.spec is EXEC:
        return any(_uses_unnamed_keys(*command) for command in item.args.commands)
    return _uses_unnamed_keys(item.db, item.spec, item.args)


def _uses_unnamed_keys(db: int, spec: Spec, args: list[bytes]) -> bool:
    """Whether a command uses another database, or keys that a pattern finds in other slots."""
    if spec.name in ("SORT", "SORT_RO"):
        return not db and any(b"*" in word for word in args[2:])
    return spec.name == "MOVE" or (spec.name == "COPY" and b"DB" in map(bytes.upper, args[3:]))


def is_gone(router: Router, shard: int) -> bool:
    """Whether the map no longer has the shard: it was merged, or it stood for slots whose owner was not
    known for a moment."""
    return shard not in router.all_shards and shard != META_SHARD
