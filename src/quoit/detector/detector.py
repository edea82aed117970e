"""The failure detector of one node. The package's docstring describes its inputs and outputs.

The indirect probes come from A. Das, I. Gupta, A. Motivala: SWIM, 2002, section 3.1.
"""

from collections.abc import Container

from quoit.base.ids import NodeId
from quoit.base.seams import Rng
from quoit.detector.health import LocalHealth
from quoit.detector.messages import DetectorMessage, Ping, PingAck, PingRequest
from quoit.detector.peer import Event, EventKind, Peer, PeerState
from quoit.detector.phi import ArrivalWindow
from quoit.detector.relays import Relays
from quoit.detector.settings import DetectorSettings

__all__ = ["Detector"]

_PROBE_START_MAX = 1 << 48
_SILENT = (PeerState.SUSPECT, PeerState.UNREACHABLE)


class Detector:
    """See the package's docstring.

    incarnation  identifies this run of the node; normally greater than in all earlier runs
    peers        node id -> state of that peer
    """

    __slots__ = (
        "_events",
        "_messages",
        "_next_probe",
        "_observers",
        "_relays",
        "_rng",
        "_tick_us",
        "health",
        "incarnation",
        "node_id",
        "peers",
        "settings",
    )  # fmt: skip

    def __init__(
        self,
        settings: DetectorSettings,
        *,
        node_id: NodeId,
        incarnation: int,
        peers: list[NodeId],
        rng: Rng,
        now_us: int,
    ) -> None:
        self.settings = settings
        self.node_id = node_id
        self.incarnation = incarnation
        self.health = LocalHealth(settings, now_us)
        self.peers: dict[NodeId, Peer] = {}
        self._observers: Container[NodeId] = ()
        self._rng = rng
        self._events: list[Event] = []
        self._messages: list[tuple[NodeId, DetectorMessage]] = []
        # Start at a random number, so that answers to probes from an earlier run do not match.
        self._next_probe = rng.randrange(1, _PROBE_START_MAX)
        self._relays = Relays(settings.relays_max)
        self._tick_us = now_us
        for peer in peers:
            self.add_peer(peer, now_us)

    # Members

    def add_peer(self, peer: NodeId, now_us: int) -> None:
        """Start to watch a peer, as if it had just been heard. Does nothing if it is already watched."""
        self._note_pause(now_us)
        if peer == self.node_id or peer in self.peers:
            return
        settings = self.settings
        window = ArrivalWindow(
            settings.window, settings.interval_us, settings.min_deviation_us,
            settings.sample_max_us, now_us,
        )  # fmt: skip
        self.peers[peer] = Peer(peer, window)

    def set_near(self, near: Container[NodeId], now_us: int) -> None:
        """Ping the peers in `near` every `interval_us`, and all others every `distant_interval_us`. At first,
        all peers are near. One that moves from one group to the other counts as just heard."""
        self._note_pause(now_us)
        settings = self.settings
        for peer in self.peers.values():
            is_near = peer.id in near
            interval_us = settings.interval_us if is_near else settings.distant_interval_us
            if peer.window.interval_us != interval_us:
                peer.window.interval_us = interval_us
                peer.window.restart(now_us)

    def set_observers(self, observers: Container[NodeId]) -> None:
        """These nodes are watched like all others. But they may be far away, so they are no helpers, do not
        count for a majority, and their silence is no reason for this node to doubt itself."""
        self._observers = observers

    def remove_peer(self, peer: NodeId) -> None:
        """Stop watching a peer that is no longer a member."""
        self.peers.pop(peer, None)

    def mark_dead(self, peer: NodeId, now_us: int) -> None:
        """Record that the cluster considers this peer dead. Causes no event."""
        known = self.peers.get(peer)
        if known is None:
            return
        known.buried = True
        if known.state is not PeerState.DEAD:
            known.state = PeerState.DEAD
            known.returned = False
            known.clear_suspicion()

    def readmit(self, peer: NodeId, now_us: int) -> None:
        """Treat a dead peer as a member again, after its old data were brought up to date or deleted."""
        self._note_pause(now_us)
        known = self.peers.get(peer)
        if known is not None and known.state is PeerState.DEAD:
            known.window.restart(now_us)
            known.buried = False
            self._live(known, now_us)

    # Inputs

    def heard(self, sender: NodeId, now_us: int) -> None:
        """A frame has arrived from `sender`. This is cheap enough to call for every frame."""
        self._note_pause(now_us)
        peer = self.peers.get(sender)
        if peer is not None:
            self._contact(peer, now_us)

    def connection(self, peer: NodeId, connected: bool, now_us: int) -> None:
        """The connection to `peer` was established, including the handshake, or was lost."""
        self._note_pause(now_us)
        known = self.peers.get(peer)
        if known is None:
            return
        if connected:
            self._contact(known, now_us)
            # On a busy link this may be the only ping. It exchanges the incarnations.
            self._ping(known, now_us)
        elif known.state is PeerState.LIVE:
            # The kernel notices a crash earlier than the silence shows it.
            self._suspect(known, now_us)

    def synced(self, latency_us: int) -> None:
        """A sync of this node's log took `latency_us`, or has already taken that long."""
        self.health.synced(latency_us)

    def step(self, sender: NodeId, message: DetectorMessage, now_us: int) -> None:
        """Process a message from the detector of `sender`. Ignores nodes that are not watched."""
        self.heard(sender, now_us)
        peer = self.peers.get(sender)
        if peer is None:
            return
        peer.health = message.health
        if isinstance(message, Ping):
            self._see_incarnation(peer, message.incarnation, now_us)
            self._ack(sender, message.probe, self.node_id, self.incarnation)
        elif isinstance(message, PingRequest):
            self._see_incarnation(peer, message.incarnation, now_us)
            self._relay(sender, message, now_us)
        elif message.target == sender:
            self._see_incarnation(peer, message.target_incarnation, now_us)
            if message.probe == peer.ping and now_us - peer.pinged_us <= self.settings.probe_us:
                self.health.answered()
            relay = self._relays.take(message.probe, sender)
            if relay is not None:
                self._ack(relay.origin, relay.probe, sender, message.target_incarnation)
        else:
            self._helper_answered(sender, message, now_us)

    def tick(self, now_us: int) -> None:
        """Update all states. Call it every `tick_us`, after processing the frames that had arrived."""
        self._note_pause(now_us)
        self.health.tick(now_us)
        passed = now_us - self._tick_us
        self._tick_us = now_us
        # Only peers that are silent need this, and `_suspect` does not change it.
        isolated: bool | None = None
        for relay in self._relays.overdue(now_us):
            self._ack(relay.origin, relay.probe, relay.target, 0)
        stretch = self.health.multiplier
        for peer in self.peers.values():
            if peer.state is PeerState.LIVE:
                interval_us = peer.window.interval_us
                if now_us - peer.window.heard_us < interval_us:
                    # Fast path: the mean interval is never shorter than this, so phi is at most 0.3.
                    continue
                if peer.window.phi(now_us, stretch) >= self.settings.phi_threshold:
                    self._suspect(peer, now_us)
                elif now_us - peer.pinged_us >= interval_us:
                    self._ping(peer, now_us)
            elif peer.state in _SILENT:
                if isolated is None:
                    isolated = self.isolated
                if isolated:
                    peer.unreachable_us += passed
                if now_us >= peer.until_us:
                    self._finish_round(peer, now_us)
                if (
                    peer.state is PeerState.UNREACHABLE
                    and now_us - peer.unreachable_us >= self.settings.dead_after_us
                ):
                    peer.state = PeerState.DEAD
                    peer.returned = False
                    peer.clear_suspicion()
                    self._event(peer, EventKind.DEAD, now_us)

    # Outputs

    def messages(self) -> list[tuple[NodeId, DetectorMessage]]:
        """(receiver, message) pairs to send. They may be lost."""
        messages, self._messages = self._messages, []
        return messages

    def events(self) -> list[Event]:
        """The events since the last call, in order."""
        events, self._events = self._events, []
        return events

    def state(self, peer: NodeId) -> PeerState:
        """The state of a watched peer."""
        return self.peers[peer].state

    def phi(self, peer: NodeId, now_us: int) -> float:
        """The suspicion level of a watched peer, without regard to local health."""
        return self.peers[peer].window.phi(now_us)

    @property
    def isolated(self) -> bool:
        """Whether this node lacks contact with a majority of the nodes. Those that only this node considers
        dead count. Those that the cluster has declared dead do not: others have replaced them."""
        touch = known = int(self.node_id not in self._observers)
        for peer in self.peers.values():
            if peer.id in self._observers:
                continue
            known += not peer.buried
            touch += peer.state is PeerState.LIVE or peer.state is PeerState.SUSPECT
        return touch * 2 <= known

    # Suspicion

    def _note_pause(self, now_us: int) -> None:
        """Call this before `now_us` is stored for a peer, or a pause would shift it into the future."""
        paused = self.health.awake(now_us)
        if paused:
            self._tick_us += paused
            self._relays.shift(paused)
            for peer in self.peers.values():
                peer.shift(paused)

    def _contact(self, peer: Peer, now_us: int) -> None:
        if peer.state is PeerState.LIVE:
            peer.window.heard(now_us)
        elif peer.state is PeerState.SUSPECT:
            # The peer was only late, so the window should learn this interval.
            peer.window.heard(now_us)
            self._live(peer, now_us)
        elif peer.state is PeerState.UNREACHABLE:
            peer.window.resume(now_us)
            self._live(peer, now_us)
        else:
            peer.window.resume(now_us)
            if not peer.returned:
                peer.returned = True
                self._event(peer, EventKind.RETURNED, now_us)

    def _see_incarnation(self, peer: Peer, incarnation: int, now_us: int) -> None:
        """The peer has reported its incarnation."""
        if incarnation <= peer.incarnation:
            return
        first = peer.incarnation == 0
        peer.incarnation = incarnation
        if not first:
            peer.window.restart(now_us)
            self._event(peer, EventKind.RESTARTED, now_us)

    def _live(self, peer: Peer, now_us: int) -> None:
        peer.state = PeerState.LIVE
        peer.clear_suspicion()
        self._event(peer, EventKind.LIVE, now_us)

    def _suspect(self, peer: Peer, now_us: int) -> None:
        # If several peers are silent at the same time, the problem may be this node.
        if peer.id not in self._observers and any(
            other.state is PeerState.SUSPECT and other.id not in self._observers
            for other in self.peers.values()
        ):
            self.health.missed(now_us)
        peer.state = PeerState.SUSPECT
        peer.clear_suspicion()
        self._event(peer, EventKind.SUSPECT, now_us)
        self._start_round(peer, now_us)

    def _start_round(self, peer: Peer, now_us: int) -> None:
        """Start a round of probes, directly and through helpers. All have the same number, because any
        answer is sufficient."""
        wait_us = self.settings.probe_us * self.health.multiplier
        peer.until_us = now_us + wait_us
        probe = self._ping(peer, now_us)
        peer.probes = [*peer.probes, (probe, now_us)][-self.settings.rounds :]
        peer.asked = self._helpers(peer.id)
        request = PingRequest(probe, peer.id, wait_us, self.incarnation, self.health.score)
        self._messages.extend((helper, request) for helper in peer.asked)

    def _finish_round(self, peer: Peer, now_us: int) -> None:
        began_us = peer.probes[-1][1]
        for helper in peer.asked:
            # A healthy helper would at least have reported its failure (a missed nack in Lifeguard).
            other = self.peers.get(helper)
            if other is not None and other.state is PeerState.LIVE:
                self.health.missed(now_us)
        peer.failed = 0 if peer.vouched_us >= began_us else peer.failed + 1
        if peer.failed >= self.settings.rounds and peer.state is PeerState.SUSPECT:
            peer.state = PeerState.UNREACHABLE
            peer.unreachable_us = now_us
            self._event(peer, EventKind.UNREACHABLE, now_us)
        self._start_round(peer, now_us)

    def _helper_answered(self, helper: NodeId, ack: PingAck, now_us: int) -> None:
        """A helper has reported whether it reached a peer."""
        peer = self.peers.get(ack.target)
        if peer is None or peer.state not in _SILENT:
            return
        sent = dict(peer.probes).get(ack.probe)
        if sent is None:
            return
        if ack.probe == peer.probes[-1][0] and helper in peer.asked:
            peer.asked.remove(helper)
        if not ack.reached:
            return
        # The probe is recent, so even a lower incarnation counts. The peer's clock may have been set back.
        self._see_incarnation(peer, ack.target_incarnation, now_us)
        peer.vouched_us = max(peer.vouched_us, sent)
        peer.failed = 0
        if peer.state is PeerState.UNREACHABLE:
            peer.state = PeerState.SUSPECT
            self._event(peer, EventKind.SUSPECT, now_us)

    def _event(self, peer: Peer, kind: EventKind, now_us: int) -> None:
        self._events.append(Event(peer.id, kind, peer.incarnation, now_us))

    # Messages

    def _ping(self, peer: Peer, now_us: int) -> int:
        self._next_probe += 1
        peer.pinged_us = now_us
        peer.ping = self._next_probe
        ping = Ping(self._next_probe, self.incarnation, self.health.score)
        self._messages.append((peer.id, ping))
        return self._next_probe

    def _ack(self, to: NodeId, probe: int, target: NodeId, incarnation: int) -> None:
        ack = PingAck(probe, target, incarnation > 0, incarnation, self.health.score)
        self._messages.append((to, ack))

    def _helpers(self, target: NodeId) -> list[NodeId]:
        """Up to `helpers` random live peers."""
        live = [
            peer.id
            for peer in self.peers.values()
            if peer.state is PeerState.LIVE and peer.id != target and peer.id not in self._observers
        ]
        chosen: list[NodeId] = []
        while live and len(chosen) < self.settings.helpers:
            chosen.append(live.pop(self._rng.randrange(0, len(live))))
        return chosen

    def _relay(self, origin: NodeId, request: PingRequest, now_us: int) -> None:
        if request.target == self.node_id:
            self._ack(origin, request.probe, self.node_id, self.incarnation)
        elif request.target not in self.peers or self._relays.full:
            self._ack(origin, request.probe, request.target, 0)
        else:
            probe = self._ping(self.peers[request.target], now_us)
            self._relays.add(probe, origin, request, now_us)
