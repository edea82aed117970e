"""The cluster as the leader of the meta shard sees it. The record says how the cluster should be."""

from collections.abc import Iterable

import msgspec

from quoit.base.slots import META_SHARD
from quoit.cluster.messages import Load, OperationRequest, ShardReport
from quoit.cluster.state import ClusterState, holders
from quoit.placement.plan import Step
from quoit.placement.shard_map import ShardRange
from quoit.quorum.members import Members

__all__ = [
    "HANGS_US",
    "Observed",
    "copied",
    "current_shards",
    "fingerprint",
    "is_done",
    "members_now",
    "request_for",
]  # fmt: skip

HANGS_US = 10_000_000
"""A plan does not count on a disk whose log write takes longer than this. A shorter stall is no reason to
give up the balance."""


class Observed(msgspec.Struct, frozen=True, kw_only=True):
    """One observation of the whole cluster.

    complete     each shard's leader has reported, or the shard has had no leader for long
    shards       shard -> the newest report of its leader, the meta shard included
    silent       shards without a recent report: they have no leader
    loads        node -> its load
    lacks_loads  this node has just begun to lead, and a connected node has not reported its load yet
    connected    this node and the nodes that it can reach
    away_us      node -> how long it has been unreachable
    hot_us       node -> how long it has been overloaded
    asked        shard -> the operation that was just requested, until its leader reports it
    moves        shard -> its latest operation, if that is a move which is not done and has not failed
    backing_off  shard -> why no operation is requested yet: the last one failed
    quiet_us     how long no members have changed and no operation has run
    idle_us      how long this node has seen no job running
    same_slots_us  how long no split or merge has begun or ended
    calm_us      shard -> how long it and the one below have been small and idle enough to merge
    copied       (shard, node) -> bytes sent for the running job to create the node's replica, and the
                 exact size of the shard's data when the copy began, which is 0 until all of it was sent
    cooled       shards whose preferred leader was changed recently
    may_cool     whether the last such change is long enough ago for another one
    empty        node -> whether it has said, knowing this version of the record, that it has no replica.
                 Nodes that cannot say it are missing: they are away, or run an older release
    write_all    whether a shard commits only what all its voters have stored
    """

    complete: bool = False
    shards: dict[int, ShardReport] = {}
    silent: frozenset[int] = frozenset()
    loads: dict[int, Load] = {}
    lacks_loads: bool = False
    connected: frozenset[int] = frozenset()
    away_us: dict[int, int] = {}
    hot_us: dict[int, int] = {}
    asked: dict[int, OperationRequest] = {}
    moves: dict[int, OperationRequest] = {}
    backing_off: dict[int, str] = {}
    quiet_us: int = 0
    idle_us: int = 0
    same_slots_us: int = 0
    calm_us: dict[int, int] = {}
    copied: dict[tuple[int, int], tuple[int, int]] = {}
    cooled: frozenset[int] = frozenset()
    may_cool: bool = False
    empty: dict[int, bool] = {}
    write_all: bool = False

    @property
    def sizes(self) -> dict[int, int]:
        """Shard -> estimated bytes of one replica. A node that takes over many shards needs seconds to sample
        them. Until then, those with keys count as average shards."""
        known = [one.bytes for id, one in self.shards.items() if one.bytes and id != META_SHARD]
        mean = sum(known) // max(1, len(known))
        return {id: one.bytes or (mean if one.keys else 0) for id, one in self.shards.items()}

    @property
    def full(self) -> frozenset[int]:
        """The nodes whose disks are full."""
        return frozenset(node for node, load in self.loads.items() if load.is_full)

    @property
    def blocked(self) -> frozenset[int]:
        """The nodes that can take no copy, because their disks are full or hang."""
        return frozenset(
            node for node, load in self.loads.items() if load.is_full or load.sync_us > HANGS_US
        )

    def under_way(self) -> dict[int, OperationRequest]:
        """Shard -> its running or requested operation."""
        running = {
            shard: seen.operation
            for shard, seen in self.shards.items()
            if seen.operation is not None and shard not in self.silent
        }
        return running | self.asked


def members_now(state: ClusterState, shard: ShardRange, seen: Observed) -> Members:
    """The shard's members, or the last ones that the record knows if no leader has reported: those that the
    record wants, without the running job's unfinished steps."""
    report = seen.shards.get(shard.id)
    if report is not None:
        return report.members
    job = state.running()
    replicas = list(shard.replicas)
    for step in job.steps if job is not None else ():
        if step.shard == shard.id:
            replicas = [node for node in replicas if node != step.add]
            if step.remove and step.remove not in replicas and not _removes_leftover(state, step):
                replicas.append(step.remove)
    return Members(tuple(replicas))


def _removes_leftover(state: ClusterState, step: Step) -> bool:
    """Whether this step of the running job only removes what an interrupted move has left, usually a learner.
    A plan that took it for a voter would drop another replica without a replacement. False after a split or
    a merge, because the job then no longer knows the voters with which it began."""
    job = state.running()
    if job is None or step.add:
        return False
    return any(one.id == step.shard and step.remove not in one.replicas for one in job.before)


def current_shards(state: ClusterState, seen: Observed) -> tuple[ShardRange, ...]:
    """The shards with their present voters, in the recorded order of preference."""
    shards = []
    for shard in state.shards:
        voters = members_now(state, shard, seen).voters
        order = [node for node in shard.replicas if node in voters]
        order += [node for node in voters if node not in order]
        shards.append(ShardRange(shard.id, shard.slot_low, shard.slot_high, tuple(order)))
    return tuple(shards)


def fingerprint(state: ClusterState) -> str:
    """What a plan depends on: the nodes that can hold replicas, the replication factor and the shards."""
    nodes = ",".join(f"{one.id}:{one.zone}:{one.weight:g}" for one in holders(state))
    ids = _ranges(sorted(shard.id for shard in state.shards))
    return f"factor={state.settings.replication_factor} nodes={nodes} shards={ids}"


def _ranges(ids: list[int]) -> str:
    """The ids in a short form, such as 0-7,9."""
    parts: list[list[int]] = []
    for shard in ids:
        if parts and parts[-1][1] == shard - 1:
            parts[-1][1] = shard
        else:
            parts.append([shard, shard])
    return ",".join(f"{low}-{high}" if low != high else str(low) for low, high in parts)


def copied(steps: Iterable[Step], seen: Observed) -> tuple[int, int]:
    """Bytes sent for these steps, and the bytes that were necessary (see `Observed`)."""
    copies = [seen.copied.get((step.shard, step.add), (0, 0)) for step in steps]
    return sum(sent for sent, _ in copies), sum(size for _, size in copies)


def is_done(step: Step, members: Members) -> bool:
    """Whether the shard's members are as the step wants them. No other record of progress is kept."""
    added = not step.add or step.add in members.voters
    return added and (not step.remove or step.remove not in members.everyone)


def request_for(step: Step, report: ShardReport) -> OperationRequest:
    """The operation that finishes a step which is not done."""
    members, index = report.members, report.index
    if step.add and step.add not in members.voters:
        if step.remove and step.remove in members.everyone:
            return OperationRequest("move", step.shard, step.add, step.remove, index)
        return OperationRequest("add-replica", step.shard, step.add, 0, index)
    return OperationRequest("remove-replica", step.shard, step.remove, 0, index)
