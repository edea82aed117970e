"""Whom this node is connected with: where the other nodes are, which of them it refuses, and which protocols
it speaks with them. dialer.py and acceptor.py have the connections themselves."""

import asyncio
from typing import Protocol

import structlog

from quoit.base.errors import DiskFault, DiskFull, PeerFault
from quoit.cluster.member import Member
from quoit.cluster.record import WAS_REMOVED
from quoit.node.config import PeerAddress
from quoit.node.rollback_guard import Standing
from quoit.node.runner import Runner
from quoit.runtime.acceptor import Accepted, Acceptor
from quoit.runtime.dialer import Dialer
from quoit.runtime.disk import RealDisk, survived
from quoit.runtime.encryption import Encryption
from quoit.runtime.nodes_file import view_of, write_view
from quoit.runtime.notes import Notes
from quoit.runtime.options import NodeOptions
from quoit.runtime.ports import Port, Sockets, listen
from quoit.runtime.stalls import Stalls
from quoit.runtime.tls import Tls
from quoit.storage.identity import seal
from quoit.wire.handshake import OLDEST_PROTOCOL, PROTOCOL

__all__ = ["PeerConnections"]

_SEAL_AGAIN_S = 1.0
"""How long to wait for room on a full disk before trying again to seal the directory."""
_SAVE_AGAIN_S = 10.0
"""How long to wait before `nodes.json` is written again, if that failed."""
_PART_S = 5.0
"""How long this node stays connected to a removed node, which still has to answer its clients."""

_REASON_S = 5.0
"""How long a rejection explains a missing connection. A node dials again every second."""
_REPEAT_S = 60.0
_REJECTED_MAX = 256
"""How many logged rejections a node remembers."""

logger = structlog.get_logger("quoit")


class Turns(Protocol):
    """What runs the node (driver.py)."""

    stalls: Stalls

    def kick(self) -> None:
        """Run a turn, because the node has got something to do."""
        ...

    def fail(self, message: str) -> None:
        """Stop serving at once."""
        ...


