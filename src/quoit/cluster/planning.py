"""Plans: what a job would do, based on the members that the shards have now."""

import msgspec

from quoit.base.slots import META_SHARD
from quoit.base.words import count
from quoit.cluster.changes import (
    BeginJob,
    Change,
    EndJob,
    Guarded,
    NotYet,
    PlaceShards,
    Refused,
)
from quoit.cluster.observed import Observed, copied, current_shards, fingerprint, members_now
from quoit.cluster.state import (
    AVOIDS_NODES,
    DEAD,
    DECOMMISSIONING,
    ClusterState,
    Job,
    holders,
)
from quoit.placement.plan import Plan, Step, plan, revert
from quoit.placement.shard_map import ShardMap, ShardRange

__all__ = ["begin_plan", "begin_revert", "cancel_job", "kept", "preview"]


def preview(state: ClusterState, seen: Observed) -> Plan:
    """The plan for the present nodes. Raises Refused if nothing can be planned.

    A plan removes a replica, even from a dead node, only if the shard keeps as many as the replication
    factor or another node takes its place. With two of three nodes left, the third one's replicas
    therefore stay in the list until a node is added or the factor is lowered.
    """
    _require_reports(state, seen)
    nodes = holders(state)
    if not nodes:
        raise Refused("no node can hold replicas: none is live")
    factor = state.settings.replication_factor
    before = ShardMap.of(current_shards(state, seen), state.epoch)
    leaving = [
        node.id
        for node in state.nodes
        if node.state == DECOMMISSIONING and node.id in seen.connected
    ]
    away = {node.id for node in nodes} - seen.connected
    planned = plan(
        before, nodes, min(factor, len(nodes)), seen.sizes, leaving, seen.blocked, away, state.zones
    )
    return _with_learners(_without_losses(planned, factor), state, seen)


def begin_plan(state: ClusterState, seen: Observed, *, quietly: bool = False) -> Change:
    """The change that begins the job which `preview` shows, or records that there is nothing to do.
    If replicas have to leave but none can, it records a failed job, unless `quietly` is set.
    Raises Refused if a job is running or nothing can be planned."""
    _require_idle(state)
    planned = preview(state, seen)
    _require_no_other_move(planned, seen)
    placed_for = fingerprint(state)
    stay = kept(state, planned.after)
    if not planned.steps and (quietly or not stay):
        return Guarded(state.version, PlaceShards(planned.after.shards, placed_for))
    kind, node = _kind(state, planned.before)
    job = _job(kind, node, planned, _way_back(state, seen))
    if _avoids_nodes(state, seen, planned):
        job = msgspec.structs.replace(job, reason=AVOIDS_NODES)
    if stay:
        job = msgspec.structs.replace(job, log=(*job.log, (0, stay)))
    if stay and not planned.steps:
        job = msgspec.structs.replace(job, state="failed", reason=stay)
    return Guarded(state.version, BeginJob(job, planned.after.shards, placed_for))


def begin_revert(state: ClusterState, seen: Observed, job: int = 0) -> Change:
    """The change that begins a job which restores the placement before `job` (0: the newest job that can
    be reverted). Raises Refused if there is no such job, or if its nodes are gone."""
    _require_idle(state)
    _require_reports(state, seen)
    done = state.job(job) if job else _newest_revertible(state)
    if done is None:
        raise Refused(f"there is no job {job}" if job else "there is no job to revert")
    if not done.before:
        raise Refused(
            f"job {done.id} cannot be reverted: only the newest job that moved something can, and only "
            "until a shard splits"
        )
    here = {node.id: node for node in holders(state)}
    gone = sorted({node for shard in done.before for node in shard.replicas} - here.keys())
    if gone:
        names = ", ".join(_name(state, node) for node in gone)
        raise Refused(
            f"the shards were on {names} before job {done.id}, which cannot hold replicas now"
        )
    least = min(state.settings.replication_factor, len(here))
    fewest = min(len(shard.replicas) for shard in done.before)
    if fewest < least:
        raise Refused(
            f"before job {done.id}, a shard had only {fewest} of {least} replicas; to have so few again, "
            f"say first: quoit settings replication_factor {fewest}"
        )
    current = ShardMap.of(current_shards(state, seen), state.epoch)
    before = ShardMap.of(done.before)
    back = revert(
        Plan(before, current, (), {}, 0, 0, 0, 0), current, sorted(here), seen.sizes, state.zones
    )  # fmt: skip
    back = _with_learners(back, state, seen)
    _require_no_other_move(back, seen)
    what = _job("revert", done.node, back, _way_back(state, seen))
    return Guarded(state.version, BeginJob(what, back.after.shards, fingerprint(state)))


def cancel_job(state: ClusterState, seen: Observed, number: int, reason: str) -> EndJob:
    """The change that ends a running job and keeps what it has done."""
    job = state.job(number)
    shards = current_shards(state, seen)
    return EndJob(
        number, "cancelled", reason, shards, *copied(job.steps if job is not None else (), seen)
    )


