"""Which moves may begin now, and in which order: the steps of a job, and those of the meta shard.

A move waits while its nodes are away, busy or full, and while its shard needs the replica that it removes.
"""

from collections.abc import Iterable
from functools import lru_cache
from itertools import product

import msgspec

from quoit.base import words
from quoit.base.slots import META_SHARD
from quoit.cluster.decision import Decision
from quoit.cluster.messages import KEEPING_UP, UNCOMMITTED, OperationRequest, ShardReport
from quoit.cluster.observed import (
    Observed,
    request_for,
)
from quoit.cluster.planning import cancel_job
from quoit.cluster.state import (
    DECOMMISSIONING,
    ClusterState,
    holders,
    wanted_replicas,
)
from quoit.placement.assign import assign
from quoit.placement.full import avoid_full
from quoit.placement.plan import Step, crosses_zones
from quoit.placement.ring import NodeInfo
from quoit.placement.shard_map import shard_name
from quoit.quorum.members import Members

__all__ = ["SUPERSEDED", "begin_steps", "is_blocked", "place_meta"]

SUPERSEDED = "superseded"
"""How the reason of a job begins that was cancelled for a new plan."""
_TOO_FEW = "has too few replicas that can be reached"


def begin_steps(state: ClusterState, seen: Observed, left: list[Step], out: Decision) -> None:
    """Request the operations that may begin now, in order: one at a time for each shard and for each pair
    of nodes."""
    under_way = {
        shard: request for shard, request in seen.under_way().items() if shard != META_SHARD
    }  # fmt: skip
    pairs = {request.pair for request in under_way.values()}
    count = sum(not _only_waits(state, seen, request) for request in under_way.values())
    busy = set(under_way)
    leaving = {node.id for node in state.nodes if node.state == DECOMMISSIONING}
    outdated = 0
    slow: list[OperationRequest] = []
    for step in sorted(left, key=lambda step: (_is_stalled(seen, step), _turn(state, seen, step))):
        if step.shard in busy:
            continue
        busy.add(step.shard)  # its later steps wait for this one
        may_wait = not _is_nearly_done(seen, step)
        if may_wait and count >= state.settings.rebalance_moves:
            running = words.count(count, "operation is", "operations are")
            out.why.append(f"{running} under way (rebalance_moves)")
            return
        report = seen.shards.get(step.shard)
        if report is None or step.shard in seen.silent:
            out.why.append(f"shard {step.shard} has no leader")
            continue
        request = request_for(step, report)
        if request.pair in pairs or is_blocked(step.shard, report, seen, out):
            continue
        # A node that has to go may be slow for good.
        must_go = step.remove in leaving or step.remove in report.members.learners
        source = 0 if must_go else step.remove
        resumes = step.add in report.members.learners and step.add not in seen.blocked
        nodes = (report.leader, 0 if resumes else step.add, source)
        if may_wait and _paused(state, seen, nodes, out):
            continue
        if step.add and step.add not in seen.connected and request.kind != "remove-replica":
            out.why.append(f"node {step.add} is not connected")
            continue
        load = seen.loads.get(step.add)
        if load is not None and load.is_full and request.kind != "remove-replica":
            # Operations that fail after half a minute would leave no time for the others.
            out.why.append(f"node {step.add}'s disk is full")
            continue
        if request.kind == "remove-replica" and not _can_lose(
            state, seen, request.node, report.members
        ):
            outdated += _is_outdated(state, seen, step.shard, left)
            if outdated == len(left) and not under_way:
                reason = (
                    f"{SUPERSEDED}: shard {step.shard} has fewer replicas than the plan assumed"
                )
                out.propose(state, cancel_job(state, seen, state.jobs[-1].id, reason))
                return
            out.why.append(f"shard {step.shard} {_TOO_FEW}")
            busy.discard(step.shard)  # A later step may bring the replica that is missing.
            continue
        if resumes and _paused(state, seen, (step.add,), out):
            slow.append(request)
            continue
        out.requests.append(request)
        pairs.add(request.pair)
        count += 1
    # A slow learner can catch up when clients write less. That may take long, so other moves go first. But
    # slow learners cannot wait for each other, because leaders of older releases never report KEEPING_UP.
    targets = {request.node for request in (*slow, *under_way.values())}
    lagging = {node for node in targets if _paused(state, seen, (node,), Decision())}
    limit = state.settings.rebalance_moves if all(step.add in lagging for step in left) else 1
    for request in slow:
        if count < limit and request.pair not in pairs:
            out.requests.append(request)
            pairs.add(request.pair)
            count += 1


