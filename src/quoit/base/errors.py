"""The exceptions of quoit, grouped by who is at fault.

QuoitError
├── BadRequest            the caller, who must change the request before repeating it
├── ClusterState          nobody; this is normal in a running cluster
│   ├── NotLeader         certainly not applied; ask `leader` instead (0: unknown)
│   └── Overloaded        certainly not applied, because of a limit; try again later
├── WorldFault            the disk, the network or a peer
│   ├── DiskFault         a write or sync failed; the node stops and never repeats the sync
│   │   └── DiskFull      the disk has no room left
│   ├── Corruption        synced bytes have changed; the node never uses them
│   │   ├── DataLost      the only copy of some acknowledged writes is gone; somebody has to accept that
│   │   ├── EngineDamaged the engine's files are damaged; copies from the peers replace them
│   │   └── Diverged      a replica's data differ from those of its peers after the same entries
│   └── PeerFault         a peer violated the protocol; the node closes its connection
└── InvariantViolated     quoit itself; the node stops because of the bug
"""

__all__ = [
    "UNREADABLE_TLS_FILE",
    "BadRequest",
    "ClusterState",
    "Corruption",
    "DataLost",
    "DiskFault",
    "DiskFull",
    "Diverged",
    "EngineDamaged",
    "InvariantViolated",
    "NotLeader",
    "Overloaded",
    "PeerFault",
    "QuoitError",
    "WorldFault",
]

UNREADABLE_TLS_FILE = "cannot read the TLS file"
"""The beginning of a client's error about its own files. The command line recognizes the error by it."""


class QuoitError(Exception):
    """Base class of all exceptions here. The message says what happened and what to do next."""


class BadRequest(QuoitError):
    """The request is invalid."""


class ClusterState(QuoitError):
    """The cluster cannot run the request now. It was certainly not applied."""


class NotLeader(ClusterState):
    """This replica does not lead the shard. `leader` may be outdated, and is 0 if it is unknown."""

    def __init__(self, leader: int = 0) -> None:
        super().__init__(f"not the leader of this shard (leader: node {leader or 'unknown'})")
        self.leader = leader


class Overloaded(ClusterState):
    """A bounded queue is full."""


class WorldFault(QuoitError):
    """The disk, the network or a peer failed."""


class DiskFault(WorldFault):
    """A write or a sync failed. The node stops, because it cannot know which data are on the disk."""


class DiskFull(DiskFault):
    """The disk has no room left."""


class Corruption(WorldFault):
    """Synced bytes have a wrong checksum or are in a wrong place."""


class DataLost(Corruption):
    """The log lacks writes that only this node had. It does not start before somebody has accepted the loss
    (`quoit repair`)."""


class EngineDamaged(Corruption):
    """The engine's files are damaged or missing. They are never repaired in place, for the
    reasons in docs/decisions.md."""


class Diverged(Corruption):
    """This replica's data differ from those of its peers at the same applied index."""


class PeerFault(WorldFault):
    """A peer violated the protocol."""


class InvariantViolated(QuoitError):
    """There is a bug in quoit. The node stops, because it must not continue in an invalid state."""
