"""The settings of one replica's agreement core."""

import msgspec

from quoit.base import limits
from quoit.base.check import invariant
from quoit.base.ids import NodeId
from quoit.quorum.members import MODES

__all__ = ["CoreConfig"]


class CoreConfig(msgspec.Struct, frozen=True, kw_only=True):
    """Times are in microseconds. Invariant: heartbeat_us is well below election_timeout_us, so that one
    lost heartbeat does not start an election."""

    node_id: NodeId
    quorum: str = "majority"
    """How many replicas must accept a write, see `members.quorums`. Raft always takes a majority."""
    election_timeout_us: int = 300_000
    """T: a replica campaigns after hearing no leader for T to 2T, and supports no other leader for T
    after it heard one."""
    heartbeat_us: int = 60_000
    lease_enabled: bool = True
    lease_us: int = 0
    """How long a leader's lease lasts, before the safety margin is taken off. It is the same on all nodes,
    and no election time-out may be shorter. 0: as long as this node's election time-out."""
    drift_ppm: int = 10_000
    """How much faster or slower than real time any node's clock may run, in millionths."""
    append_bytes_max: int = msgspec.field(default_factory=lambda: limits.APPEND_BYTES_MAX)
    """The most data that one message to a follower carries; a larger entry is sent alone."""
    inflight_appends_max: int = 64
    """How many messages with entries may be unanswered per follower."""
    cache_bytes_max: int = msgspec.field(default_factory=lambda: limits.LOG_CACHE_BYTES_MAX)
    """How much of the newest entries stays in memory for slow followers, once durable and applied."""
    committed_bytes_max: int = 4 * limits.BATCH_BYTES_MAX
    """The most data that one Ready hands out to be applied, except for a leader's own entries."""

    def __post_init__(self) -> None:
        """Refuse settings under which the protocols are not safe or cannot make progress."""
        invariant(0 < self.node_id < 1 << 16, "a node's id fits into a ballot", id=self.node_id)
        invariant(self.quorum in MODES, "a known kind of quorum", quorum=self.quorum)
        invariant(
            0 < 2 * self.heartbeat_us <= self.election_timeout_us,
            "two heartbeats fit into an election time-out",
            heartbeat_us=self.heartbeat_us, election_timeout_us=self.election_timeout_us,
        )  # fmt: skip
        invariant(0 <= 2 * self.drift_ppm < 1_000_000, "drift bound", ppm=self.drift_ppm)
        invariant(
            0 <= self.lease_us <= self.election_timeout_us,
            "a lease ends before a voter that supports it may elect another leader",
            lease_us=self.lease_us, election_timeout_us=self.election_timeout_us,
        )  # fmt: skip
        invariant(self.inflight_appends_max > 0, "entries must be able to leave")
