"""CLUSTER: the map of shards in the format of Redis Cluster, for clients that send commands straight to the
leader (https://redis.io/docs/latest/operate/oss_and_stack/reference/cluster-spec/).

Unlike in Redis Cluster, a node can lead some shards and follow others. SLOTS and SHARDS show its role in each
shard. NODES can show only one role per node, so a node that leads any slots is their master there. The others
are replicas, because some clients send DBSIZE to every master and add up the replies.

If the nodes have ports for clients of Redis Cluster, the map names these ports, and shows only masters
(slot_map.py).
"""

from collections.abc import Callable
from hashlib import sha1
from typing import TYPE_CHECKING

from msgspec.structs import replace

from quoit.base.limits import SLOTS
from quoit.base.slots import slot_of
from quoit.base.words import ANYWHERE
from quoit.cluster.status import NodeStatus, PeerStatus
from quoit.data.commands.parse import integer_or_none
from quoit.gateways.resp.own import host_for, own
from quoit.gateways.resp.slot_keys import SlotKeys
from quoit.gateways.resp.slot_map import (
    SlotMap,
    has_cluster_ports,
    is_online,
    named_peers,
    named_shards,
    nodes_of,
    port_of,
)
from quoit.wire import resp

if TYPE_CHECKING:
    from quoit.gateways.resp.connection import RespConnection

__all__ = ["node_name"]

_HELP = (
    "CLUSTER <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "COUNT-FAILURE-REPORTS <node-id>",
    "    Always 0, because nodes do not report one another.",
    "COUNTKEYSINSLOT <slot>",
    "    How many keys the slot has in database 0.",
    "GETKEYSINSLOT <slot> <count>",
    "    Keys of the slot in database 0.",
    "INFO",
    "    The state of the cluster as this node sees it.",
    "KEYSLOT <key>",
    "    The slot of a key.",
    "LINKS",
    "    The connections between this node and its peers.",
    "MYID",
    "    This node's id.",
    "NODES",
    "    All nodes, with the slots that each one leads.",
    "REPLICAS <node-id>",
    "    The nodes that lead no slots and follow this one.",
    "SHARDS",
    "    The shards with their nodes.",
    "SLOTS",
    "    The slots with their nodes, the leader first.",
    "HELP",
    "    Prints this help.",
)
_SUBCOMMANDS = {
    "COUNT-FAILURE-REPORTS": 3, "COUNTKEYSINSLOT": 3, "GETKEYSINSLOT": 4, "HELP": 2, "INFO": 2,
    "KEYSLOT": 3, "LINKS": 2, "MYID": 2, "MYSHARDID": 2, "NODES": 2, "REPLICAS": 3, "SHARDS": 2,
    "SLAVES": 3, "SLOTS": 2,
}  # fmt: skip
_REFUSED = {
    name: f"ERR CLUSTER {name} is not supported: the cluster places slots by itself, see `quoit {tool}`"
    for tool, names in {
        "node": ("FORGET", "MEET", "RESET"),
        "ring": (
            "ADDSLOTS", "ADDSLOTSRANGE", "BUMPEPOCH", "DELSLOTS", "DELSLOTSRANGE", "FLUSHSLOTS",
            "SAVECONFIG", "SET-CONFIG-EPOCH", "SETSLOT",
        ),
        "shard": ("FAILOVER", "REPLICATE"),
    }.items()
    for name in names
}  # fmt: skip
_GETKEYS_MAX = 100_000
_OFFSET = b":?\r\n"
"""Stands for the replication offset in the kept rows of CLUSTER SHARDS. It changes with each write."""


def node_name(status: NodeStatus, node: int) -> bytes:
    """A node's id in the format of Redis Cluster, 40 hexadecimal digits. All nodes compute the same one."""
    return sha1(f"{status.cluster_id}/{node}".encode()).hexdigest().encode()


def _own_address(connection: "RespConnection", status: NodeStatus) -> str:
    """The address of this machine that the client can use, or "" if `status` has one for every node."""
    return next(
        (host_for(connection, one.host) for one in status.peers if one.host in ANYWHERE), ""
    )


def _as_reached(status: NodeStatus, host: str) -> NodeStatus:
    """The status with this address for the nodes that have none (see `_own_address`)."""
    if not host:
        return status
    peers = [replace(peer, host=host) if peer.host in ANYWHERE else peer for peer in status.peers]
    return replace(status, peers=peers)


def _slot_node(status: NodeStatus, peer: PeerStatus, proto: int) -> bytes:
    """A node in the reply to CLUSTER SLOTS."""
    name = resp.bulk(node_name(status, peer.id))
    host, port = resp.bulk(peer.host.encode()), resp.integer(port_of(peer))
    return resp.array([host, port, name, resp.mapping([], proto)])