def _only_waits(state: ClusterState, seen: Observed, request: OperationRequest) -> bool:
    """Whether the operation has copied the data to a node that is too slow to become a voter. That can last
    for ever, so it does not count towards `rebalance_moves`."""
    report = seen.shards.get(request.shard)
    lags = report is not None and report.waits_for == KEEPING_UP
    return lags and _paused(state, seen, (request.node,), Decision())


def _is_nearly_done(seen: Observed, step: Step) -> bool:
    """Whether a move only has to remove its old replica, and the other voters can store entries. That copies
    nothing, and until then one zone may have half of the votes."""
    report = seen.shards.get(step.shard)
    voters = report.members.voters if report is not None else ()
    return step.add in voters and seen.blocked.isdisjoint(set(voters) - {step.remove})


def _is_stalled(seen: Observed, step: Step) -> bool:
    """Whether the step's shard committed nothing for its last operation. The next one may take half a minute
    to fail, too, so other shards go first."""
    report = seen.shards.get(step.shard)
    return report is not None and report.failure[1] == UNCOMMITTED


def _turn(state: ClusterState, seen: Observed, step: Step) -> int:
    """The sort key of a step. Moves that are nearly done go first. Leftover learners are removed next,
    because they only take up space. Voters without a replacement are removed last, unless they crowd a
    zone."""
    if step.add:
        return -1 if _is_nearly_done(seen, step) else 1
    report = seen.shards.get(step.shard)
    if report is not None and step.remove in report.members.learners:
        return 0
    if report is not None and _crowds_zone(state, seen, step.remove, report.members.voters):
        return 0
    return 2 + _health(state, seen, step.remove)


def _crowds_zone(state: ClusterState, seen: Observed, node: int, voters: tuple[int, ...]) -> bool:
    """Whether `node` is a voter too many among healthy ones, and the only reason why the loss of a zone would
    stop the shard. An interrupted move leaves such a voter."""

    def needs_one_zone(nodes: Iterable[int]) -> bool:
        zones = [state.zones.get(one) for one in nodes]
        return 2 * max(map(zones.count, zones)) >= len(zones)

    return (
        len(voters) > state.settings.replication_factor
        and needs_one_zone(voters)
        and not needs_one_zone(one for one in voters if one != node)
        and all(_health(state, seen, one) == 2 for one in voters)
    )


def _health(state: ClusterState, seen: Observed, node: int) -> int:
    """0 if the node is away, 1 if its disk is slow, hangs or is full, otherwise 2. A shard gives up its
    replicas in this order, because its leader removes no healthy one that the quorum needs."""
    if node not in seen.connected:
        return 0
    load, limit = seen.loads.get(node), state.settings.rebalance_latency_ms * 1000
    return 1 if load is not None and (load.is_full or load.sync_us > limit) else 2


def _is_outdated(state: ClusterState, seen: Observed, shard: int, left: list[Step]) -> bool:
    """Whether a replica that one of the last steps of a job should remove has to stay for good. An operation
    of an earlier job may have removed another one after this job was planned. And if the shard had no leader
    then, the job may have counted a voter that does not exist, or overlooked one on a lost node, which a new
    plan would replace."""
    voters = seen.shards[shard].members.voters
    away = set(voters) - seen.connected
    planned = {step.remove for step in left if step.shard == shard}
    if away & planned and len(voters) <= wanted_replicas(state):
        return True
    allowed = {node.id for node in holders(state)}
    if len(allowed) < state.settings.replication_factor:
        return not away  # A new plan might keep the lost voter, too.
    return away.isdisjoint(allowed | planned)


