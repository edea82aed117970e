"""Commands about the connection: PING, ECHO, HELLO, AUTH, SELECT, RESET, QUIT, READONLY, READWRITE."""

from functools import partial
from typing import TYPE_CHECKING

from quoit.base.limits import AGE_MS_MAX
from quoit.base.slots import DATABASES
from quoit.data.commands.parse import integer_or_none
from quoit.data.table import REDIS_VERSION
from quoit.gateways.resp.own import own, plain
from quoit.node.session import BY_SETTING
from quoit.wire import resp

if TYPE_CHECKING:
    from quoit.gateways.resp.connection import RespConnection

__all__ = ["valid_name"]

_NO_PASSWORD_SET = (
    b"-ERR AUTH <password> called without any password configured for the default user. "
    b"Are you sure your configuration is correct?\r\n"
)
_NAME_ERROR = b"-ERR Client names cannot contain spaces, newlines or special characters.\r\n"


@own("PING", -1, flags=("fast",), summary="Answers PONG, or its argument.")
def ping(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes:
    """PING [message]."""
    if len(args) > 2:
        return b"-ERR wrong number of arguments for 'ping' command\r\n"
    if connection.subscriptions and connection.session.proto == 2:
        return resp.bulk_array([b"pong", *(args[1:] or [b""])])
    return resp.bulk(args[1]) if len(args) == 2 else b"+PONG\r\n"


@own("ECHO", 2, flags=("fast",), summary="Answers its argument.")
def echo(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes:
    """ECHO message."""
    return resp.bulk(args[1])


@own("SELECT", 2, flags=("fast",), summary="Chooses the database, 0 to 15.")
def select(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes:
    """SELECT index."""
    number = integer_or_none(args[1])
    if number is None:
        return b"-ERR value is not an integer or out of range\r\n"
    if not 0 <= number < DATABASES:
        return b"-ERR DB index is out of range\r\n"
    connection.session.db = number
    return resp.OK


@own("AUTH", -2, flags=("fast", "no_auth", "no_multi"), summary="Logs in as a user.")
def auth(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes | None:
    """AUTH [username] password."""
    if len(args) > 3:
        return b"-ERR syntax error\r\n"
    access = connection.gateway.access
    if len(args) == 2 and access.logins.is_open:
        return _NO_PASSWORD_SET
    user = args[1] if len(args) == 3 else b"default"
    return access.log_in(connection, b"AUTH", (user, args[-1]), ticket, lambda: resp.OK)


def valid_name(name: bytes) -> bool:
    """Whether CLIENT SETNAME and SETINFO accept the text: printable ASCII without spaces, at most 1 KiB."""
    return len(name) <= 1024 and all(0x21 <= byte <= 0x7E for byte in name)


@own(
    "HELLO",
    -1,
    flags=("fast", "no_auth", "no_multi"),
    since="6.0.0",
    summary="Chooses the protocol version, and tells about the server.",
)
def hello(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes | None:
    """HELLO [protover [AUTH username password] [SETNAME name]]."""
    proto = connection.session.proto
    name: bytes | None = None
    credentials: tuple[bytes, bytes] | None = None
    if len(args) > 1:
        asked = integer_or_none(args[1])
        if asked is None:
            return b"-ERR Protocol version is not an integer or out of range\r\n"
        if asked not in (2, 3):
            return b"-NOPROTO unsupported protocol version\r\n"
        proto = asked
    at = 2
    while at < len(args):
        option = args[at].upper()
        if option == b"AUTH" and at + 2 < len(args):
            credentials = (args[at + 1], args[at + 2])
            at += 3
        elif option == b"SETNAME" and at + 1 < len(args):
            name = args[at + 1]
            if not valid_name(name):
                return _NAME_ERROR
            at += 2
        else:
            return resp.error(f"ERR Syntax error in HELLO option '{plain(args[at])}'")
    if credentials is not None:
        reply = partial(_greeting, connection, proto, name)
        return connection.gateway.access.log_in(connection, b"HELLO", credentials, ticket, reply)
    if connection.guest:
        return (
            b"-NOAUTH HELLO must be called with the client already authenticated, otherwise the "
            b"HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and "
            b"select the RESP protocol version at the same time\r\n"
        )
    return _greeting(connection, proto, name)


def _greeting(connection: "RespConnection", proto: int, name: bytes | None) -> bytes:
    """Do what HELLO asks for, and return its reply."""
    session = connection.session
    if name is not None:
        connection.client.name = name
    session.proto = proto
    facts = [
        (b"server", resp.bulk(b"redis")),
        (b"version", resp.bulk(REDIS_VERSION.encode())),
        (b"proto", resp.integer(proto)),
        (b"id", resp.integer(session.id)),
        (b"mode", resp.bulk(b"cluster" if session.led_only else b"standalone")),
        (b"role", resp.bulk(b"master")),
        (b"modules", resp.array([])),
    ]
    return resp.mapping([(resp.bulk(key), value) for key, value in facts], proto)


@own(
    "RESET",
    1,
    flags=("fast", "no_auth", "no_multi"),
    since="6.2.0",
    summary="Puts the connection back into the state of a new one.",
)
def reset(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes:
    """RESET."""
    session = connection.session
    connection.multi = None
    connection.unsubscribe()
    connection.cache(None)
    connection.gateway.monitors.end(connection)
    connection.skip = 0
    connection.client.name = b""
    connection.no_evict = connection.client.no_touch = False
    connection.session.unwatch()
    session.db = 0
    session.proto = 2
    session.readonly = False
    session.max_age_ms = 0
    connection.gateway.access.greet(connection)
    return b"+RESET\r\n"


@own("QUIT", -1, flags=("fast", "no_auth", "no_multi"), summary="Closes the connection.")
def quit_(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes:
    """QUIT."""
    connection.finish()
    return resp.OK


@own(
    "READONLY",
    -1,
    flags=("fast",),
    group="cluster",
    since="3.0.0",
    summary="Lets this node answer reads from its own data, if they are at most `max-age-ms` old.",
)
def readonly(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes:
    """READONLY [max-age-ms [last-answer-ms]]."""
    if len(args) > 3:
        return b"-ERR wrong number of arguments for 'readonly' command\r\n"
    times = []
    for word in args[1:]:
        number = integer_or_none(word)
        if number is None or number < 0:
            return b"-ERR the times of READONLY must be whole milliseconds, 0 or more\r\n"
        times.append(min(number, AGE_MS_MAX))
    connection.session.readonly = True
    connection.host.member.old_reads.accept(connection.session, *(times or [BY_SETTING]))
    return resp.OK


@own(
    "READWRITE",
    1,
    flags=("fast",),
    group="cluster",
    since="3.0.0",
    summary="Ends READONLY, so that all reads are current again.",
)
def readwrite(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes:
    """READWRITE."""
    connection.session.readonly = False
    connection.session.max_age_ms = 0
    return resp.OK
