"""CONFIG: the settings that clients and tools ask for."""

from typing import TYPE_CHECKING

from quoit.base import limits
from quoit.base.slots import DATABASES
from quoit.data.commands.parse import integer_or_none
from quoit.data.glob import Glob
from quoit.data.notices import parse_flags, shown_flags
from quoit.data.table import COMMANDS
from quoit.gateways.resp.commands.acl import acl, set_all_channels
from quoit.gateways.resp.own import own, plain
from quoit.runtime import keepalive
from quoit.wire import resp

if TYPE_CHECKING:
    from quoit.gateways.resp.connection import RespConnection

__all__: list[str] = []

_HELP = (
    "CONFIG <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "GET <pattern> [<pattern> ...]",
    "    The settings whose names match.",
    "SET <directive> <value> [...]",
    "    Changes acllog-max-len, maxclients, maxmemory-clients, proto-max-bulk-len,",
    "    slowlog-log-slower-than, slowlog-max-len or tcp-keepalive of this node until it is restarted,",
    "    or acl-pubsub-default, notify-keyspace-events or requirepass of all nodes.",
    "RESETSTAT",
    "    Sets the counters of INFO commandstats and errorstats, and most of those of stats, to zero.",
    "HELP",
    "    Prints this help.",
)
_UNITS = {
    b"": 1, b"b": 1, b"k": 1000, b"kb": 1024, b"m": 1000**2, b"mb": 1024**2, b"g": 1000**3,
    b"gb": 1024**3,
}  # fmt: skip
_NUMBERS = {
    "acllog-max-len": (0, 10_000),
    "slowlog-log-slower-than": (-1, 1 << 40),
    "slowlog-max-len": (0, 10_000),
}
"""Name -> the smallest and the largest value."""
_HIDDEN = "********"
"""What CONFIG GET shows in place of the password."""
_FIXED = {
    "appendfsync": "always",
    "appendonly": "yes",
    "cluster-enabled": "no",
    "databases": str(DATABASES),
    "lazyfree-lazy-user-del": "no",
    "maxmemory": "0",
    "maxmemory-policy": "noeviction",
    "protected-mode": "no",
    "save": "",
    "timeout": "0",
}


def _settings(connection: "RespConnection") -> dict[str, str]:
    gateway = connection.gateway
    settings, room, slow = gateway.settings, gateway.room, connection.host.commands.slow_log
    all_channels = connection.host.member.users.all_channels
    return _FIXED | {
        "acl-pubsub-default": "allchannels" if all_channels else "resetchannels",
        "acllog-max-len": str(gateway.access.logins.denials.kept),
        "slowlog-log-slower-than": str(slow.than_us),
        "slowlog-max-len": str(slow.kept.maxlen),
        "maxmemory-clients": f"{room.percent}%" if room.percent else str(room.limit),
        "maxclients": str(settings.clients_max),
        "notify-keyspace-events": shown_flags(connection.host.member.notices.chosen.flags),
        "port": str(settings.port),
        "proto-max-bulk-len": str(settings.bulk_bytes_max),
        "requirepass": "" if connection.gateway.access.logins.is_open else _HIDDEN,
        "tcp-keepalive": str(gateway.keepalive.seconds),
    }


