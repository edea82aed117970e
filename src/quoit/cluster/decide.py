"""The rebalancer's decisions: the next change of the record, and the next requests to the shards'
leaders.

These functions compare where replicas should be with where they are, and need no memory. A step is done
when the shard's members say so, a job ends when its steps are done, and a plan is due when the last one
was made for other nodes. A new leader of the meta shard therefore decides as its predecessor would have.
"""

from collections.abc import Iterable
from functools import lru_cache
from itertools import product

import msgspec

from quoit.base import words
from quoit.base.slots import META_SHARD
from quoit.cluster.changes import (
    Change,
    EndJob,
    Guarded,
    PlaceShards,
    Plain,
    Progress,
    SetState,
)
from quoit.cluster.messages import KEEPING_UP, UNCOMMITTED, OperationRequest, ShardReport
from quoit.cluster.observed import (
    Observed,
    copied,
    current_shards,
    fingerprint,
    is_done,
    members_now,
    request_for,
)
from quoit.cluster.planning import begin_plan, begin_revert, cancel_job, kept, preview
from quoit.cluster.splits import (
    MergeRequest,
    SplitRequest,
    growth,
    merges_to_request,
    needed_change,
    next_change,
    splits_to_request,
)
from quoit.cluster.state import (
    DEAD,
    DECOMMISSIONING,
    HOLDERS,
    JOINING,
    LIVE,
    REMOVED,
    ClusterState,
    Job,
    holders,
)
from quoit.placement.assign import assign
from quoit.placement.full import avoid_full
from quoit.placement.plan import Step, crosses_zones
from quoit.placement.ring import NodeInfo
from quoit.placement.shard_map import ShardRange, shard_name
from quoit.quorum.members import Members

__all__ = [
    "Decision", "begin_plan", "begin_revert", "decide", "kept", "preferred_leader", "preview", "undecided",
]  # fmt: skip

HOT_US = 10_000_000
"""How long a node must be overloaded before a leadership moves away from it."""
_QUIET_US = 5_000_000
"""How long members that an operator changed must stay the same before the record adopts them."""
_SPLIT_US = 60_000_000
"""How long a plan for new nodes waits for one split or merge. To count ten million keys takes that long."""

_SUPERSEDED = "superseded"
"""How the reason of a job begins that was cancelled for a new plan."""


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


def decide(state: ClusterState, seen: Observed) -> Decision:
    """The next change, if there is one, and the operations to request."""
    out = Decision()
    if not state.nodes:
        return out
    _declare_dead(state, seen, out)
    _give_up_joining(state, seen, out)
    out.slots = [*splits_to_request(state, seen), *merges_to_request(state, seen)]
    if (change := next_change(state, seen)) is not None:
        out.propose(state, change)
    if not seen.complete:
        out.why.append("the leaders of some shards have not reported yet")
        return out
    _place_meta(state, seen, out)
    job = state.running()
    if job is None:
        _decide_without_job(state, seen, out)
    else:
        _advance_job(state, seen, job, out)
        if seen.quiet_us >= _QUIET_US:
            # The remaining steps may wait for long, for instance for a node with a full disk.
            _remove_empty(state, seen, out)
            _finish_move(state, seen, out, but=[step.shard for step in job.steps])
    _relieve_hot_leader(state, seen, out)
    return out


def preferred_leader(state: ClusterState, shard: int, members: Members, up: set[int]) -> int:
    """The node that should lead the shard: its first replica, in the recorded order, that votes, is `up`
    and is live in the record. Without one, the first voter that is live, then the first voter. The meta
    shard has no recorded order and uses that of its members. Nodes in `lead_zones` come before all others."""
    recorded = state.shard(shard)
    order = (*(recorded.replicas if recorded is not None else ()), *members.voters)
    not_live = {node.id for node in state.nodes if node.state != LIVE}
    for node in sorted(order, key=lambda node: node not in state.in_lead_zones):
        if node in members.voters and node in up and node not in not_live:
            return node
    return next((node for node in members.voters if node not in not_live), members.voters[0])


