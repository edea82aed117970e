"""The ACL categories of commands and subcommands, on which users' rights depend. Most of them follow from a
command's group and flags. The tables below list the exceptions, as Redis has them."""

import msgspec

from quoit.data.table import COMMANDS, Spec

__all__ = ["ADMIN_PORT", "CATEGORIES", "categories", "named", "parts"]

CATEGORIES = (
    "keyspace", "read", "write", "set", "sortedset", "list", "hash", "string", "bitmap", "hyperloglog",
    "geo", "stream", "pubsub", "admin", "fast", "slow", "blocking", "dangerous", "connection",
    "transaction", "scripting",
)  # fmt: skip
ADMIN_PORT = {
    f"quoit|{name}": Spec(
        name=f"QUOIT|{name.upper()}", arity=2, first_key=0, group="server", flags=flags
    )
    for name, flags in (("read", ()), ("operate", ("admin",)), ("admin", ("admin",)))
}
"""The rights to use the admin port. Rules name them like commands."""

_OF_GROUP = {
    "string": "string", "generic": "keyspace", "connection": "connection",
    "transactions": "transaction", "bitmap": "bitmap", "geo": "geo", "hash": "hash",
    "hyperloglog": "hyperloglog", "list": "list", "scripting": "scripting", "set": "set",
    "sorted-set": "sortedset", "stream": "stream", "pubsub": "pubsub",
}  # fmt: skip
_OF_COMMAND = {
    "COMMAND": "connection", "DBSIZE": "keyspace", "FLUSHALL": "keyspace", "FLUSHDB": "keyspace",
    "LOLWUT": "read", "READONLY": "connection", "READWRITE": "connection", "ROLE": "admin",
    "SORT": "set sortedset list", "SORT_RO": "set sortedset list", "SWAPDB": "keyspace write",
    "WAIT": "connection", "WAITAOF": "connection",
}  # fmt: skip
_DANGEROUS = (
    "FLUSHALL", "FLUSHDB", "INFO", "KEYS", "MIGRATE", "RESTORE", "ROLE", "SORT", "SORT_RO", "SWAPDB",
)  # fmt: skip
_ADMIN = (
    "BGREWRITEAOF", "BGSAVE", "CLIENT|KILL", "CLIENT|LIST", "CLIENT|NO-EVICT", "CLIENT|PAUSE",
    "CLIENT|UNBLOCK", "CLIENT|UNPAUSE", "CLUSTER|COUNT-FAILURE-REPORTS", "CLUSTER|REPLICAS",
    "CLUSTER|SLAVES", "DEBUG", "FAILOVER", "LASTSAVE", "PFDEBUG", "PFSELFTEST", "PSYNC", "REPLCONF",
    "REPLICAOF", "SAVE", "SHUTDOWN", "SLAVEOF", "SYNC",
)  # fmt: skip
_PUBLIC_PARTS = ("ACL|CAT", "ACL|GENPASS", "ACL|WHOAMI")
_SCRIPTING_WRITES = ("FUNCTION|DELETE", "FUNCTION|FLUSH", "FUNCTION|LOAD", "FUNCTION|RESTORE")


def parts(spec: Spec) -> list[Spec]:
    """The subcommands of a command, each with a Spec of its own."""
    return [_part(spec, name) for name in spec.subcommands]


def _part(spec: Spec, name: str) -> Spec:
    full = f"{spec.name}|{name}"
    arity = spec.subcommands[name]
    part = msgspec.structs.replace(spec, name=full, arity=arity, subcommands={}, summary=full)
    if name == "HELP":
        return msgspec.structs.replace(part, first_key=0, handler=None, flags=())
    if full in _ADMIN:
        return msgspec.structs.replace(part, flags=("admin",))
    return msgspec.structs.replace(part, flags=()) if full in _PUBLIC_PARTS else part


def named(name: str) -> Spec | None:
    """The command or subcommand with this full name in lower case, such as `client|list`."""
    if name in ADMIN_PORT:
        return ADMIN_PORT[name]
    if not name.isascii():
        return None
    container, bar, rest = name.upper().partition("|")
    spec = COMMANDS.get(container.encode())
    if spec is None or not bar:
        return spec
    return _part(spec, rest) if rest in spec.subcommands else None


def categories(spec: Spec) -> list[str]:
    """The ACL categories of a command, or of one of its `parts`, without the leading `@`."""
    speed = "fast" if "fast" in spec.flags else "slow"
    if spec.subcommands and spec.arity < -1:
        # The command cannot be called without a subcommand, and those have categories of their own.
        return [speed]
    container = spec.name.partition("|")[0]
    found = (_OF_COMMAND.get(container) or _OF_GROUP.get(spec.group, "")).split()
    if spec.name == "PUBSUB|HELP":
        return [speed]
    if spec.group == "scripting":
        # What a script reads and writes is judged by the commands that it calls.
        found += ["write"] if spec.name in _SCRIPTING_WRITES else []
    elif spec.handler is not None:
        found.append("write" if spec.write else "read")
    if "admin" in spec.flags or spec.name in _ADMIN:
        found += ["admin", "dangerous"]
    elif spec.name in _DANGEROUS:
        found.append("dangerous")
    found.append(speed)
    if spec.waits is not None or container in ("WAIT", "WAITAOF"):
        found.append("blocking")
    return found