@own(
    "CONFIG",
    -2,
    group="server",
    since="2.0.0",
    flags=("admin",),
    subcommands={"GET": -3, "HELP": 2, "RESETSTAT": 2, "REWRITE": 2, "SET": -4},
    summary="Shows and changes settings of this node.",
)
def config(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes | None:
    """CONFIG GET | SET | RESETSTAT | HELP."""
    name = args[1].upper()
    gateway = connection.gateway
    if name == b"GET":
        return _get(connection, args[2:])
    if name == b"SET":
        if len(args) == 4 and args[2].lower() == b"requirepass":
            return _set_password(connection, args[3], ticket)
        if len(args) == 4 and args[2].lower() == b"acl-pubsub-default":
            return _set_channels(connection, plain(args[3]).lower(), ticket)
        return _set(connection, args[2:]) if len(args) % 2 == 0 else b"-ERR syntax error\r\n"
    if name == b"RESETSTAT":
        gateway.reset_counters()
        return resp.OK
    if name == b"REWRITE":
        return b"-ERR The server is running without a config file\r\n"
    return resp.simple_array(_HELP)


def _get(connection: "RespConnection", patterns: list[bytes]) -> bytes:
    settings = {name.encode(): value.encode() for name, value in _settings(connection).items()}
    found: set[bytes] = set()
    for pattern in patterns:
        found.update(filter(Glob(pattern, nocase=True).matches, settings))
    pairs = [(resp.bulk(name), resp.bulk(settings[name])) for name in sorted(found)]
    return resp.mapping(pairs, connection.session.proto)


def _is_short_number(value: bytes) -> bool:
    return value.isdigit() and len(value) <= 18


def _memory(value: bytes) -> int | None:
    digits = value.rstrip(b"bBkKmMgG")
    unit = _UNITS.get(value[len(digits) :].lower())
    if unit is None or not digits.isdigit() or len(digits) > 18:
        return None
    return int(digits) * unit


def _set_password(connection: "RespConnection", password: bytes, ticket: int) -> bytes | None:
    """Change the default user as ACL SETUSER does, and only for a client that may run that."""
    if password == _settings(connection)["requirepass"].encode():
        return resp.OK  # A tool writes back what it has read.
    if password == _HIDDEN.encode():
        # A tool copies the settings of another cluster. Everybody could guess this password.
        return resp.error(
            f"ERR {_HIDDEN} only hides the password in CONFIG GET; nothing was changed"
        )
    args = [
        b"ACL",
        b"SETUSER",
        b"default",
        b"resetpass",
        b">" + password if password else b"nopass",
    ]
    refusal = connection.gateway.access.refusal(connection, COMMANDS[b"ACL"], args)
    return refusal or acl(connection, args, ticket)


def _set_channels(connection: "RespConnection", value: str, ticket: int) -> bytes | None:
    """Change `acl-pubsub-default`. It gives rights to users, so the client needs the right to ACL SETUSER."""
    if value not in ("allchannels", "resetchannels"):
        return resp.error(
            "ERR CONFIG SET failed (possibly related to argument 'acl-pubsub-default') - argument(s) must be "
            "one of the following: allchannels, resetchannels"
        )
    if value == _settings(connection)["acl-pubsub-default"]:
        return resp.OK
    args = [b"ACL", b"SETUSER", b"default"]
    refusal = connection.gateway.access.refusal(connection, COMMANDS[b"ACL"], args)
    if refusal is None:
        set_all_channels(connection, ticket, on=value == "allchannels")
    return refusal


def _set(connection: "RespConnection", pairs: list[bytes]) -> bytes:
    gateway = connection.gateway
    known = _settings(connection)
    changes: dict[str, int] = {}
    flags: str | None = None
    for raw, value in zip(pairs[::2], pairs[1::2], strict=True):
        name = plain(raw).lower()
        failed = f"ERR CONFIG SET failed (possibly related to argument '{plain(raw)}') - "
        if name not in known:
            return resp.error(
                f"ERR Unknown option or number of arguments for CONFIG SET - '{plain(raw)}'"
            )
        if name in changes:
            return resp.error(failed + "duplicate parameter")
        if name == "maxclients":
            if not _is_short_number(value) or not 1 <= int(value) <= 1_000_000:
                return resp.error(failed + "argument must be between 1 and 1000000 inclusive")
            if int(value) > gateway.settings.clients_possible:
                return resp.error(
                    failed
                    + "The operating system is not able to handle the specified number of clients, "
                    f"try with {gateway.settings.clients_possible}"
                )
            changes[name] = int(value)
        elif name == "proto-max-bulk-len":
            size = _memory(value)
            most = limits.BULK_BYTES_DEFAULT
            if size is None or not 1024 * 1024 <= size <= most:
                return resp.error(
                    failed + f"argument must be a memory value between 1048576 and {most}"
                )
            changes[name] = size
        elif name == "maxmemory-clients":
            share = value.endswith(b"%")
            size = integer_or_none(value[:-1]) if share else _memory(value)
            if size is None or size < 0 or (share and size > 100):
                return resp.error(failed + "argument must be a memory or percent value")
            changes[name] = -size if share else size
        elif name == "tcp-keepalive":
            most = keepalive.SECONDS_MAX
            if not _is_short_number(value) or int(value) > most:
                return resp.error(failed + f"argument must be between 0 and {most} inclusive")
            changes[name] = int(value)
        elif name == "notify-keyspace-events":
            flags = parse_flags(plain(value))
            if flags is None:
                return resp.error(failed + "Invalid event class character. Use 'Ag$lshzxeKEtmdn'.")
        elif name in _NUMBERS:
            number, (least, most) = integer_or_none(value), _NUMBERS[name]
            if number is None or not least <= number <= most:
                return resp.error(failed + f"argument must be between {least} and {most} inclusive")
            changes[name] = number
        elif value.decode("utf-8", "replace").lower() != known[name]:
            is_alone = name in ("acl-pubsub-default", "requirepass")
            hint = "; set it in a command of its own" if is_alone else ""
            return resp.error(f"{failed}can't set immutable config{hint}")
    settings = gateway.settings
    if "maxclients" in changes:
        settings.clients_max = changes["maxclients"]
    if "proto-max-bulk-len" in changes:
        settings.bulk_bytes_max = changes["proto-max-bulk-len"]
        for client in gateway.clients.values():
            client.limit(settings.bulk_bytes_max)
    if "maxmemory-clients" in changes:
        size = changes["maxmemory-clients"]
        gateway.room.change_limit(max(size, 0), max(-size, 0))
    if flags is not None:
        connection.host.member.notices.choose(flags)
        connection.kick()
    slow = connection.host.commands.slow_log
    slow.than_us = changes.get("slowlog-log-slower-than", slow.than_us)
    if "slowlog-max-len" in changes:
        slow.keep(changes["slowlog-max-len"])
    if "acllog-max-len" in changes:
        gateway.access.logins.denials.kept = changes["acllog-max-len"]
    if "tcp-keepalive" in changes:
        sockets = (client.socket() for client in gateway.clients.values())
        gateway.keepalive.change(changes["tcp-keepalive"], sockets)
        for client in gateway.clients.values():
            gateway.pause.watch(client)
    return resp.OK
