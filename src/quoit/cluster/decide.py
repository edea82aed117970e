"""The rebalancer's decisions: the next change of the record, and the next requests to the shards'
leaders.

These functions compare where replicas should be with where they are, and need no memory. A step is done
when the shard's members say so, a job ends when its steps are done, and a plan is due when the last one
was made for other nodes. A new leader of the meta shard therefore decides as its predecessor would have.

steps.py chooses the moves that may begin, and hot_leaders.py takes leaderships from overloaded nodes.
"""

from collections.abc import Iterable

import msgspec

from quoit.base import words
from quoit.base.slots import META_SHARD
from quoit.cluster.changes import (
    EndJob,
    PlaceShards,
    Progress,
    SetState,
)
from quoit.cluster.decision import Decision
from quoit.cluster.hot_leaders import relieve_hot_leader
from quoit.cluster.messages import OperationRequest
from quoit.cluster.observed import (
    Observed,
    copied,
    current_shards,
    fingerprint,
    is_done,
    members_now,
)
from quoit.cluster.planning import begin_plan, begin_revert, cancel_job, kept, preview
from quoit.cluster.splits import (
    growth,
    merges_to_request,
    needed_change,
    next_change,
    room_advice,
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
from quoit.cluster.steps import SUPERSEDED, begin_steps, is_blocked, place_meta
from quoit.placement.plan import Step
from quoit.quorum.members import Members

__all__ = [
    "Decision", "begin_plan", "begin_revert", "decide", "is_due", "kept", "preferred_leader", "preview",
    "undecided",
]  # fmt: skip

_QUIET_US = 5_000_000
"""How long members that an operator changed must stay the same before the record adopts them."""
_SPLIT_US = 60_000_000
"""How long a plan for new nodes waits for one split or merge. To count ten million keys takes that long."""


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
    place_meta(state, seen, out)
    job = state.running()
    if job is None:
        _decide_without_job(state, seen, out)
    else:
        _advance_job(state, seen, job, out)
        if seen.quiet_us >= _QUIET_US:
            # The remaining steps may wait for long, for instance for a node with a full disk.
            _remove_empty(state, seen, out)
            _finish_move(state, seen, out, but=[step.shard for step in job.steps])
    relieve_hot_leader(state, seen, out)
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
    started again under the same number.

    It may have reached other nodes, and an operator may have moved replicas to it. Then it is dead like any
    other. It may also have the only copy of a shard whose leader does not report."""
    for node in state.nodes:
        away = seen.away_us.get(node.id, 0)
        if (
            node.state == JOINING
            and node.id not in seen.connected
            and away >= state.settings.dead_after_s * 1_000_000
        ):
            if node.id in _occupied(state, seen):
                out.propose(state, SetState(node.id, DEAD))
            elif seen.complete and not seen.silent:
                out.propose(state, SetState(node.id, REMOVED))


def _occupied(state: ClusterState, seen: Observed) -> set[int]:
    """The nodes that have a replica according to the reports or the record, or take part in an operation."""
    occupied = {node for report in seen.shards.values() for node in report.members.everyone}
    occupied |= {node for shard in state.shards for node in shard.replicas}
    occupied |= {
        node for request in seen.under_way().values() for node in (request.node, request.source)
    }
    return occupied


def _remove_empty(state: ClusterState, seen: Observed, out: Decision) -> None:
    """Remove a decommissioned node that has no replicas left.

    Its data are lost then, so it has to say itself that it has none: neither the record nor the reports of
    the shards' leaders know a shard that a split has just created. If it cannot say that, every shard must
    have a leader."""
    going = [node.id for node in state.nodes if node.state == DECOMMISSIONING]
    if not going or META_SHARD not in seen.shards:
        return
    if state.splits or state.merges:
        advice = room_advice(state, seen.full)
        out.why.append(f"no node is removed while a shard is being split or merged{advice}")
        return
    silent = [
        id
        for id in (META_SHARD, *(shard.id for shard in state.shards))
        if id not in seen.shards or id in seen.silent
    ]
    occupied = _occupied(state, seen)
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
    if is_due(state, seen):
        if _finish_move(state, seen, out):
            return
        if under_way:
            out.why.append(f"an operation on shard {under_way[0]} is under way")
        elif not _splits_first(state, seen, out) and not seen.lacks_loads:
            # Without all loads, the plan might count on a disk that hangs.
            out.change = begin_plan(state, seen, quietly=not _needs_operator(state, seen))
        return
    if seen.quiet_us < _QUIET_US or _finish_move(state, seen, out) or under_way:
        return
    shards = current_shards(state, seen)
    if [set(shard.replicas) for shard in shards] != [set(shard.replicas) for shard in state.shards]:
        out.propose(state, PlaceShards(shards))
        return
    if not _remove_learner(state, seen, out) and (change := needed_change(state, seen)) is not None:
        out.propose(state, change)


def _needs_operator(state: ClusterState, seen: Observed) -> bool:
    """Whether a failed job should say that nodes are lacking: a shard's voter is being decommissioned, or its
    time to return is over. One that is dead sooner makes way for its successor (`auto_join`), or was taken
    back."""
    limit_us = state.settings.dead_after_s * 1_000_000
    voters = _voters(state, seen)
    return any(
        node.state == DECOMMISSIONING
        or (node.state == DEAD and seen.away_us.get(node.id, 0) >= limit_us)
        for node in state.nodes
        if node.id in voters
    )


def _voters(state: ClusterState, seen: Observed) -> set[int]:
    """The nodes that vote in some shard other than the meta shard."""
    return {node for shard in state.shards for node in members_now(state, shard, seen).voters}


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
        # The source may be away, unless it leads again and has to get the request.
        needed = (set(voters) - {move.source}) | {report.leader}
        if has_extra and seen.connected.issuperset(needed):
            out.requests.append(msgspec.structs.replace(move, index=report.index))
            return True
    return False


def _remove_learner(state: ClusterState, seen: Observed, out: Decision) -> bool:
    """Remove a learner that an interrupted operation has left behind. False if there is none."""
    for shard in state.shards:
        report = seen.shards.get(shard.id)
        if report is None or shard.id in seen.silent or not report.members.learners:
            continue
        if not is_blocked(shard.id, report, seen, out):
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
        advice = room_advice(state, seen.full)
        out.why.append(f"the new nodes wait until no shard is being split or merged{advice}")
        # A shard with learners cannot be split.
        _remove_learner(state, seen, out)
        return True
    change = growth(state, seen)
    if change is None:
        return False
    out.propose(state, change)
    return True


def is_due(state: ClusterState, seen: Observed) -> bool:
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
    if is_due(state, seen):
        return "the nodes or shards have changed, and there is no plan for them yet"
    leaving = Decision()
    _remove_empty(state, seen, leaving)
    if leaving.why:
        return leaving.why[0]
    voters = _voters(state, seen)
    for node in state.nodes:
        if node.state == DECOMMISSIONING and node.id not in voters:
            # The record may first have to adopt moves by hand, or to move its own replica.
            return f"{node.name} is being decommissioned, and is not removed yet"
    advice = room_advice(state, seen.full)
    if state.splits:
        return f"shard {state.splits[0].shard} is being split{advice}"
    if state.merges:
        return f"shard {state.merges[0]} is being merged with the one below{advice}"
    if (change := needed_change(state, seen)) is not None:
        return f"shard {change.shard} will be split or merged"
    if is_due(state, msgspec.structs.replace(seen, quiet_us=_QUIET_US)):
        return "a shard has too few replicas; a job will begin after a few seconds without other changes"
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
    with replicas has died or was removed. Observers do not count, because no replica moves for them."""
    last = state.jobs[-1] if state.jobs else None
    if last is None or last.state != "cancelled" or last.reason.startswith(SUPERSEDED):
        return False
    voters = _voters(state, seen)
    for node in state.nodes:
        is_leaving = node.state == DECOMMISSIONING and not node.observer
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
        begin_steps(state, seen, left, out)


def _supersede(state: ClusterState, seen: Observed, job: Job, out: Decision) -> None:
    """The nodes or shards have changed since the plan. Let running operations end, then cancel the job,
    so that a new plan is made."""
    shards = {step.shard for step in job.steps} & seen.under_way().keys()
    if shards:
        out.why.append(f"superseded; waiting for the operation on shard {min(shards)}")
        _finish_move(state, seen, out)
        return
    reason = f"{SUPERSEDED}: the nodes or shards have changed"
    if is_due(state, seen):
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
