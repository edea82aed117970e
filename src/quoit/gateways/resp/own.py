"""Registers the commands that the gateway answers itself. Connections find them in OWN."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from quoit.base.words import ANYWHERE, url_host
from quoit.data.errors import CommandError
from quoit.data.table import COMMANDS, Spec
from quoit.wire import resp

if TYPE_CHECKING:
    from quoit.gateways.resp.connection import RespConnection

__all__ = [
    "OWN",
    "OwnHandler",
    "address",
    "full_name",
    "host_for",
    "may_be_long",
    "own",
    "plain",
    "run_own",
    "unknown_command",
    "wrong_arity",
]

OwnHandler = Callable[["RespConnection", list[bytes], int], bytes | None]
"""handler(connection, args, ticket) returns the reply, or None if it will give the reply to
`connection.fill` later. The number of arguments and the subcommand are already checked."""

OWN: dict[str, OwnHandler] = {}
"""Command name in upper case -> handler."""

_SHORT = frozenset(
    (
        "DISCARD", "ECHO", "EXEC", "MULTI", "PING", "QUIT", "READONLY", "READWRITE", "SELECT", "TIME",
        "UNWATCH", "WATCH",
    )
)  # fmt: skip
"""The commands that concern only their own connection. Any other one counts as long, also a new one."""
_SHORT_OF_CLIENT = frozenset((b"CACHING", b"ID", b"ONCE", b"REPLY", b"SETINFO", b"SETNAME"))


def own(
    name: str, arity: int, *, keys: tuple[int, int] = (0, 0), **options: object
) -> Callable[[OwnHandler], OwnHandler]:
    """A decorator that registers the handler of a command. `keys` has the positions of the first and the last
    key, as in Spec. `options` are fields of Spec."""

    def declare(handler: OwnHandler) -> OwnHandler:
        options.setdefault("group", "connection")
        first, last = keys
        spec = Spec(name=name, arity=arity, first_key=first, last_key=last, **options)  # type: ignore[arg-type]
        COMMANDS[name.encode()] = spec
        OWN[name] = handler
        return handler

    return declare


def run_own(
    connection: "RespConnection", spec: Spec, args: list[bytes], ticket: int
) -> bytes | None:
    """The result of the command's handler. A CommandError becomes an error reply."""
    try:
        return OWN[spec.name](connection, args, ticket)
    except CommandError as error:
        return resp.error(str(error))


def plain(value: bytes, longest: int = 128) -> str:
    """The first bytes of `value` as text for an error message. Encoding the text restores the exact bytes."""
    return value[:longest].decode("utf-8", "surrogateescape")


def full_name(spec: Spec, args: list[bytes]) -> str:
    """The command's name, with that of its subcommand if it has one: `CLIENT|LIST`."""
    if spec.subcommands and len(args) > 1:
        subcommand = args[1].upper().decode("latin-1")
        if subcommand in spec.subcommands:
            return f"{spec.name}|{subcommand}"
    return spec.name


def may_be_long(spec: Spec, args: list[bytes], *, subscribes: bool = False) -> bool:
    """Whether a gateway's command may go through all clients, users, shards, settings or the like.
    `subscribes` says that its client has subscriptions, which a log-in compares with the user's rights."""
    if spec.name in _SHORT:
        return False
    if spec.name in ("AUTH", "HELLO"):
        return subscribes
    if spec.name != "CLIENT":
        return True
    subcommand = args[1].upper()
    if subcommand == b"TRACKING":
        # A new prefix is compared with all earlier ones.
        return b"PREFIX" in map(bytes.upper, args[3:])
    return subcommand not in _SHORT_OF_CLIENT


def unknown_command(args: list[bytes]) -> bytes:
    """The error reply of Redis for an unknown command, with up to 128 characters of the arguments."""
    shown = ""
    for arg in args[1:]:
        if len(shown) >= 128:
            break
        shown += f"'{plain(arg, 128 - len(shown))}' "
    return resp.error(f"ERR unknown command '{plain(args[0])}', with args beginning with: {shown}")


def wrong_arity(spec: Spec) -> bytes:
    """The error reply of Redis for a wrong number of arguments."""
    return resp.error(f"ERR wrong number of arguments for '{spec.name.lower()}' command")


def host_for(connection: "RespConnection", host: str) -> str:
    """The host at which this client reaches a node. If the cluster knows the node only as 0.0.0.0, it runs on
    this machine, so the answer is the address to which the client has connected."""
    if host not in ANYWHERE:
        return host
    return connection.address("sockname").rpartition(":")[0].strip("[]") or host


def address(transport: Any, which: str) -> str:
    """The address `peername` or `sockname` of a transport as host:port."""
    try:
        info = transport.get_extra_info(which) if transport is not None else None
    except (
        ValueError
    ):  # uvloop asks the closed socket if the client had gone before it was accepted.
        info = None
    if isinstance(info, tuple) and len(info) >= 2:
        host = url_host(str(info[0]))
        return f"{host}:{info[1]}"
    return ":0"
