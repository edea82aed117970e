"""Which node the clients of Redis Cluster should ask for each slot.

Without ports for such clients, every node answers DBSIZE, KEYS and SCAN for the whole cluster, and the map
shows leaders and replicas. With such ports, a node answers only for what it leads, and clients add up the
answers of all masters. They keep their map for long, although leaders change often. So the map then has only
masters, and among them every node that is online: a node that leads nothing gets a single slot, for which it
passes commands on. The sum is right as long as a client knows all nodes, whoever leads at the moment. With a
single shard, its leader is the only master, and every node would answer for all keys.

A node is either a master or a replica in that map. If it were both, redis-py would take it for what it is in
the first line that names it, and might not ask it. Replicas are only the nodes that lead nothing and have no
such port, as long as other nodes have one.

An observer is in no map. It never leads, so the sum is right without it, and it may be far away or frozen.
"""

from bisect import bisect_right

from msgspec.structs import replace

from quoit.base.limits import SLOTS
from quoit.cluster.status import NodeStatus, PeerStatus, ShardStatus

__all__ = [
    "SlotMap", "has_cluster_ports", "is_online", "named_peers", "named_shards", "nodes_of", "port_of",
]  # fmt: skip


def is_online(peer: PeerStatus) -> bool:
    """Whether clients can use the node, as far as this one knows."""
    return peer.connected and peer.state not in ("unreachable", "dead")


def named_peers(status: NodeStatus) -> list[PeerStatus]:
    """The nodes that clients are told of. Only an observer itself names an observer."""
    return [peer for peer in status.peers if not peer.observer or peer.id == status.node_id]


def named_shards(status: NodeStatus) -> list[ShardStatus]:
    """The shards that clients are told of, in the order of their slots, each up to the start of the next.

    The ranges in the status overlap while the node has heard of only some splits, as after its start. Clients
    refuse such a map, but a wrong owner does no harm, because every node passes commands on."""
    shards = sorted(status.shards, key=lambda shard: shard.slot_low)
    ends = [*(shard.slot_low for shard in shards[1:]), SLOTS]
    return [replace(shard, slot_high=end - 1) for shard, end in zip(shards, ends, strict=False)]


def has_cluster_ports(status: NodeStatus) -> bool:
    """Whether any node has a port for clients of Redis Cluster, and they have to ask several masters."""
    ports = (peer.cluster_port for peer in status.peers if not peer.observer)
    return len(status.shards) > 1 and any(ports)


def port_of(peer: PeerStatus) -> int:
    """The port for clients of Redis Cluster: the ordinary one if the node has no other, or runs an older
    release."""
    return peer.cluster_port or peer.resp_port


def nodes_of(status: NodeStatus, shard: ShardStatus) -> list[PeerStatus]:
    """The nodes to which clients may send commands for the shard: first its leader, even if that is offline,
    then the replicas that are online. While no leader is known, a replica comes first. It forwards commands
    as soon as there is a leader."""
    peers = {peer.id: peer for peer in status.peers}
    replicas = [peers[node] for node in shard.replicas if node in peers and node != shard.leader]
    online = [peer for peer in replicas if is_online(peer)]
    if shard.leader in peers:
        return [peers[shard.leader], *online]
    # While a split is news here, its new shard may be unknown. Any node passes commands on.
    return online or replicas or list(peers.values())[:1]


class SlotMap:
    """ranges    (first slot, last slot, node) for all slots in their order
    replicas  the nodes that clients should know but not ask, if any node has a port for them
    """

    def __init__(self, status: NodeStatus) -> None:
        self.ranges: list[tuple[int, int, int]] = []
        self.replicas: list[PeerStatus] = []
        for shard in named_shards(status):
            for peer in nodes_of(status, shard)[:1]:
                low = shard.slot_low
                if self.ranges and self.ranges[-1][1:] == (low - 1, peer.id):
                    low = self.ranges.pop()[0]
                self.ranges.append((low, shard.slot_high, peer.id))
        if has_cluster_ports(status):
            self._add_idle(status)
        self._lows = [low for low, _, _ in self.ranges]

    def _add_idle(self, status: NodeStatus) -> None:
        """Give the nodes that lead nothing a slot each, at the end of the widest range."""
        led = self.by_node()
        online = [peer for peer in status.peers if is_online(peer) and not peer.observer]
        others = [peer for peer in online if peer.id not in led]
        self.replicas = [peer for peer in others if not peer.cluster_port]
        idle = [peer.id for peer in others if peer.cluster_port]
        if not idle or not self.ranges:
            return
        place = max(
            range(len(self.ranges)), key=lambda one: self.ranges[one][1] - self.ranges[one][0]
        )
        low, high, node = self.ranges[place]
        idle = idle[: high - low]
        first = high - len(idle) + 1
        given = [(slot, slot, other) for slot, other in enumerate(idle, first)]
        self.ranges[place : place + 1] = [(low, first - 1, node), *given]

    def by_node(self) -> dict[int, list[tuple[int, int]]]:
        """Node -> the first and last slots of its ranges."""
        found: dict[int, list[tuple[int, int]]] = {}
        for low, high, node in self.ranges:
            found.setdefault(node, []).append((low, high))
        return found

    def node_at(self, slot: int) -> int:
        """The node that clients ask for the slot, or 0."""
        place = bisect_right(self._lows, slot) - 1
        return self.ranges[place][2] if place >= 0 and slot <= self.ranges[place][1] else 0
