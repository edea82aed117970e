"""Connects the failure detector (quoit/detector) to the node's frames, ticks, connections and log writes.

Every frame from a peer counts as its heartbeat, so the detector sends nothing on a busy link. What it does
send is urgent and goes out in separate frames (links.py), because a peer that is busy sending values must not
look dead. The nodes do not agree on what the detector says. Whoever acts on a death does so through the log.
"""

from collections import deque

import msgspec

from quoit.base.seams import Clock, Rng, Trace
from quoit.detector.detector import Detector
from quoit.detector.messages import DetectorMessage
from quoit.detector.peer import Event, EventKind, PeerState
from quoit.node.config import NodeConfig
from quoit.node.disk import Disk
from quoit.node.links import Links
from quoit.node.service import Service, reader
from quoit.node.shards import Shards

__all__ = ["Liveness"]

_RECENT_MAX = 256
_LAG_PERIOD_US = 10_000_000
_AWAY = (EventKind.UNREACHABLE, EventKind.DEAD)
_read = reader(DetectorMessage)


class Liveness(Service):
    """See the module's docstring. All times are from this node's monotonic clock.

    recent  the newest events, oldest first
    away    peers that were reported as unreachable or dead, and not yet as live again
    """

    number = 3
    gets_each_tick = True
    """The detector would take a missing tick for a pause of this node."""

    def __init__(
        self,
        config: NodeConfig,
        clock: Clock,
        rng: Rng,
        links: Links,
        disk: Disk,
        shards: Shards,
        trace: Trace,
    ) -> None:
        self.config = config
        self.clock = clock
        self.links = links
        self.disk = disk
        self.shards = shards
        self.trace = trace
        now = clock.now_us()
        self.detector = Detector(
            msgspec.structs.replace(config.detector, tick_us=config.longest_tick_us),
            node_id=config.node_id,
            # If the clock was set back, the only harm is that peers do not report the restart.
            incarnation=max(1, clock.wall_ms()),
            peers=[node.id for node in config.nodes],
            rng=rng,
            now_us=now,
        )
        links.listen(self.detector.heard)
        disk.listen(self.detector.synced)
        self.recent: deque[Event] = deque(maxlen=_RECENT_MAX)
        self.away: dict[int, None] = {}
        self._due_us = now + config.longest_tick_us
        self._period_us = now
        self._lags_us = (0, 0)
        self._must_regroup = True

    # Events

    def received(self, peer: int, payload: bytes, now_us: int) -> None:
        """A message arrived from the detector of `peer`."""
        self.detector.step(peer, _read(payload), now_us)
        self._send_and_trace()

    def connection(self, peer: int, connected: bool, now_us: int) -> None:
        """The connection on which this node sends to `peer` was opened or lost."""
        self.detector.connection(peer, connected, now_us)
        self._send_and_trace()

    def replica_changed(self, shard: int, now_us: int) -> None:
        """Other peers may share a shard with this node now."""
        self._must_regroup = True

    def tick(self, now_us: int) -> None:
        """Run the detector, and measure by how much this tick is late."""
        lag = max(0, now_us - self._due_us)
        self._due_us = now_us + self.config.longest_tick_us
        present, last = self._lags_us
        if now_us - self._period_us >= _LAG_PERIOD_US:
            self._period_us = now_us
            present, last = 0, present
        self._lags_us = (max(present, lag), last)
        if writing_us := self.disk.writing_us(now_us):
            self.detector.synced(writing_us)
        if self._must_regroup:
            self._regroup(now_us)
        self.detector.tick(now_us)
        self._send_and_trace()

    def _regroup(self, now_us: int) -> None:
        """Watch the peers that share a shard with this node more closely than the others."""
        self._must_regroup = False
        self.links.near = frozenset(
            peer
            for replica in self.shards.replicas.values()
            for peer in replica.core.members.everyone
        )
        self.detector.set_near(self.links.near, now_us)

    # Members

    def add_peer(self, peer: int) -> None:
        """Watch `peer` from now on, if it is not watched already. It counts as just heard."""
        self._must_regroup = True
        self.detector.add_peer(peer, self.clock.now_us())

    def remove_peer(self, peer: int) -> None:
        """Stop watching a node that has left the cluster."""
        self.detector.remove_peer(peer)
        self.away.pop(peer, None)

    def set_observers(self, observers: frozenset[int]) -> None:
        """Name the nodes that are watched, but have no say about this node or others."""
        self.detector.set_observers(observers)

    def dead_after(self, dead_after_us: int) -> None:
        """Set how long a peer is unreachable before it counts as dead."""
        settings = self.detector.settings
        self.detector.settings = msgspec.structs.replace(settings, dead_after_us=dead_after_us)

    def mark_dead(self, peer: int) -> None:
        """The cluster has declared `peer` dead, whatever this node has seen. No effect if that is known."""
        if peer == self.config.node_id:
            return
        self.add_peer(peer)
        is_news = self.state_of(peer) is not PeerState.DEAD
        self.detector.mark_dead(peer, self.clock.now_us())
        if is_news:
            self.away[peer] = None
            self.trace("peer_marked_dead", peer=peer)

    def readmit(self, peer: int) -> None:
        """A dead node is a member again, and its data are up to date or removed."""
        self.detector.readmit(peer, self.clock.now_us())
        self._send_and_trace()

    # State

    def state_of(self, peer: int) -> PeerState:
        """The state of `peer` as this node sees it. Itself and nodes that it does not watch count as live."""
        known = self.detector.peers.get(peer)
        return PeerState.LIVE if known is None else known.state

    def is_away(self, peer: int) -> bool:
        """Whether `peer` is unreachable or dead."""
        return self.state_of(peer) in (PeerState.UNREACHABLE, PeerState.DEAD)

    def is_unheard(self, peer: int) -> bool:
        """Whether `peer` is away, or answers only through other nodes. Its connection may still be open."""
        known = self.detector.peers.get(peer)
        return self.is_away(peer) or (known is not None and known.vouched_us > 0)

    def phi_of(self, peer: int) -> float:
        """The current phi of `peer` (detector/phi.py), or 0 if it is not watched."""
        if peer not in self.detector.peers:
            return 0.0
        return self.detector.phi(peer, self.clock.now_us())

    def dead(self) -> list[int]:
        """The ids of the nodes that are dead for this node, in ascending order."""
        peers = self.detector.peers.values()
        return sorted(peer.id for peer in peers if peer.state is PeerState.DEAD)

    def returned(self) -> list[int]:
        """Dead nodes that have sent something since. They have to be readmitted or removed."""
        return [peer for peer in self.dead() if self.detector.peers[peer].returned]

    @property
    def isolated(self) -> bool:
        """Whether this node cannot reach a majority of the nodes. It then declares no node dead."""
        return self.detector.isolated

    @property
    def lag_us(self) -> int:
        """The greatest delay of a tick in the last ten to twenty seconds, including pauses of the process."""
        return max(self._lags_us)

    @property
    def health(self) -> int:
        """Local health: 0 means healthy. Time-outs for peers are multiplied by 1 + this."""
        return self.detector.health.score

    # Output

    def _send_and_trace(self) -> None:
        for peer, message in self.detector.messages():
            self.links.send(peer, self.number, message, urgent=True)
        for event in self.detector.events():
            self.recent.append(event)
            self.trace(self._name(event), peer=event.peer, incarnation=event.incarnation)

    def _name(self, event: Event) -> str:
        if event.kind in _AWAY:
            self.away[event.peer] = None
        elif event.kind is EventKind.LIVE and event.peer in self.away:
            del self.away[event.peer]
            return "peer_live_again"
        return f"peer_{event.kind.value}"
