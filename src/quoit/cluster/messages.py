"""Messages between the leaders of shards and the leader of the meta shard."""

import msgspec

from quoit.node.services.snapshots import Copy
from quoit.quorum.members import Members

__all__ = [
    "BEHIND_SPLIT",
    "KEEPING_UP",
    "UNCOMMITTED",
    "Load",
    "NodeReport",
    "OperationRequest",
    "ShardReport",
]

UNCOMMITTED = "too few replicas have stored the change of members; it may still take effect"
"""The failure of an operation on a shard that has a leader, but commits nothing."""
BEHIND_SPLIT = "the shard's split or merge has not ended in time; repeat the request later"
"""The same, if the operation has no change in the log. Reports say UNCOMMITTED instead, because the meta
shard's leader recognizes a stalled shard by that text, also in older releases."""
KEEPING_UP = "the new replica to keep up with the writes"
"""What an operation waits for if its learner has had the data for half a minute. Older releases do not say
it."""


class OperationRequest(msgspec.Struct, frozen=True, array_like=True, tag=140):
    """The leader of the meta shard asks a shard's leader to change its members (see
    `membership.Request`).

    `index` is the log index of the members that the sender saw. If they have changed since, the request
    is ignored, so a late or repeated one does nothing. The next report is the answer.
    """

    kind: str
    shard: int
    node: int
    source: int = 0
    index: int = 0

    @property
    def pair(self) -> tuple[int, int]:
        """(node that loses a replica, node that gets one); 0 where there is none."""
        if self.kind == "remove-replica":
            return (self.node, 0)
        return (self.source, self.node)


class Load(msgspec.Struct, frozen=True, array_like=True):
    """How busy a node is: the duration of its slowest log write and the delay of its latest tick, both
    from the last second."""

    sync_us: int = 0
    lag_us: int = 0
    is_full: bool = False
    """Whether the node's disk is full, so that it takes no copy. Older releases do not say it."""

    @property
    def worst_us(self) -> int:
        return max(self.sync_us, self.lag_us)


class ShardReport(msgspec.Struct, frozen=True, array_like=True):
    """What a shard's leader reports. `members` are those that the log entry at `index` made, as applied."""

    members: Members
    index: int = 0
    leader: int = 0
    term: int = 0
    operation: OperationRequest | None = None
    """The running change of members, whoever requested it."""
    waits_for: str = ""
    """What that change is waiting for."""
    failure: tuple[int, str] = (0, "")
    """Id of the newest operation that has ended, and why it failed; the text is empty if it did not."""
    keys: int = 0
    bytes: int = 0
    """Estimate of one replica's data (reports.py)."""
    ops: float = 0.0
    """Commands per second."""
    slots: tuple[int, int] = (0, 0)
    """The first and the last slot."""
    epoch: int = 0
    """When the shard got these slots (shard/state.py)."""
    middle: int = 0
    """The slot at which a split would halve the load; 0 if most of it comes from one slot."""


class NodeReport(msgspec.Struct, frozen=True, array_like=True, tag=142):
    """A node's load, the shards that it leads, and what it has copied for the running job. The leader of
    the meta shard gets one every second, and whenever an operation begins or ends."""

    load: Load
    shards: dict[int, ShardReport]
    job: int = 0
    copies: list[Copy] = []
    version: int = -1
    """The version of the sender's copy of the record when it made this report; -1 if it runs release 6bffdb3,
    which does not report this and the next field."""
    replicas: int = 0
    """How many replicas the sender has, of whichever state, including those that a split will create
    unless their shards have removed it."""
    connected: tuple[int, ...] | None = None
    """The peers that have accepted the sender's connection; None if it runs build 86ac28cd or older."""