# Nodes


def _declare_dead(state: ClusterState, seen: Observed, out: Decision) -> None:
    """Declare a node dead after `dead_after_s`, but only while this node reaches at least half of the
    nodes, not counting observers. Otherwise this node is more likely the one that is cut off."""
    holding = [node for node in state.nodes if node.is_holder]
    reachable = sum(node.id in seen.connected for node in holding)
    if 2 * reachable < len(holding):
        return
    observers = [node for node in state.nodes if node.observer and node.state in HOLDERS]
    for node in holding + observers if len(holding) > 1 else observers:
        away = seen.away_us.get(node.id, 0)
        if node.id not in seen.connected and away >= state.settings.dead_after_s * 1_000_000:
            out.propose(state, SetState(node.id, DEAD))
            return


def _give_up_joining(state: ClusterState, seen: Observed, out: Decision) -> None:
    """Remove a node that got a number but did not connect within `dead_after_s`. Until then, it can be
    started again under the same number."""
    for node in state.nodes:
        away = seen.away_us.get(node.id, 0)
        if (
            node.state == JOINING
            and node.id not in seen.connected
            and away >= state.settings.dead_after_s * 1_000_000
        ):
            out.propose(state, SetState(node.id, REMOVED))
            return


def _remove_empty(state: ClusterState, seen: Observed, out: Decision) -> None:
    """Remove a decommissioned node that has no replicas left.

    Its data are lost then, so it has to say itself that it has none: neither the record nor the reports of
    the shards' leaders know a shard that a split has just created. If it cannot say that, every shard must
    have a leader."""
    going = [node.id for node in state.nodes if node.state == DECOMMISSIONING]
    if not going or META_SHARD not in seen.shards:
        return
    if state.splits or state.merges:
        out.why.append("no node is removed while a shard is being split or merged")
        return
    silent = [
        id
        for id in (META_SHARD, *(shard.id for shard in state.shards))
        if id not in seen.shards or id in seen.silent
    ]
    occupied = {node for report in seen.shards.values() for node in report.members.everyone}
    occupied |= {node for shard in state.shards for node in shard.replicas}
    occupied |= {
        node for request in seen.under_way().values() for node in (request.node, request.source)
    }
    for node in going:
        if node in occupied:
            able, factor = len(holders(state)), state.settings.replication_factor
            if able < factor and state.running() is None and node not in state.observers:
                out.why.append(
                    f"node {node} keeps its replicas, because only {words.count(able, 'other node')} could "
                    f"have them and replication_factor is {factor}; add a node"
                )
            continue
        if seen.empty.get(node, not silent):
            out.propose(state, SetState(node, REMOVED))
            return
        if node in seen.empty:
            out.why.append(f"node {node} has not confirmed yet that it has no replicas")
        else:
            out.why.append(
                f"node {node} may have data of {words.shard_text(silent[0])}, which has no leader"
            )


# Without a job


def _decide_without_job(state: ClusterState, seen: Observed, out: Decision) -> None:
    _remove_empty(state, seen, out)
    if out.change is not None:
        return
    under_way = [shard for shard in seen.under_way() if shard != META_SHARD]
    if _is_due(state, seen):
        if _finish_move(state, seen, out):
            return
        if under_way:
            out.why.append(f"an operation on shard {under_way[0]} is under way")
        elif not _splits_first(state, seen, out) and not seen.lacks_loads:
            # Without all loads, the plan might count on a disk that hangs.
            out.change = begin_plan(state, seen)
        return
    if seen.quiet_us < _QUIET_US or _finish_move(state, seen, out) or under_way:
        return
    shards = current_shards(state, seen)
    if [set(shard.replicas) for shard in shards] != [set(shard.replicas) for shard in state.shards]:
        out.propose(state, PlaceShards(shards))
        return
    if not _remove_learner(state, seen, out) and (change := needed_change(state, seen)) is not None:
        out.propose(state, change)


