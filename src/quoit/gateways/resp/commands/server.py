"""Commands about the server: TIME, MONITOR, LOLWUT, ROLE, LASTSAVE, WAIT, WAITAOF, QUOIT."""

from typing import TYPE_CHECKING

import msgspec

from quoit.base.version import VERSION
from quoit.data.commands.parse import integer_or_none
from quoit.gateways.resp.own import own
from quoit.wire import resp

if TYPE_CHECKING:
    from quoit.gateways.resp.connection import RespConnection

__all__: list[str] = []

_DOLMEN = """\
   ______________________________
  /                             /|
 /_____________________________/ /
 |_____________________________|/
     |   |     |   |    |   |
     |   |     |   |    |   |
     |___|     |___|    |___|

A quoit: one slab, held up by several stones. quoit """


@own("TIME", 1, group="server", since="2.6.0", flags=("fast",), summary="This node's Unix time.")
def time_(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes:
    """TIME -> [seconds, microseconds]."""
    now_us = connection.gateway.wall_us()
    return resp.bulk_array([b"%d" % (now_us // 1_000_000), b"%d" % (now_us % 1_000_000)])


@own(
    "MONITOR",
    1,
    group="server",
    since="1.0.0",
    flags=("admin", "no_multi"),
    summary="Shows all commands that the clients of this node send.",
)
def monitor(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes:
    """MONITOR."""
    connection.gateway.monitors.begin(connection)
    return resp.OK


@own("LOLWUT", -1, group="server", since="5.0.0", flags=("fast",), summary="A picture.")
def lolwut(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes:
    """LOLWUT [VERSION version]."""
    return resp.verbatim(f"{_DOLMEN}{VERSION}\n", connection.session.proto)


@own(
    "ROLE",
    1,
    group="server",
    since="2.8.12",
    flags=("fast",),
    summary="Always `master`: every node takes writes.",
)
def role(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes:
    """ROLE."""
    return resp.array([resp.bulk(b"master"), resp.ZERO, resp.array([])])


@own(
    "LASTSAVE",
    1,
    group="server",
    since="1.0.0",
    flags=("fast",),
    summary="The current Unix time, because every acknowledged write is on disk.",
)
def lastsave(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes:
    """LASTSAVE."""
    return resp.integer(connection.gateway.wall_us() // 1_000_000)


def _backups(connection: "RespConnection") -> bytes:
    """The number of replicas, not counting the leader, that have every acknowledged write on disk.

    There is no need to wait. This reply follows those to the client's earlier writes, and each of them was
    sent only after a quorum had synced the write.
    """
    status = connection.gateway.status(connection.host.member)
    fewest = min((len(shard.replicas) for shard in status.shards), default=1)
    return resp.integer(max(0, fewest - 1) if status.consensus.endswith("/all") else fewest // 2)


def _bad_timeout(text: bytes) -> bytes | None:
    timeout = integer_or_none(text)
    if timeout is None:
        return b"-ERR timeout is not an integer or out of range\r\n"
    return b"-ERR timeout is negative\r\n" if timeout < 0 else None


@own(
    "WAIT",
    3,
    since="3.0.0",
    group="generic",
    summary="How many replicas beside the leader have every acknowledged write: quorum - 1.",
)
def wait(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes:
    """WAIT numreplicas timeout."""
    if integer_or_none(args[1]) is None:
        return b"-ERR value is not an integer or out of range\r\n"
    return _bad_timeout(args[2]) or _backups(connection)


@own(
    "WAITAOF",
    4,
    since="7.2.0",
    group="generic",
    summary="1, and how many replicas beside the leader have every acknowledged write on disk.",
)
def waitaof(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes:
    """WAITAOF numlocal numreplicas timeout."""
    local, replicas = integer_or_none(args[1]), integer_or_none(args[2])
    if local is None:
        return b"-ERR value is not an integer or out of range\r\n"
    if not 0 <= local <= 1:
        return b"-ERR value is out of range, value must between 0 and 1\r\n"
    if replicas is None or replicas < 0:
        return b"-ERR value is out of range, must be positive\r\n"
    return _bad_timeout(args[3]) or resp.array([resp.ONE, _backups(connection)])


@own(
    "QUOIT",
    -2,
    group="server",
    since="7.4.0",
    subcommands={"HELP": 2, "STATUS": 2},
    summary="This node's status as JSON.",
)
def quoit(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes:
    """QUOIT STATUS."""
    if args[1].upper() == b"HELP":
        return resp.simple_array(("QUOIT STATUS", "    This node's status as JSON."))
    return resp.bulk(msgspec.json.encode(connection.gateway.status(connection.host.member)))
