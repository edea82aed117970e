"""The state of one peer in the detector, and the events about it."""

from enum import Enum

import msgspec

from quoit.base.ids import NodeId
from quoit.detector.phi import ArrivalWindow

__all__ = ["Event", "EventKind", "Peer", "PeerState"]


class PeerState(Enum):
    """This node's view of a peer."""

    LIVE = "live"
    SUSPECT = "suspect"
    """This node has not heard the peer for too long. The peer stays suspect while only others reach it."""
    UNREACHABLE = "unreachable"
    """Neither this node nor any helper can reach the peer. It may still be running."""
    DEAD = "dead"
    """Unreachable for `dead_after_us`. The peer stays dead until it is readmitted, even if it returns."""


class EventKind(Enum):
    """The kind of an event. Most are named after the peer's new state."""

    LIVE = "live"
    """The peer was heard again or readmitted."""
    SUSPECT = "suspect"
    UNREACHABLE = "unreachable"
    DEAD = "dead"
    """The cluster may rebuild the peer's replicas on other nodes."""
    RETURNED = "returned"
    """A dead peer was heard. Bring it up to date or remove it, then call `readmit` or `remove_peer`."""
    RESTARTED = "restarted"
    """The peer's process has restarted. Messages to its earlier run may be lost."""


class Event(msgspec.Struct, frozen=True):
    """A change of a peer."""

    peer: NodeId
    kind: EventKind
    incarnation: int
    """The peer's newest known incarnation, or 0."""
    at_us: int


class Peer:
    """The state of one peer. Times are those of this node's clock.

    buried          the cluster considers it dead, not only this node
    unreachable_us  when it became unreachable; this node's own pauses and isolation postpone it
    vouched_us      when the last probe was sent that reached it through a helper; 0 if none did so far
    ping, pinged_us  number and time of the last ping
    until_us        end of the current round of probes
    failed          number of consecutive rounds without an answer
    probes          (probe, time) of the latest rounds
    asked           helpers of the current round that have not answered yet
    """

    __slots__ = (
        "asked", "buried", "failed", "health", "id", "incarnation", "ping", "pinged_us", "probes", "returned",
        "state", "unreachable_us", "until_us", "vouched_us", "window",
    )  # fmt: skip

    def __init__(self, peer: NodeId, window: ArrivalWindow) -> None:
        self.id = peer
        self.window = window
        self.state = PeerState.LIVE
        self.incarnation = 0
        self.health = 0
        self.returned = False
        self.buried = False
        self.unreachable_us = 0
        self.ping = 0
        self.pinged_us = 0
        self.clear_suspicion()

    def clear_suspicion(self) -> None:
        """Reset the state of the suspicion."""
        self.failed = 0
        self.until_us = 0
        self.vouched_us = 0
        self.probes: list[tuple[int, int]] = []
        self.asked: list[NodeId] = []

    def shift(self, by_us: int) -> None:
        """This node was paused for `by_us`, which must not count against the peer."""
        self.window.shift(by_us)
        self.unreachable_us += by_us
        self.until_us += by_us
