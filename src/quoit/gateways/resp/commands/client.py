"""CLIENT: information about connections, and their settings."""

import math
from typing import TYPE_CHECKING

from quoit.data.commands.parse import integer_or_none
from quoit.data.errors import CommandError
from quoit.gateways.resp.commands import caching
from quoit.gateways.resp.commands.basic import valid_name
from quoit.gateways.resp.own import own, plain
from quoit.node.numbering import AGAIN_MS_MAX, PLACES_MAX, TOO_OLD, Claim, Counted
from quoit.node.services.channels import CHANNEL, PATTERN, SHARDED
from quoit.shard.receipts import LEVEL
from quoit.wire import resp

if TYPE_CHECKING:
    from quoit.gateways.resp.connection import RespConnection

__all__: list[str] = []

_HELP = (
    "CLIENT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "GETNAME",
    "    The connection's name.",
    "CACHING (YES|NO)",
    "    Whether the client caches what its next command reads.",
    "GETREDIR",
    "    The client that hears of changes for this one; 0: itself, -1: nobody.",
    "ID",
    "    The connection's number on this node.",
    "INFO",
    "    What this node knows about the connection.",
    "KILL <ip:port> | [ID <id>] [ADDR <ip:port>] [LADDR <ip:port>] [USER <name>] [SKIPME yes|no]",
    "    Disconnects clients of this node. MAXAGE <seconds> chooses those that are at least so old.",
    "LIST [TYPE (NORMAL|MASTER|REPLICA|PUBSUB)] [ID <id> ...]",
    "    What this node knows about its connections.",
    "NO-EVICT (ON|OFF)",
    "    With ON, the client is not disconnected when all clients hold too much memory.",
    "NO-TOUCH (ON|OFF)",
    "    Accepted; access times are not kept.",
    "ONCE <name> <number> [BATCH <count>] [AGAIN <count> <age-ms>] [WATCHED] [WAIT <ms>] [QUIET]",
    "    Lets the node recognize writes that the client sends again. The next command has this number.",
    "PAUSE <milliseconds> [WRITE|ALL]",
    "    Lets the commands of this node's clients wait, or only writes.",
    "REPLY (ON|OFF|SKIP)",
    "    Chooses whether commands are answered.",
    "SETINFO (LIB-NAME|LIB-VER) <value>",
    "    The client library's name and version.",
    "SETNAME <name>",
    "    Names the connection.",
    "TRACKING (ON|OFF) [REDIRECT <id>] [BCAST] [PREFIX <prefix> ...] [OPTIN] [OPTOUT] [NOLOOP]",
    "    Tells the client when keys change that it has read, so that it can cache them.",
    "TRACKINGINFO",
    "    The options of TRACKING.",
    "UNBLOCK <id> [TIMEOUT|ERROR]",
    "    Ends the blocking command of a client, as if its time were over or with an error.",
    "UNPAUSE",
    "    Ends a PAUSE.",
    "HELP",
    "    Prints this help.",
)
_SUBCOMMANDS = {
    "CACHING": 3, "GETNAME": 2, "GETREDIR": 2, "HELP": 2, "ID": 2, "INFO": 2, "KILL": -3, "LIST": -2,
    "NO-EVICT": 3, "NO-TOUCH": 3, "ONCE": -4, "PAUSE": -3, "REPLY": 3, "SETINFO": 4, "SETNAME": 3,
    "TRACKING": -3, "TRACKINGINFO": 2, "UNBLOCK": -3, "UNPAUSE": 2,
}  # fmt: skip
_ONCE = {
    b"BATCH": [("depth", PLACES_MAX)],
    b"AGAIN": [("again", 1 << 32), ("age_ms", 1 << 62)],
    b"WATCHED": [("watched", 1)],
    b"WAIT": [("wait_ms", 1 << 32)],
    b"QUIET": [("quiet", 1)],
}
"""Option of CLIENT ONCE -> the fields of Claim that it sets, and their largest values. 1 means a flag."""
_REFUSED = {
    "MAINT_NOTIFICATIONS": "ERR maintenance notifications are not supported by this server",
}
_SYNTAX = b"-ERR syntax error\r\n"
_PAUSE_MS_MAX = 86_400_000
_UNBLOCKED = b"-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n"
_UPGRADE = b"-ERR CLIENT ONCE is possible when all nodes of the cluster have been upgraded\r\n"


