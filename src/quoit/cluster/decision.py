"""What the rebalancer does next. decide.py fills it in."""

import msgspec

from quoit.cluster.changes import (
    Change,
    Guarded,
    Plain,
)
from quoit.cluster.messages import OperationRequest
from quoit.cluster.splits import (
    MergeRequest,
    SplitRequest,
)
from quoit.cluster.state import (
    ClusterState,
)

__all__ = ["Decision"]


class Decision(msgspec.Struct):
    """What to do now.

    change    the change of the record to propose
    requests  operations to request from the shards' leaders
    slots     splits and merges to request from them
    why       what holds up the job or the plan, as text for people
    cooled    the shard whose leadership the change moves away from an overloaded node; -1 if none
    """

    change: Change | None = None
    requests: list[OperationRequest] = []
    slots: list[SplitRequest | MergeRequest] = []
    why: list[str] = []
    cooled: int = -1

    def propose(self, state: ClusterState, change: Plain) -> None:
        """Propose `change` unless another one was chosen already. It is refused if the state changes
        first."""
        if self.change is None:
            self.change = Guarded(state.version, change)