def _finish_move(
    state: ClusterState, seen: Observed, out: Decision, but: Iterable[int] = ()
) -> bool:
    """Finish a move whose old and new replicas both vote, except in the shards `but`. False if there is none
    that can go on now.

    A leader that moves its own replica leaves the last step to its successor. If the job or the command has
    ended meanwhile, nobody asks for that step, and one zone may keep half of the voters."""
    skipped = {META_SHARD, *but, *seen.silent, *seen.under_way()}
    skipped.update(request.shard for request in out.requests)
    for shard, move in seen.moves.items():
        report, node = seen.shards[shard], state.node(move.node)
        if shard in skipped or node is None or not node.is_holder:
            continue
        voters = report.members.voters
        has_extra = node.id in voters and len(voters) > state.settings.replication_factor
        if has_extra and seen.connected.issuperset(set(voters) - {move.source}):
            out.requests.append(msgspec.structs.replace(move, index=report.index))
            return True
    return False


def _remove_learner(state: ClusterState, seen: Observed, out: Decision) -> bool:
    """Remove a learner that an interrupted operation has left behind. False if there is none."""
    for shard in state.shards:
        report = seen.shards.get(shard.id)
        if report is None or shard.id in seen.silent or not report.members.learners:
            continue
        if not _is_blocked(shard.id, report, seen, out):
            node = report.members.learners[0]
            out.requests.append(OperationRequest("remove-replica", shard.id, node, 0, report.index))
            return True
    return False


def _splits_first(state: ClusterState, seen: Observed, out: Decision) -> bool:
    """Whether new nodes need more shards before anything moves. After a split, both halves would have to move
    again. This does not hold up the replacement of lost replicas, and a split that gets stuck is no reason
    to wait, either."""
    allowed = {node.id for node in holders(state)}
    enough = min(state.settings.replication_factor, len(allowed))
    if any(
        len(allowed.intersection(members_now(state, shard, seen).voters)) < enough
        for shard in state.shards
    ):
        return False
    if state.splits or state.merges:
        if seen.same_slots_us >= _SPLIT_US:
            return False
        out.why.append("the new nodes wait until no shard is being split or merged")
        # A shard with learners cannot be split.
        _remove_learner(state, seen, out)
        return True
    change = growth(state, seen)
    if change is None:
        return False
    out.propose(state, change)
    return True


def _is_due(state: ClusterState, seen: Observed) -> bool:
    """Whether the newest plan was made for other nodes or shards or did not reach its aim, and the next one
    may begin by itself."""
    if not holders(state):
        return False
    if fingerprint(state) == state.placed_for:
        return _is_stranded(state, seen)
    return state.settings.rebalance or _leaving(state, seen)


def undecided(state: ClusterState, seen: Observed) -> str:
    """Why a job may soon begin by itself or a decommissioned node is not removed yet, for a time when no job
    runs. "" if nothing will happen until the nodes change or somebody asks for it."""
    joining = [node.name for node in state.nodes if node.state == JOINING and not node.observer]
    if joining:
        return f"{', '.join(joining)} joined, but never connected to the other nodes"
    if _is_due(state, seen):
        return "the nodes or shards have changed, and there is no plan for them yet"
    leaving = Decision()
    _remove_empty(state, seen, leaving)
    if leaving.why:
        return leaving.why[0]
    if state.splits:
        return f"shard {state.splits[0].shard} is being split"
    if state.merges:
        return f"shard {state.merges[0]} is being merged with the one below"
    if (change := needed_change(state, seen)) is not None:
        return f"shard {change.shard} will be split or merged"
    return ""


def _leaving(state: ClusterState, seen: Observed) -> bool:
    """Whether a decommissioned node still has replicas. They leave even if `rebalance` is off."""
    leaving = {node.id for node in state.nodes if node.state == DECOMMISSIONING}
    return any(leaving & set(members_now(state, shard, seen).voters) for shard in state.shards)