def _slots(status: NodeStatus, proto: int) -> bytes:
    if has_cluster_ports(status):
        found = SlotMap(status)
        peers = {peer.id: peer for peer in status.peers}
        places = [(low, high, [peers[node], *found.replicas]) for low, high, node in found.ranges]
    else:
        shards = named_shards(status)
        places = [(one.slot_low, one.slot_high, nodes_of(status, one)) for one in shards]
    return resp.array(
        [
            resp.array(
                [
                    resp.integer(low),
                    resp.integer(high),
                    *(_slot_node(status, peer, proto) for peer in nodes),
                ]
            )
            for low, high, nodes in places
        ]
    )


def _shards(status: NodeStatus, proto: int) -> list[bytes]:
    """The rows of CLUSTER SHARDS, which lists every member of each shard, even if it is offline. They contain
    _OFFSET in place of the shard's offset."""
    if has_cluster_ports(status):
        return _masters(status, proto)
    peers = {peer.id: peer for peer in status.peers}
    rows = []
    for shard in named_shards(status):
        members = [*shard.replicas, *shard.learners]
        # The leader may no longer be a member: one that was removed leads until another one is elected.
        members = [shard.leader, *(node for node in members if node != shard.leader)]
        nodes = []
        for peer in (peers[node] for node in members if node in peers):
            role = b"master" if peer.id == shard.leader else b"replica"
            # A learner is still copying the data. Redis calls such a replica `loading`.
            health = b"loading" if peer.id in shard.learners else b"online"
            nodes.append(_shard_node(status, peer, role, health, proto))
        rows.append(_shard_row([shard.slot_low, shard.slot_high], nodes, proto))
    return rows


def _with_offsets(status: NodeStatus, rows: list[bytes]) -> bytes:
    """The reply to CLUSTER SHARDS. This node does not know the other nodes' progress, so it shows its own for
    all of them."""
    shards = sorted(status.shards, key=lambda shard: shard.slot_low)
    offsets = [shard.applied_index for shard in shards]
    if has_cluster_ports(status):
        offsets = [max(offsets)] * len(rows)
    return resp.array(
        [
            row.replace(_OFFSET, resp.integer(offset))
            for row, offset in zip(rows, offsets, strict=True)
        ]
    )


def _masters(status: NodeStatus, proto: int) -> list[bytes]:
    """The rows of CLUSTER SHARDS if nodes have ports for clients of Redis Cluster. For them, a shard is what
    one node leads."""
    found = SlotMap(status)
    led = found.by_node()
    rows = []
    for peer in status.peers:
        slots = [slot for one in led.get(peer.id, []) for slot in one]
        if slots:
            roles = [(peer, b"master"), *((other, b"replica") for other in found.replicas)]
            nodes = [_shard_node(status, one, role, b"online", proto) for one, role in roles]
            rows.append(_shard_row(slots, nodes, proto))
    return rows


def _shard_row(slots: list[int], nodes: list[bytes], proto: int) -> bytes:
    numbers = resp.array([resp.integer(slot) for slot in slots])
    pairs = [(resp.bulk(b"slots"), numbers), (resp.bulk(b"nodes"), resp.array(nodes))]
    return resp.mapping(pairs, proto)


def _shard_node(
    status: NodeStatus, peer: PeerStatus, role: bytes, health: bytes, proto: int
) -> bytes:
    host = resp.bulk(peer.host.encode())
    facts = [
        (b"id", resp.bulk(node_name(status, peer.id))),
        (b"port", resp.integer(port_of(peer))),
        (b"ip", host),
        (b"endpoint", host),
        (b"role", resp.bulk(role)),
        (b"replication-offset", _OFFSET),
        (b"health", resp.bulk(health if is_online(peer) else b"fail")),
    ]
    return resp.mapping([(resp.bulk(key), value) for key, value in facts], proto)


def _master_of(status: NodeStatus, led: dict[int, list[tuple[int, int]]], node: int) -> int:
    """The node that `node` follows according to CLUSTER NODES, or 0 if it is a master."""
    if node in led:
        return 0
    # Every node passes on commands for all keys, so one without replicas may follow any master.
    mine = [shard for shard in status.shards if node in shard.replicas] or status.shards
    return nodes_of(status, mine[0])[0].id


def _nodes(status: NodeStatus, of: bytes = b"") -> list[str]:
    """The lines of CLUSTER NODES, optionally only those of the replicas of a node."""
    led = SlotMap(status).by_node()
    lines = []
    for peer in named_peers(status):
        master = _master_of(status, led, peer.id)
        follows = node_name(status, master).decode() if master else "-"
        if of and of.decode("latin-1") != follows:
            continue
        role = "slave" if master else "master"
        own = peer.id == status.node_id
        flags = f"myself,{role}" if own else role if is_online(peer) else f"{role},fail?"
        ranges = [
            f"{low}-{high}" if low != high else f"{low}" for low, high in led.get(peer.id, [])
        ]
        link = "connected" if peer.connected else "disconnected"
        name = node_name(status, peer.id).decode()
        # Clients split the line at spaces, so one node's invalid host would spoil the whole reply.
        host = "".join(peer.host.split())
        line = (
            f"{name} {host}:{port_of(peer)}@{peer.peer_port} {flags} {follows} 0 0 {peer.id} {link}"
        )
        lines.append(" ".join([line, *ranges]))
    return lines