def kept(state: ClusterState, after: ShardMap) -> str:
    """Which replicas stay on nodes that should have none, and why, as text for people; "" if there are
    none."""
    nodes = holders(state)
    allowed = {node.id for node in nodes}
    left: dict[int, int] = {}
    for shard in after.shards:
        for node in shard.replicas:
            if node not in allowed:
                left[node] = left.get(node, 0) + 1
    if not left:
        return ""
    named = ", ".join(
        f"{_name(state, node)} ({count(left[node], 'shard')})" for node in sorted(left)
    )
    factor = state.settings.replication_factor
    return (
        f"replicas stay on {named}: {count(len(nodes), 'other node')} cannot hold {factor} of each shard; "
        f"add a node, or lower replication_factor"
    )


def _avoids_nodes(state: ClusterState, seen: Observed, planned: Plan) -> bool:
    """Whether the plan gives up the balance only because nodes are away. False if a disk is full, because a
    job that restores the balance might then wait for ever."""
    everyone = seen.connected | {node.id for node in holders(state)}
    if everyone == seen.connected or seen.blocked:
        return False
    return preview(state, msgspec.structs.replace(seen, connected=everyone)).after != planned.after


def _name(state: ClusterState, number: int) -> str:
    node = state.node(number)
    return node.name if node is not None else f"node {number}"


def _require_idle(state: ClusterState) -> None:
    running = state.running()
    if running is not None:
        raise Refused(f"job {running.id} ({running.kind}) is under way; wait for it, or cancel it")


def _require_no_other_move(planned: Plan, seen: Observed) -> None:
    """Raise NotYet while an operation runs that is not a step of the plan, such as one of a cancelled job. It
    will change the members from which the plan starts."""
    steps = {(step.shard, step.remove, step.add) for step in planned.steps}
    for shard, request in seen.under_way().items():
        if shard != META_SHARD and (shard, *request.pair) not in steps:
            raise NotYet(
                f"an operation on shard {shard} is still under way; nothing was changed, try again when it "
                "has ended"
            )


def _require_reports(state: ClusterState, seen: Observed) -> None:
    if not seen.complete:
        raise NotYet("the leaders of some shards have not reported yet; try again soon")


def _newest_revertible(state: ClusterState) -> Job | None:
    return next((job for job in reversed(state.jobs) if job.before), None)


def _kind(state: ClusterState, before: ShardMap) -> tuple[str, int]:
    """The kind of job, and the node that it is about: the first one with replicas that it should not
    have."""
    holding = {node for shard in before.shards for node in shard.replicas}
    for kind, why in (("decommission", DECOMMISSIONING), ("rebuild", DEAD)):
        for node in state.nodes:
            if node.state == why and node.id in holding:
                return kind, node.id
    return "rebalance", 0


def _way_back(state: ClusterState, seen: Observed) -> tuple[ShardRange, ...]:
    """The placement that a revert of the next job restores: the present voters, without the extra one of an
    unfinished move. The record may still have the voters from the middle of a move."""
    shards = []
    for shard in current_shards(state, seen):
        move, replicas = seen.moves.get(shard.id), shard.replicas
        if move is not None and len(replicas) > state.settings.replication_factor:
            replicas = tuple(node for node in replicas if node != move.node)
        shards.append(ShardRange(shard.id, shard.slot_low, shard.slot_high, replicas))
    return tuple(shards)


def _job(kind: str, node: int, planned: Plan, before: tuple[ShardRange, ...]) -> Job:
    text = (
        f"{kind}: {count(len(planned.steps), 'step')}, {count(planned.copies, 'copy', 'copies')} "
        f"(at least {planned.copies_min}), about {planned.bytes} bytes"
    )
    return Job(
        id=0, kind=kind, node=node, steps=planned.steps, copies=planned.copies,
        copies_min=planned.copies_min, bytes=planned.bytes, log=((0, text),),
        before=before if planned.steps else (),
    )  # fmt: skip


def _without_losses(planned: Plan, factor: int) -> Plan:
    """The plan without the steps that would leave a shard with fewer than `factor` replicas."""
    replicas = {shard.id: len(shard.replicas) for shard in planned.before.shards}
    stay: dict[int, list[int]] = {}
    steps = []
    for step in planned.steps:
        if step.remove and not step.add and replicas[step.shard] <= factor:
            stay.setdefault(step.shard, []).append(step.remove)
            continue
        replicas[step.shard] += bool(step.add) - bool(step.remove)
        steps.append(step)
    if not stay:
        return planned
    shards = tuple(
        ShardRange(
            one.id, one.slot_low, one.slot_high, (*one.replicas, *stay.get(one.id, ()))
        )
        for one in planned.after.shards
    )  # fmt: skip
    after = ShardMap.of(shards, planned.after.epoch)
    return msgspec.structs.replace(planned, steps=tuple(steps), after=after)


def _with_learners(planned: Plan, state: ClusterState, seen: Observed) -> Plan:
    """The plan, which first removes learners that an interrupted operation left behind."""
    wanted = {shard.id: shard.replicas for shard in planned.after.shards}
    gone = [
        Step(shard.id, 0, node, 0)
        for shard in state.shards
        for node in members_now(state, shard, seen).learners
        if node not in wanted[shard.id]
    ]
    return msgspec.structs.replace(planned, steps=(*gone, *planned.steps)) if gone else planned
