"""Knows all nodes of the cluster and their addresses. Nodes exchange their lists on each new connection and
after each change, so all of them soon know a new node.

A node is identified by its id and may change its address. It counts its moves, like an incarnation number in
SWIM. If peers report two addresses of a node, the one with more moves is newer. What a node says about itself
always counts.
"""

from collections.abc import Iterable

import msgspec

from quoit.node.config import NodeConfig, PeerAddress
from quoit.node.links import Links
from quoit.node.service import Service, reader
from quoit.node.services.liveness import Liveness

__all__ = ["NodeList", "Peers"]

_LEFT_US = 120_000_000
"""A peer that was silent for so long has to connect again (runtime/acceptor.py)."""


class NodeList(msgspec.Struct, frozen=True, array_like=True):
    """The nodes that the sender knows."""

    own: PeerAddress
    """The sender itself."""
    others: list[PeerAddress]
    version: str = ""
    """The version of quoit that the sender runs."""
    cluster_port: int = 0
    """The sender's port for clients of Redis Cluster; 0 if it has none. Build 7a255f2 and older ones neither
    send nor read it."""


_read = reader(NodeList)


class Peers(Service):
    """nodes      id -> name and address, including this node's
    versions   id -> the version of quoit that the node runs, for nodes that have reported their own address
    cluster_ports  id -> the node's port for clients of Redis Cluster, for the same nodes
    gone       nodes that were removed from the cluster; reports about them are ignored

    The runtime takes these two lists after each turn:

    changed    nodes that are new or have a new address; the runtime saves them and connects to them
    left       nodes that were removed from the cluster; the runtime forgets them and disconnects
    """

    number = 1

    def __init__(self, config: NodeConfig, links: Links, liveness: Liveness) -> None:
        self.own = config.node_id
        self.links = links
        self.liveness = liveness
        self.nodes = {peer.id: peer for peer in config.nodes}
        self.versions = {config.node_id: config.version}
        self.cluster_ports = {config.node_id: config.cluster_port}
        self.gone: set[int] = set()
        self.changed: list[PeerAddress] = []
        self.left: list[int] = []

    def add(self, info: PeerAddress) -> bool:
        """Accept `info` about another node. Return whether it is new."""
        if info.id == self.own or self.nodes.get(info.id) == info or info.id in self.gone:
            return False
        self.nodes[info.id] = info
        self.changed.append(info)
        self.liveness.add_peer(info.id)
        self.tell(peer for peer in self.links.connected if peer != info.id)
        return True

    def learn(self, info: PeerAddress) -> None:
        """Accept what a peer reports about another node, if it is newer than what this node knows."""
        known = self.nodes.get(info.id)
        if known is None or info.moves > known.moves:
            self.add(info)

    def remove(self, node: int) -> None:
        """Forget a node that was removed from the cluster. Its id is never given to another node."""
        self.gone.add(node)
        if self.nodes.pop(node, None) is not None:
            self.left.append(node)

    def take_back(self, node: int) -> None:
        """Accept reports about a removed node again."""
        self.gone.discard(node)

    def has_left(self, node: int, now_us: int) -> bool:
        """Whether services may forget what the node has told them. If the cluster takes it back, it tells
        them everything again on a new connection."""
        if node not in self.gone or node in self.links.connected:
            return False
        return now_us - self.links.heard_us.get(node, 0) > _LEFT_US

    def take(self) -> tuple[list[PeerAddress], list[int]]:
        """Return (changed, left) and clear both."""
        changed, self.changed = self.changed, []
        left, self.left = self.left, []
        return changed, left

    def connection(self, peer: int, connected: bool, now_us: int) -> None:
        """Send the list to a new peer."""
        if connected:
            self.tell([peer])

    def tell(self, peers: Iterable[int]) -> None:
        """Send `peers` the list of nodes that this node knows."""
        own = self.nodes[self.own]
        others = [node for node in self.nodes.values() if node.id != own.id]
        message = NodeList(own, others, self.versions[self.own], self.cluster_ports[self.own])
        for peer in peers:
            self.links.send(peer, self.number, message)

    def received(self, peer: int, payload: bytes, now_us: int) -> None:
        """`peer` sent the nodes that it knows."""
        message: NodeList = _read(payload)
        if message.own.id == peer:
            self.versions[peer] = message.version
            self.cluster_ports[peer] = message.cluster_port
            self.add(message.own)
        for info in message.others:
            self.learn(info)