_MAPS: dict[bytes, Callable[[NodeStatus, int], list[bytes]]] = {
    b"SLOTS": lambda status, proto: [_slots(status, proto)],
    b"SHARDS": _shards,
    b"NODES": lambda status, proto: [resp.verbatim("\n".join(_nodes(status)) + "\n", proto)],
}
"""Subcommand -> what makes the parts of its reply (see KeptMaps)."""


def _info(status: NodeStatus) -> str:
    reachable = sum(one.slot_high - one.slot_low + 1 for one in named_shards(status) if one.leader)
    term = max((shard.term for shard in status.shards), default=0)
    facts = {
        "cluster_state": "ok" if reachable == SLOTS else "fail",
        "cluster_slots_assigned": SLOTS,
        "cluster_slots_ok": reachable,
        "cluster_slots_pfail": 0,
        "cluster_slots_fail": SLOTS - reachable,
        "cluster_known_nodes": len(named_peers(status)),
        "cluster_size": len(SlotMap(status).by_node()),
        "cluster_current_epoch": term,
        "cluster_my_epoch": term,
        "cluster_stats_messages_sent": status.counters.get("frames_sent", 0),
        "cluster_stats_messages_received": status.counters.get("frames_received", 0),
        "total_cluster_links_buffer_limit_exceeded": 0,
    }
    return "".join(f"{key}:{value}\r\n" for key, value in facts.items())


def _links(status: NodeStatus, proto: int) -> bytes:
    rows = []
    for peer in status.peers:
        if peer.id == status.node_id or not peer.connected:
            continue
        facts = [
            (b"direction", resp.bulk(b"to")),
            (b"node", resp.bulk(node_name(status, peer.id))),
            (b"create-time", resp.ZERO),
            (b"events", resp.bulk(b"rw")),
            (b"send-buffer-allocated", resp.ZERO),
            (b"send-buffer-used", resp.ZERO),
        ]
        rows.append(resp.mapping([(resp.bulk(key), value) for key, value in facts], proto))
    return resp.array(rows)


def _slot(text: bytes) -> int | None:
    number = integer_or_none(text)
    return number if number is not None and 0 <= number < SLOTS else None


def _slot_keys(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes | None:
    slot = _slot(args[2])
    if slot is None:
        return b"-ERR Invalid slot\r\n"
    if ticket < 0:
        return b"-ERR a slot's keys cannot be listed inside a transaction\r\n"
    limit = -1
    if len(args) == 4:
        number = integer_or_none(args[3])
        if number is None or number < 0:
            return b"-ERR Invalid number of keys\r\n"
        limit = min(number, _GETKEYS_MAX)
    keys = SlotKeys(connection, slot, limit)
    connection.host.commands.submit_aside(connection.session, ticket, keys.start, max(limit, 0))
    return None


@own(
    "CLUSTER",
    -2,
    group="cluster",
    since="3.0.0",
    subcommands=_SUBCOMMANDS,
    refused=_REFUSED,
    summary="Shows shards and nodes in the format of Redis Cluster.",
)
def cluster(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes | None:
    """CLUSTER subcommand."""
    name = args[1].upper()
    proto = connection.session.proto
    status = connection.gateway.status(connection.host.member)
    host = _own_address(connection, status)
    if name in _MAPS:
        make = _MAPS[name]
        parts = connection.gateway.maps.get(
            status, (name, proto, host), lambda: make(_as_reached(status, host), proto)
        )
        return _with_offsets(status, parts) if name == b"SHARDS" else parts[0]
    status = _as_reached(status, host)
    if name == b"INFO":
        return resp.verbatim(_info(status), proto)
    if name in (b"MYID", b"MYSHARDID"):
        return resp.bulk(node_name(status, status.node_id))
    if name == b"LINKS":
        return _links(status, proto)
    if name == b"KEYSLOT":
        return resp.integer(slot_of(args[2]))
    if name in (b"COUNTKEYSINSLOT", b"GETKEYSINSLOT"):
        return _slot_keys(connection, args, ticket)
    if name == b"HELP":
        return resp.simple_array(_HELP)
    if args[2] not in [node_name(status, peer.id) for peer in status.peers]:
        return resp.error(f"ERR Unknown node {args[2][:64].decode('utf-8', 'replace')}")
    if name == b"COUNT-FAILURE-REPORTS":
        return resp.ZERO
    return resp.bulk_array([line.encode() for line in _nodes(status, of=args[2])])