def is_blocked(shard: int, report: ShardReport, seen: Observed, out: Decision) -> bool:
    """Whether no operation on the shard can begin now. The reason is added to `out.why`."""
    reason = seen.backing_off.get(shard, "")
    if not reason and report.leader not in seen.connected:
        reason = f"node {report.leader}, its leader, is not connected"
    if reason:
        out.why.append(f"{words.shard_text(shard)}: {reason}")
    return bool(reason)


def _paused(
    state: ClusterState, seen: Observed, nodes: tuple[int, ...], out: Decision
) -> bool:  # fmt: skip
    """Whether one of these nodes is too busy for a move. The reason is added to `out.why`."""
    limit = state.settings.rebalance_latency_ms * 1000
    for node in nodes:
        load = seen.loads.get(node)
        if node in seen.connected and load is not None and load.worst_us > limit:
            what = "log syncs" if load.sync_us >= load.lag_us else "turns"
            took = load.worst_us // 1000
            out.why.append(
                f"paused: node {node}'s {what} take {took} ms (rebalance_latency_ms is {limit // 1000})"
            )
            return True
    return False


def _can_lose(state: ClusterState, seen: Observed, node: int, members: Members) -> bool:
    """Whether the shard keeps enough reachable replicas without the one on `node`: as many as it should
    have, and a majority of the remaining voters. An unreachable voter may go as soon as enough others exist.
    A plan does not ensure that, because it may have started from voters that the shard no longer had."""
    if node in members.learners:
        return True
    wanted = wanted_replicas(state)
    if node not in seen.connected:
        return len(members.voters) > wanted
    left = sum(voter in seen.connected for voter in members.voters if voter != node)
    return left >= wanted and 2 * left > len(members.voters) - 1


# The meta shard


@lru_cache(maxsize=16)
def _meta_target(
    nodes: tuple[NodeInfo, ...], factor: int, voters: tuple[int, ...]
) -> tuple[int, ...]:
    return assign([shard_name(META_SHARD)], nodes, factor, [voters])[0]


def place_meta(state: ClusterState, seen: Observed, out: Decision) -> None:
    """Place the replicas of the meta shard. It has no job: one change at a time leads to the replication
    factor."""
    report = seen.shards.get(META_SHARD)
    # Weights describe how much data a node can hold. The record is small, so they do not matter here.
    nodes = tuple(msgspec.structs.replace(node, weight=1.0) for node in holders(state))
    if report is None or not nodes or META_SHARD in seen.under_way():
        return
    factor = state.settings.replication_factor
    voters = report.members.voters
    target = _meta_target(nodes, min(factor, len(nodes)), voters)
    full, away = seen.blocked, {node.id for node in nodes} - seen.connected
    (target,) = avoid_full([voters], [target], nodes, full, away)
    add = [node for node in target if node not in voters]
    remove = [node for node in voters if node not in target]
    leftover = [node for node in report.members.learners if node not in target]
    leftover += [node for node in remove if _crowds_zone(state, seen, node, voters)]
    if leftover:
        # As in a job, these go first, because a change of the voters may have to wait for a node.
        add, remove = [], leftover
    if not add and not remove:
        return
    ranks = {
        Step(META_SHARD, new, old, 0): (
            new in full, new in away, _health(state, seen, old),
            crosses_zones(new, old, add, remove, state.zones),
        )
        for new, old in product(add or [0], remove or [0])
    }  # fmt: skip
    step = min(ranks, key=ranks.__getitem__)
    if not add and step.remove in voters:
        if len(voters) <= factor:
            return
        if not _can_lose(state, seen, step.remove, report.members):
            out.why.append(f"{words.shard_text(META_SHARD)} {_TOO_FEW}")
            return
    if is_blocked(META_SHARD, report, seen, out):
        return
    if step.add and step.add not in seen.connected:
        out.why.append(f"{words.shard_text(META_SHARD)}: node {step.add} is not connected")
        return
    out.requests.append(request_for(step, report))