class PeerConnections:
    """The transport calls the methods whose names begin with `peer_` (see PeerEvents).

    dialers   node -> the connection on which this node sends to it
    accepted  the connections on which it receives
    servers   listen for them
    _parting  removed node -> the timer that ends its connections
    _seal_s   when to try again to seal the directory; 0 unless the disk was full
    _rejected  the addresses and reasons that were logged since `_rejected_since_s`
    _reasons  name of a dialed node -> why this node last rejected it, and when
    """

    def __init__(
        self,
        options: NodeOptions,
        member: Member,
        files: RealDisk,
        notes: Notes,
        runner: Runner,
        turns: Turns,
        encryption: Encryption,
    ) -> None:
        self._encryption = encryption
        self.options = options
        self.dialers: dict[int, Dialer] = {}
        self.accepted = Accepted()
        self.servers: list[Port] = []
        self._member = member
        self._node = member.node
        self._guard = member.links.guard
        self._files = files
        self._notes = notes
        self._runner = runner
        self._turns = turns
        self._loop = asyncio.get_running_loop()
        self._rejected: set[tuple[str, str]] = set()
        self._rejected_since_s = self._loop.time()
        self._reasons: dict[str, tuple[str, float]] = {}
        self._parting: dict[int, asyncio.TimerHandle] = {}
        self._seal_s = 0.0

    async def start(self, sockets: Sockets) -> None:
        """Listen for the peers, and connect to them."""
        if self.options.peer_port:
            place = (self.options.host, self.options.peer_port)
            accept = self._encryption.guarded("peers", lambda: Acceptor(self, self.accepted))
            self.servers = [listen(accept, *place, sockets)]
        for peer in self.options.node.nodes:
            self._dial(peer)

    def cut(self) -> None:
        """End all connections, because messages that waited in them may be old. The peers and this node
        connect again at once."""
        for accepted in list(self.accepted.live):
            accepted.cut()
        for dialer in self.dialers.values():
            dialer.end_older(PROTOCOL + 1)

    def plain_peers(self) -> list[str]:
        """The names of the connected peers that have shown no TLS in either direction."""
        encrypted = {one.peer for one in self.accepted.live if isinstance(one.transport, Tls)}
        plain = (dialer.address for dialer in self.dialers.values() if dialer.is_plain)
        return [peer.name for peer in plain if peer.id not in encrypted]

    def cut_plain(self) -> None:
        """End the connections that this node has dialed without TLS."""
        for dialer in self.dialers.values():
            if dialer.is_plain:
                dialer.end_older(PROTOCOL + 1)

    @property
    def has_unsent(self) -> bool:
        """Whether frames wait for a slow peer. They may have the only copy of a popped element."""
        return any(dialer.has_unsent for dialer in self.dialers.values())

    def refuse(self) -> None:
        """Accept no further connections."""
        for server in self.servers:
            server.close()

    async def stop(self) -> None:
        """End all connections for good."""
        self.refuse()
        for dialer in self.dialers.values():
            await dialer.stop()
        for accepted in list(self.accepted.live):
            accepted.cut()

    # Nodes that come and go

    def _dial(self, peer: PeerAddress) -> None:
        """Stay connected to this peer. If it is known already, it has moved to the given address."""
        if peer.id == self.options.node.node_id:
            return
        dialer = self.dialers.get(peer.id)
        if dialer is None:
            dialer = self.dialers[peer.id] = Dialer(self, peer, securing=self._encryption)
            dialer.start()
        else:
            dialer.address = peer

    def follow(self) -> None:
        """Connect to nodes that have joined the cluster or moved, and part from those that have left."""
        changed, left = self._member.peers.take()
        self.save_nodes()
        for node in changed:
            logger.info("node_known", node=node.id, name=node.name, host=node.host)
            self._dial(node)
        for number in left:
            logger.info("node_removed", node=number)
            if number in self._parting:
                self._parting[number].cancel()  # It was taken back, and is removed again.
            timer = self._loop.call_later(_PART_S, self._runner.run, self._hang_up, number)
            self._parting[number] = timer

    def _hang_up(self, number: int) -> None:
        self._parting.pop(number, None)
        if number in self._member.peers.nodes:
            return  # The cluster has taken it back.
        # A node that has missed its removal would go on sending commands, which would run without a reply.
        # Now it has to dial again, and is refused.
        for accepted in list(self.accepted.live):
            if accepted.peer == number:
                accepted.cut()
        dialer = self.dialers.pop(number, None)
        if dialer is not None:
            self._node.on_peer(number, False)
            self._loop.create_task(dialer.stop())
            self._turns.kick()

    def save_nodes(self) -> None:
        """Write the nodes' addresses to `nodes.json`."""
        try:
            write_view(self._files, view_of(self._member.config, self._member.peers.nodes.values()))
        except DiskFault as error:
            # After a restart the peers report their addresses again. But a node that knows no peers takes
            # itself for the only one with its data (alone.py).
            logger.warning("nodes_not_saved", reason=survived(error))
            self._loop.call_later(_SAVE_AGAIN_S, self._runner.run, self.save_nodes)

    # Protocols

    @property
    def sealed(self) -> int:
        """The oldest protocol that this node still speaks."""
        return max(OLDEST_PROTOCOL, self._member.levels.sealed)

    def seal(self) -> None:
        """Seal the directory if the cluster's level needs it, and hang up on nodes of older releases."""
        levels = self._member.levels
        wanted = levels.wanted
        if wanted <= levels.sealed or self._loop.time() < self._seal_s:
            return
        try:
            seal(self._files, wanted)
        except DiskFull as error:
            if not self._seal_s:
                # Say it once, because the log may be on the same disk.
                logger.warning("not_sealed", reason=survived(error))
            self._seal_s = self._loop.time() + _SEAL_AGAIN_S
            return
        # A node that joins before the level rises is sealed at a protocol that the older release reads.
        if levels.config.hold_level and wanted == PROTOCOL:
            logger.warning("hold_level_is_too_late", protocol=wanted)
        logger.info("sealed", protocol=wanted)
        for accepted in list(self.accepted.live):
            if accepted.peer and accepted.protocol < wanted:
                accepted.cut()
        for dialer in self.dialers.values():
            dialer.end_older(wanted)
        levels.was_sealed(wanted)

    # What the transport reports

    def peer_sealed(self, peer: int, protocol: int) -> None:
        """`peer`, which has proved its identity, is sealed at this protocol. What it sends may be too new for
        older releases, so seal this node's directory first. Raises PeerFault if that is impossible now."""
        if self._runner.ended:
            return
        self._member.levels.must_seal(protocol)
        self._runner.run(self.seal)
        if self.sealed < protocol:
            raise PeerFault(f"this node cannot seal its directory yet, as node {peer} has")

    def peer_frame(self, peer: int, payload: bytes) -> None:
        """Give the node a frame from `peer`."""
        if self._runner.ended:
            return
        if self._turns.stalls.wake():
            raise PeerFault("this process was frozen, and commands in old messages must not run")
        try:
            self._node.on_frame(peer, payload)
        except PeerFault:
            raise
        except Exception as error:
            self._runner.failed(error)

    def peer_part(self, peer: int) -> None:
        """Tell the node that `peer` is not silent, although its frame is incomplete."""
        self._node.links.sign_of_life(peer, self._node.clock.now_us())

    def busy_us(self, since_us: int) -> int:
        """For how long this node was too busy to read since then."""
        return self._turns.stalls.busy_us(since_us)

    def peer_turn(self) -> None:
        """Run a turn after all frames of one read."""
        self._turns.kick()

    def peer_busy(self, peer: int, busy: bool) -> None:
        """Tell the node whether frames to `peer` have to wait, because the peer or the network is slow."""
        dialer = self.dialers.get(peer)
        if dialer is None or dialer.paused != busy:
            return  # The old connection to a removed node still sends its queue, and never reports its end.
        self._runner.run(self._node.on_busy, peer, busy)
        if not busy:
            self._turns.kick()

    def peer_drained(self, peer: int) -> None:
        """Tell the node that the queue to `peer` moves, although it may never be empty."""
        self._runner.run(self._node.on_drained, peer)
        self._turns.kick()

    def peer_connected(self, peer: int, connected: bool) -> None:
        """The connection on which this node sends to `peer` was made or lost."""
        dialer = self.dialers.get(peer)
        if dialer is None or (dialer.current is not None) != connected:
            return  # A dialer that `_hang_up` has dropped can finish its handshake before it stops.
        self._runner.run(self._on_peer, peer, connected)

    def _on_peer(self, peer: int, connected: bool) -> None:
        logger.info("peer_connected" if connected else "peer_lost", peer=peer)
        self._node.on_peer(peer, connected)
        if self._guard.changed:
            self._notes.peers()
        self._turns.kick()

    @property
    def standing(self) -> tuple[int, int, int]:
        """What this node tells its peers about its log in the handshake (node/rollback_guard.py)."""
        own = self._guard.own
        return own.directory, own.life, own.began

    @property
    def synced(self) -> int:
        """How far this node's log is durable. It is never 0, which peers take for a release that cannot say
        that it refuses them."""
        own = self._guard.own
        return max(own.began, own.synced, 1)

    def peer_refusal(self, peer: int, standing: tuple[int, int, int], synced: int = 0) -> str:
        """Why this node refuses a connection with `peer`, which reports this standing; "" if it does not.
        Raises PeerFault if it must not connect, but must not stop the peer either."""
        cluster, met = self._member.cluster, Standing(*standing, synced)
        # A node learns its role from the record. Until then it may be an observer.
        own = cluster.state.node(self.options.node.node_id)
        if (own is None or own.observer) and self._guard.is_restored(peer, met):
            # A voter does stop such a store, because both could accept writes.
            role = "node" if own is None else "observer"
            raise PeerFault(
                f"node {peer} now has a restored or rescued store, which this {role} cannot follow; "
                f"stop the {role}, and let it join with an empty directory"
            )
        gone = cluster.refuses(peer)
        if gone and not cluster.is_current(self._member.clock.now_us()):
            # A refusal stops the peer for good, but the cluster may have taken it back since.
            raise PeerFault(
                f"node {peer} was removed, but this node's copy of the record may be old"
            )
        return gone or self._guard.refusal(peer, met)

    def peer_met(self, peer: int, standing: tuple[int, int, int]) -> None:
        """Record the standing of `peer`, which has proved its identity and was not refused."""
        met = Standing(*standing)
        if not self._may_be_late(peer, met):
            self._runner.run(self._guard.met, peer, met)

    def _may_be_late(self, peer: int, met: Standing) -> bool:
        """Whether frames come from another process of `peer`, which may be a later one. They must not count
        for the process of a late welcome, or the guard would take their sender for an old copy."""
        for one in self.accepted.live:
            if one.peer == peer and one.hello and self.accepted.fence.admits(peer, one.number):
                sender = Standing(*one.hello.standing)
                return sender.life != met.life and sender.began >= met.began
        return False

    def peer_refuses(self, peer: int, reason: str) -> None:
        """Stop for good, because `peer` has proved its identity and refuses this node."""
        if WAS_REMOVED in reason and self._member.cluster.removed:
            return  # This node knows it, and stops in an orderly way.
        if not self._runner.ended:
            record = self._member.cluster.state
            if record.nodes and record.node(peer) is None and WAS_REMOVED not in reason:
                reason += (
                    f". But this node has never heard of node {peer}. If that one has the directory of an "
                    "earlier cluster, keep this directory, and see docs/how-to/kubernetes.md"
                )
            self._runner.run(self._notes.refused, reason)
            self._turns.fail(f"refused by node {peer}: {reason}")

    def peer_rejected(self, address: str, reason: str) -> None:
        """Log that a connection was closed because it failed the handshake or broke the protocol. Peers try
        again all the time, so the same line is repeated only once a minute."""
        now_s = self._loop.time()
        if now_s - self._rejected_since_s >= _REPEAT_S or len(self._rejected) >= _REJECTED_MAX:
            self._rejected, self._rejected_since_s = set(), now_s
        if (address, reason) not in self._rejected:
            self._rejected.add((address, reason))
            logger.warning("peer_rejected", address=address, reason=reason)
        # Other reasons do not show that the peer runs: it may be frozen, or a new node may have its address.
        if "secret" in reason and any(one.address.name == address for one in self.dialers.values()):
            self._reasons[address] = reason, now_s

    def why_rejected(self, name: str) -> str:
        """Why a handshake with this peer has just failed, if their secrets may differ; otherwise ""."""
        reason, at_s = self._reasons.get(name, ("", 0.0))
        return reason if self._loop.time() - at_s < _REASON_S else ""