def _is_stranded(state: ClusterState, seen: Observed) -> bool:
    """Whether a shard has a replica on a node that should have none, although others could hold it, or has
    too few replicas. The last plan may have been made while the shard had no leader, and an operator or a
    late request may have removed a replica since."""
    if _stays_cancelled(state, seen):
        return False
    allowed = {node.id for node in holders(state)}
    leaving = {node.id for node in state.nodes if node.state == DECOMMISSIONING}
    factor = state.settings.replication_factor
    # An operator who moves a replica by removing it first gets some time to add the other one.
    restores = state.settings.rebalance and seen.quiet_us >= _QUIET_US
    fewest = min(factor, len(allowed)) if restores else 0
    for shard in state.shards:
        voters = set(members_now(state, shard, seen).voters)
        wrong = voters - allowed if state.settings.rebalance else voters & leaving
        if wrong and max(len(allowed), len(voters) - 1) >= factor:
            return True
        if len(voters & allowed) < fewest:
            return True
    return False


def _stays_cancelled(state: ClusterState, seen: Observed) -> bool:
    """Whether the newest job was cancelled by hand, and since then no decommission was requested and no node
    with replicas has died or was removed."""
    last = state.jobs[-1] if state.jobs else None
    if last is None or last.state != "cancelled" or last.reason.startswith(_SUPERSEDED):
        return False
    voters = {node for shard in state.shards for node in members_now(state, shard, seen).voters}
    for node in state.nodes:
        is_leaving = node.state == DECOMMISSIONING
        is_lost = node.state in (DEAD, REMOVED) and node.id in voters
        if (is_leaving or is_lost) and node.since_ms > last.ended_ms:
            return False
        # A node that leaves is never declared dead, because it would be live again if it returned.
        dead_us = seen.away_us.get(node.id, 0) - state.settings.dead_after_s * 1_000_000
        if is_leaving and node.id in voters and 0 <= dead_us < seen.idle_us:
            return False
    return True


# A job


def _advance_job(state: ClusterState, seen: Observed, job: Job, out: Decision) -> None:
    left: list[Step] = []
    done: list[Step] = []
    for step in job.steps:
        report = seen.shards.get(step.shard)
        (done if report is not None and is_done(step, report.members) else left).append(step)
    if done:
        lines = tuple(
            f"step {number} of {job.total}: {_describe(step, seen)}"
            for number, step in enumerate(done, job.finished + 1)
        )
        out.propose(state, Progress(job.id, tuple(done), *copied(done, seen), lines))
    elif not left:
        out.propose(state, EndJob(job.id, "done"))
    if fingerprint(state) != state.placed_for:
        _supersede(state, seen, job, out)
    else:
        _begin_steps(state, seen, left, out)


def _supersede(state: ClusterState, seen: Observed, job: Job, out: Decision) -> None:
    """The nodes or shards have changed since the plan. Let running operations end, then cancel the job,
    so that a new plan is made."""
    shards = {step.shard for step in job.steps} & seen.under_way().keys()
    if shards:
        out.why.append(f"superseded; waiting for the operation on shard {min(shards)}")
        _finish_move(state, seen, out)
        return
    reason = f"{_SUPERSEDED}: the nodes or shards have changed"
    if _is_due(state, seen):
        reason += ", so a new plan will be made"
    else:
        reason += "; for a new plan, run: quoit ring apply"
    out.propose(state, cancel_job(state, seen, job.id, reason))


def _describe(step: Step, seen: Observed) -> str:
    parts = []
    if step.add:
        sent, size = copied((step,), seen)
        parts.append(
            f"node {step.add} got a replica ({sent} bytes sent, at least {size} necessary)"
        )
    if step.remove:
        parts.append(f"node {step.remove} gave up its replica")
    return f"shard {step.shard}: {', '.join(parts)}"