def describe(connection: "RespConnection") -> str:
    """One line of CLIENT LIST, with the fields of Redis 7.4."""
    client, session, multi = connection.client, connection.session, connection.multi
    now_ms = connection.host.commands.wall_ms
    kinds = connection.subscriptions.kinds if connection.subscriptions is not None else {}
    options = connection.caching.options if connection.caching is not None else None
    incomplete, waiting, _ = connection.buffered()
    states = {
        "O": session.id in connection.gateway.monitors.clients,
        "x": multi is not None, "r": session.readonly, "e": connection.no_evict,
        "T": client.no_touch, "P": any(kinds.values()), "t": options is not None,
        "R": connection.caching is not None and connection.caching.broken,
        "B": options is not None and options.prefixes is not None,
        "b": session in connection.host.member.waiting.of,
    }  # fmt: skip
    flags = "".join(flag for flag, is_set in states.items() if is_set)
    facts = {
        "id": session.id,
        "addr": connection.address("peername"),
        "laddr": connection.address("sockname"),
        "fd": connection.descriptor(),
        "name": client.name.decode(),
        "age": max(0, now_ms - client.made_ms) // 1000,
        "idle": max(0, now_ms - client.active_ms) // 1000,
        "flags": flags or "N",
        "db": session.db,
        "sub": kinds.get(CHANNEL, 0),
        "psub": kinds.get(PATTERN, 0),
        "ssub": kinds.get(SHARDED, 0),
        "multi": -1 if multi is None else len(multi),
        "watch": len(session.watched),
        "qbuf": incomplete,
        "qbuf-free": 0,
        "argv-mem": 0,
        "multi-mem": 0 if multi is None else multi.memory,
        "rbs": 0,
        "rbp": 0,
        "obl": 0,
        "oll": waiting,
        "omem": connection.unsent_bytes(),
        "tot-mem": connection.measure(),
        "events": "r",
        "cmd": client.last.lower() or "NULL",
        "user": plain(connection.user.encode("latin-1"), 256),
        "redir": caching.redirection(connection),
        "resp": session.proto,
        "lib-name": client.lib_name.decode(),
        "lib-ver": client.lib_version.decode(),
    }
    return " ".join(f"{key}={value}" for key, value in facts.items())


def _on_off(value: bytes) -> bool | None:
    return {b"ON": True, b"OFF": False}.get(value.upper())


