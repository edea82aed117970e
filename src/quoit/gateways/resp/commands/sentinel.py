"""SENTINEL: lets clients of Redis Sentinel find a node
(https://redis.io/docs/latest/develop/reference/sentinel-clients/).

Every node serves every key, so each of them could be the master. All nodes name the same one, the leader of
the first shard, because some clients ask all of them again and again, and move whenever an answer differs. If
a node is cut off, it names no master, and the client asks the next node. If it knows no leader for some
shard, it first waits a moment for an election. Many clients ask each node once and then give up.
"""

from functools import partial
from typing import TYPE_CHECKING

from quoit.cluster.status import NodeStatus, PeerStatus
from quoit.gateways.resp.commands.cluster import node_name
from quoit.gateways.resp.own import host_for, own
from quoit.gateways.resp.sentinel_events import MASTER_NAME, master_of
from quoit.gateways.resp.sizes import memory_of
from quoit.gateways.resp.slot_map import named_peers
from quoit.wire import resp

if TYPE_CHECKING:
    from quoit.gateways.resp.connection import RespConnection

__all__: list[str] = []

_PAUSE_S = 0.1
_PAUSES_MAX = 10
"""How often to look for a master before the answer is that there is none."""
_NOBODY = b"-ERR this node cannot reach a majority or a shard's leader now; ask another node\r\n"
_NO_QUORUM = b"-NOQUORUM this node cannot reach a majority or a shard's leader now\r\n"
_HELP = (
    "SENTINEL <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "CKQUORUM <master-name>",
    "    Whether this node can serve every key now.",
    "GET-MASTER-ADDR-BY-NAME <master-name>",
    "    The address of a node that serves every key, or null if this node is cut off.",
    "MASTER <master-name>",
    "    The same with details.",
    "MASTERS",
    "    The same in a list, under the name `quoit`.",
    "REPLICAS <master-name>",
    "    None, because any other node could be the master as well.",
    "SENTINELS <master-name>",
    "    The other nodes, which answer the same questions.",
    "HELP",
    "    Prints this help.",
)
_SUBCOMMANDS = {
    "CKQUORUM": 3, "GET-MASTER-ADDR-BY-NAME": 3, "HELP": 2, "MASTER": 3, "MASTERS": 2, "REPLICAS": 3,
    "SENTINELS": 3, "SLAVES": 3,
}  # fmt: skip


def _place(
    connection: "RespConnection", status: NodeStatus, master: PeerStatus | None
) -> tuple[bytes, bytes] | None:
    """The host and port of the master, or None if the client should ask another node. If this node is the
    master, it is the address at which the client has reached it."""
    if master is None:
        return None
    if master.id != status.node_id:
        return host_for(connection, master.host).encode(), b"%d" % master.resp_port
    host, _, port = connection.address("sockname").rpartition(":")
    if connection.asked_for(master.host):
        # The client compares the answer with a company's certificate, which seldom has IP addresses.
        host = master.host
    if connection.session.led_only:
        # The client has come to the port for clients of Redis Cluster.
        port = str(master.resp_port)
    return (host.strip("[]").encode(), port.encode()) if host else None


def _facts(proto: int, facts: dict[bytes, bytes]) -> bytes:
    return resp.mapping([(resp.bulk(key), resp.bulk(value)) for key, value in facts.items()], proto)


def _master(status: NodeStatus, name: bytes, place: tuple[bytes, bytes], proto: int) -> bytes:
    return _facts(
        proto,
        {
            b"name": name,
            b"ip": place[0],
            b"port": place[1],
            b"runid": node_name(status, status.shards[0].leader),
            b"flags": b"master",
            b"num-slaves": b"0",
            b"num-other-sentinels": b"%d" % (len(named_peers(status)) - 1),
            b"quorum": b"%d" % (sum(not peer.observer for peer in status.peers) // 2 + 1),
        },
    )


def _others(connection: "RespConnection", status: NodeStatus) -> bytes:
    return resp.array(
        [
            _facts(
                connection.session.proto,
                {
                    b"name": peer.name.encode(),
                    b"ip": host_for(connection, peer.host).encode(),
                    b"port": b"%d" % peer.resp_port,
                    b"runid": node_name(status, peer.id),
                    b"flags": b"sentinel" if peer.connected else b"s_down,sentinel",
                },
            )
            for peer in named_peers(status)
            if peer.id != status.node_id
        ]
    )


@own(
    "SENTINEL",
    -2,
    group="cluster",
    since="2.8.4",
    subcommands=_SUBCOMMANDS,
    summary="Names a node as the master, for clients that ask Redis Sentinel.",
)
def sentinel(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes | None:
    """SENTINEL subcommand."""
    subcommand = args[1].upper()
    if subcommand == b"HELP":
        return resp.simple_array(_HELP)
    if subcommand in (b"REPLICAS", b"SLAVES"):
        return resp.array([])
    status = connection.gateway.status(connection.host.member)
    if subcommand == b"SENTINELS":
        return _others(connection, status)
    # A later command of the pipeline may change the protocol before a leader is elected.
    answer = partial(_named, connection, args, connection.session.proto)
    # There is no ticket in a transaction, which does not wait.
    if subcommand != b"CKQUORUM" and ticket >= 0 and _waits(connection, args, ticket, _PAUSES_MAX):
        connection.delay(ticket, answer, memory_of(args))
        return None
    return answer()


def _waits(connection: "RespConnection", args: list[bytes], ticket: int, pauses: int) -> bool:
    """Whether the client gets its answer later, because a leader may be elected soon."""
    status = connection.gateway.status(connection.host.member)
    if status.isolated or master_of(status) is not None or not pauses:
        return False

    def look_again() -> None:
        if not connection.session.closed and not _waits(connection, args, ticket, pauses - 1):
            connection.end_delay(ticket)

    return connection.gateway.events.later(_PAUSE_S, look_again) is not None


def _named(connection: "RespConnection", args: list[bytes], proto: int) -> bytes:
    """The reply to a question for the master, from what this node knows now."""
    subcommand = args[1].upper()
    status = connection.gateway.status(connection.host.member)
    master = master_of(status)
    place = _place(connection, status, master)
    name = args[2] if len(args) > 2 else MASTER_NAME
    connection.gateway.events.asked(connection, name, master)
    if subcommand == b"MASTERS":
        return resp.array([_master(status, MASTER_NAME, place, proto)] if place else [])
    if subcommand == b"MASTER":
        return _master(status, args[2], place, proto) if place else _NOBODY
    if subcommand == b"CKQUORUM":
        return b"+OK this node can serve every key\r\n" if place else _NO_QUORUM
    return resp.array([resp.bulk(part) for part in place]) if place else resp.null_array(proto)