def _begin_steps(state: ClusterState, seen: Observed, left: list[Step], out: Decision) -> None:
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
        if request.pair in pairs or _is_blocked(step.shard, report, seen, out):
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
            outdated += _is_outdated(report.members, seen)
            if outdated == len(left) and not under_way:
                reason = f"{_SUPERSEDED}: shard {step.shard} has lost another replica since the plan was made"
                out.propose(state, cancel_job(state, seen, state.jobs[-1].id, reason))
                return
            out.why.append(f"shard {step.shard} has too few replicas that can be reached")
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


def _is_outdated(members: Members, seen: Observed) -> bool:
    """Whether a replica that one of the last steps of a job should remove has to stay for good. An operation
    of an earlier job may have removed another one after this job was planned."""
    return seen.connected.issuperset(members.voters)


def _is_blocked(shard: int, report: ShardReport, seen: Observed, out: Decision) -> bool:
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
    have, and a majority of the remaining voters."""
    if node not in seen.connected or node in members.learners:
        return True
    left = sum(voter in seen.connected for voter in members.voters if voter != node)
    wanted = min(state.settings.replication_factor, len(holders(state)))
    return left >= wanted and 2 * left > len(members.voters) - 1


# The meta shard


@lru_cache(maxsize=16)
def _meta_target(
    nodes: tuple[NodeInfo, ...], factor: int, voters: tuple[int, ...]
) -> tuple[int, ...]:
    return assign([shard_name(META_SHARD)], nodes, factor, [voters])[0]


def _place_meta(state: ClusterState, seen: Observed, out: Decision) -> None:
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
        if len(voters) <= factor or not _can_lose(state, seen, step.remove, report.members):
            return
    if _is_blocked(META_SHARD, report, seen, out):
        return
    if step.add and step.add not in seen.connected:
        return
    out.requests.append(request_for(step, report))


# Hot leaders


def _relieve_hot_leader(state: ClusterState, seen: Observed, out: Decision) -> None:
    """If a node is overloaded, prefer another leader for its busiest shard, on a node well below the
    limit. Only one shard moves at a time, so that its effect can be seen before the next."""
    if out.change is not None or not seen.may_cool:
        return
    limit = state.settings.rebalance_latency_ms * 1000
    live = {node.id for node in state.nodes if node.state == LIVE}
    leads: dict[int, float] = dict.fromkeys(live, 0.0)
    for report in seen.shards.values():
        leads[report.leader] = leads.get(report.leader, 0.0) + report.ops
    calm = {
        node
        for node in live & seen.connected
        if (load := seen.loads.get(node)) is not None
        and 2 * load.worst_us < limit
        and not load.is_full
    }
    for hot, since in sorted(seen.hot_us.items(), key=lambda pair: -pair[1]):
        if since < HOT_US:
            continue
        led = [
            shard
            for shard in state.shards
            if (known := seen.shards.get(shard.id)) is not None
            and known.leader == hot
            and shard.id not in seen.silent
            and shard.id not in seen.cooled
            and known.operation is None
        ]
        for shard in sorted(led, key=lambda shard: -seen.shards[shard.id].ops):
            voters = seen.shards[shard.id].members.voters
            candidates = [node for node in shard.replicas if node in calm and node in voters]
            if not state.in_lead_zones.isdisjoint(voters):
                candidates = [node for node in candidates if node in state.in_lead_zones]
            if candidates:
                leader = min(candidates, key=lambda node: (leads[node], node))
                out.cooled = shard.id
                out.propose(state, PlaceShards(_preferring(state.shards, shard.id, leader)))
                return


def _preferring(
    shards: tuple[ShardRange, ...], which: int, leader: int
) -> tuple[ShardRange, ...]:  # fmt: skip
    def order(shard: ShardRange) -> ShardRange:
        if shard.id != which:
            return shard
        rest = tuple(node for node in shard.replicas if node != leader)
        return ShardRange(shard.id, shard.slot_low, shard.slot_high, (leader, *rest))

    return tuple(order(shard) for shard in shards)