@own(
    "CLIENT",
    -2,
    since="2.4.0",
    subcommands=_SUBCOMMANDS,
    refused=_REFUSED,
    summary="Shows and changes the connections of this node.",
)
def client_(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes:
    """CLIENT subcommand."""
    name = args[1].upper()
    session = connection.session
    if name == b"ID":
        return resp.integer(session.id)
    if name == b"INFO":
        return resp.verbatim(describe(connection) + "\n", session.proto)
    if name == b"LIST":
        return _list(connection, args)
    if name == b"GETNAME":
        chosen = connection.client.name
        return resp.bulk(chosen) if chosen else resp.null(session.proto)
    if name in caching.HANDLERS:
        return caching.HANDLERS[name](connection, args)
    if name == b"SETNAME":
        if not valid_name(args[2]):
            return b"-ERR Client names cannot contain spaces, newlines or special characters.\r\n"
        connection.client.name = args[2]
        return resp.OK
    if name == b"SETINFO":
        return _set_info(connection, args[2], args[3])
    if name in (b"NO-EVICT", b"NO-TOUCH"):
        choice = _on_off(args[2])
        if choice is None:
            return _SYNTAX
        if name == b"NO-EVICT":
            connection.no_evict = choice
        else:
            connection.client.no_touch = choice
        return resp.OK
    if name == b"ONCE":
        return _once(connection, args, ticket)
    if name == b"REPLY":
        return _reply(connection, args[2].upper(), ticket)
    if name == b"PAUSE":
        return _pause(connection, args)
    if name == b"UNPAUSE":
        connection.gateway.pause.end()
        # The other clients' commands may bring replies for this one.
        connection.start_later(connection.gateway.pause.release)
        return resp.OK
    if name == b"UNBLOCK":
        return _unblock(connection, args)
    if name == b"KILL":
        return _kill(connection, args)
    return resp.simple_array(_HELP)


def _set_info(connection: "RespConnection", option: bytes, value: bytes) -> bytes:
    chosen = option.upper()
    if chosen not in (b"LIB-NAME", b"LIB-VER"):
        return resp.error(f"ERR Unrecognized option '{plain(option)}'")
    if not valid_name(value):
        shown = chosen.decode().lower()
        return resp.error(f"ERR {shown} cannot contain spaces, newlines or special characters.")
    if chosen == b"LIB-NAME":
        connection.client.lib_name = value[:128]
    else:
        connection.client.lib_version = value[:128]
    return resp.OK


def _reply(connection: "RespConnection", mode: bytes, ticket: int) -> bytes:
    if mode == b"ON":
        connection.skip = 0
    elif mode == b"OFF":
        connection.skip = math.inf
    elif mode == b"SKIP":
        if ticket < 0:
            raise CommandError("ERR CLIENT REPLY SKIP is not possible inside a transaction")
        connection.skip = max(connection.skip, 2)  # This command, too, gets no reply.
    else:
        return _SYNTAX
    connection.refresh()
    return resp.OK


def _once(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes:
    """The client counts its commands, and sends writes again that got no reply (node/numbering.py).

    BATCH    so many of the next commands belong together: the client waits for the replies to all of them
    AGAIN    it has sent so many of the next commands before, first at that time
    WATCHED  they include an EXEC whose watched keys are not known any more
    WAIT     from now on, commands wait for a leader for at most this time
    QUIET    this command gets no reply
    """
    if connection.host.commands.level < LEVEL:
        return _UPGRADE
    if ticket < 0:
        raise CommandError("ERR CLIENT ONCE is not possible inside a transaction")
    claim = _claim(args)
    if claim is None:
        return _SYNTAX
    if claim.again and claim.age_ms > AGAIN_MS_MAX and not claim.quiet:
        # A quiet claim follows another one, which was accepted.
        return TOO_OLD
    # On the directory's socket, the node notices when a client leaves, even if the machine has slept.
    needs_proof = connection.gateway.forgets_receipts and not connection.trusted
    numbering = Counted(claim, ticket + 1, needs_proof=needs_proof)
    if claim.again and connection.gateway.forgets_receipts:
        numbering.set_deadline(
            connection.host.commands.clock.now_us(), connection.session.numbering
        )
    connection.session.numbering = numbering
    if claim.wait_ms:
        connection.session.wait_us = claim.wait_ms * 1000
    return b"" if claim.quiet else resp.integer(claim.number)


def _claim(args: list[bytes]) -> Claim | None:
    """The arguments of CLIENT ONCE, or None if they make no sense."""
    number = integer_or_none(args[3])
    if len(args[2]) != 8 or number is None or not 0 < number < 1 << 62:
        return None
    found: dict[str, int] = {}
    words = iter(args[4:])
    for word in words:
        option = word.upper()
        if option not in _ONCE:
            return None
        for field, most in _ONCE[option]:
            value = 1 if most == 1 else integer_or_none(next(words, b""))
            if value is None or not 0 <= value <= most:
                return None
            found[field] = value
    return Claim(args[2], number, **found)


def _list(connection: "RespConnection", args: list[bytes]) -> bytes:
    clients = connection.gateway.clients
    chosen = sorted(clients)
    if len(args) > 2:
        option = args[2].upper()
        if option == b"TYPE" and len(args) == 4:
            kind = _kind(args[3])
            chosen = [one for one in chosen if _is_of(clients[one], kind)]
        elif option == b"ID" and len(args) > 3:
            wanted = []
            for text in args[3:]:
                number = integer_or_none(text)
                if number is None:
                    return b"-ERR Invalid client ID\r\n"
                wanted.append(number)
            chosen = [number for number in wanted if number in clients]
        else:
            return _SYNTAX
    listing = "".join(describe(clients[number]) + "\n" for number in chosen)
    return resp.verbatim(listing, connection.session.proto)


def _pause(connection: "RespConnection", args: list[bytes]) -> bytes:
    mode = args[3].upper() if len(args) > 3 else b"ALL"
    milliseconds = integer_or_none(args[2])
    if len(args) > 4 or mode not in (b"ALL", b"WRITE"):
        return _SYNTAX
    if milliseconds is None or not 0 <= milliseconds <= _PAUSE_MS_MAX:
        return b"-ERR timeout is not an integer or out of range\r\n"
    if not connection.gateway.pause.begin(milliseconds / 1000, writes=mode == b"WRITE"):
        return b"-ERR CLIENT PAUSE is not possible in a store without a server\r\n"
    return resp.OK


def _kind(word: bytes) -> bytes:
    """The type of clients that `word` names. Raises CommandError if there is none."""
    kind = word.upper()
    if kind not in (b"MASTER", b"NORMAL", b"PRIMARY", b"PUBSUB", b"REPLICA", b"SLAVE"):
        raise CommandError(f"ERR Unknown client type '{plain(word)}'")
    return kind


def _is_of(client: "RespConnection", kind: bytes) -> bool:
    """Whether the client has this type for CLIENT LIST and CLIENT KILL."""
    return kind == (b"PUBSUB" if client.subscriptions else b"NORMAL")


def _unblock(connection: "RespConnection", args: list[bytes]) -> bytes:
    number, how = integer_or_none(args[2]), args[3].upper() if len(args) > 3 else b"TIMEOUT"
    if number is None:
        return resp.error("ERR value is not an integer or out of range")
    if len(args) > 4 or how not in (b"TIMEOUT", b"ERROR"):
        return b"-ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR\r\n"
    client = connection.gateway.clients.get(number)
    waiting = connection.host.member.waiting
    if client is None or client.session not in waiting.of:
        return resp.ZERO
    if waiting.of[client.session].unblocked:
        return resp.ZERO  # It only waits for a leader's reply, and the first reason stands.
    waiting.unblock(client.session, _UNBLOCKED if how == b"ERROR" else b"")
    connection.kick()
    return resp.ONE


def _kill(connection: "RespConnection", args: list[bytes]) -> bytes:
    clients = connection.gateway.clients
    if len(args) == 3:
        address = plain(args[2])
        for client in list(clients.values()):
            if client.address("peername") == address:
                _disconnect(connection, [client])
                return resp.OK
        return b"-ERR No such client\r\n"
    if len(args) % 2:
        return _SYNTAX
    skip_me = True
    chosen = list(clients.values())
    for option, value in zip(args[2::2], args[3::2], strict=True):
        name = option.upper()
        if name == b"ID":
            number = integer_or_none(value)
            if number is None or number < 1:
                return b"-ERR client-id should be greater than 0\r\n"
            chosen = [client for client in chosen if client.session.id == number]
        elif name in (b"ADDR", b"LADDR"):
            which = "peername" if name == b"ADDR" else "sockname"
            chosen = [client for client in chosen if client.address(which) == plain(value)]
        elif name == b"USER":
            user = value.decode("latin-1")
            if connection.gateway.access.logins.user(user) is None:
                return resp.error(f"ERR No such user '{plain(value)}'")
            chosen = [client for client in chosen if client.user == user]
        elif name == b"TYPE":
            kind = _kind(value)
            chosen = [client for client in chosen if _is_of(client, kind)]
        elif name == b"MAXAGE":
            seconds = integer_or_none(value)
            if seconds is None:
                return b"-ERR maxage is not an integer or out of range\r\n"
            if seconds < 1:
                return b"-ERR maxage should be greater than 0\r\n"
            latest_ms = connection.host.commands.wall_ms - 1000 * seconds
            chosen = [client for client in chosen if client.client.made_ms <= latest_ms]
        elif name == b"SKIPME" and value.lower() in (b"yes", b"no"):
            skip_me = value.lower() == b"yes"
        else:
            return _SYNTAX
    chosen = [client for client in chosen if not (client is connection and skip_me)]
    _disconnect(connection, chosen)
    return resp.integer(len(chosen))


def _disconnect(connection: "RespConnection", clients: list["RespConnection"]) -> None:
    if connection in clients:
        connection.finish()
    others = [client for client in clients if client is not connection]
    for client in others:
        client.cancel_pipeline()
    connection.gateway.kill(others)
