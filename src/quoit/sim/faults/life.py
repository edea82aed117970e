"""The life of a cluster: nodes join, stay away for long, die for good, and are decommissioned and removed.

These kinds change the cluster's record as `quoit node`, `quoit job` and `quoit settings` do. Two rules keep
the runs fair. A machine dies, or is removed while it is off, only if every shard keeps a majority of its
voters without it. And the cluster keeps, or gets, as many nodes as each shard should have replicas.
"""

import random
from collections.abc import Callable
from contextlib import suppress

from quoit.base.slots import META_SHARD
from quoit.cluster.changes import Change, Guarded, Plain, Refused, SetSettings, SetState
from quoit.cluster.member import Member
from quoit.cluster.planning import begin_plan, cancel_job
from quoit.cluster.state import (
    DEAD,
    DECOMMISSIONING,
    DRAINING,
    LIVE,
    REMOVED,
    ClusterState,
    Settings,
    holders,
)
from quoit.sim.faults.context import Context, World
from quoit.sim.machine import NOT_JOINED, Machine

__all__ = [
    "absence", "cancel", "complete", "decommission", "die", "join", "remove", "set_factor",
]  # fmt: skip

_ASK_AGAIN_US = 100_000
_TIMES = 20
_REQUEST_US = 3_000_000
"""How long a request to change the cluster's record may take."""
_CANCELLED = "cancelled by request"


def join(context: Context, rng: random.Random) -> None:
    """A new machine joins the cluster."""
    _join(context.world, "join")


def _join(world: World, fault: str) -> None:
    """Start the first machine that has never belonged to the cluster."""
    machine = next((one for one in world.machines.values() if one.retired == NOT_JOINED), None)
    if machine is not None:
        machine.retired = ""
        world.hit(fault)
        world.start(machine.id)


def die(context: Context, rng: random.Random) -> None:
    """A machine dies for good. Sometimes it is removed at once, and sometimes another one joins."""
    world = context.world
    machine = context.pick(rng)
    fresh = any(one.retired == NOT_JOINED for one in world.machines.values())
    left = len(holders(newest_record(world))) - 1
    if machine.node is None or left < (2 if fresh else 3) or not _can_lose(context, machine.id):
        return
    machine.stop(power=True, reason="die")
    machine.retired = "it died"
    context.died_us = world.now_us
    world.hit("die")
    if rng.random() < 0.5:
        world.after(context.delay_us(rng, 2 * context.options.dead_after_us), join, context, rng)


def absence(context: Context, rng: random.Random) -> None:
    """A machine is off for about as long as it takes to be declared dead."""
    machine = context.pick(rng)
    if machine.node is not None:
        machine.stop(power=rng.random() < 0.5, reason="absence")
        context.world.hit("absence")
        away_us = context.options.dead_after_us * rng.choice((1, 2, 3, 5)) // 2
        context.world.after(away_us, context.revive, rng, machine)


def decommission(context: Context, rng: random.Random) -> None:
    """A node is decommissioned. Sometimes it is called back before it has left."""
    node = rng.choice(context.nodes())

    def leave(member: Member) -> Plain | None:
        state = member.cluster.state
        record = state.node(node)
        others = [one for one in holders(state) if one.id != node]
        if record is None or record.state not in (LIVE, DRAINING):
            return None
        return SetState(node, DECOMMISSIONING) if len(others) >= 3 else None

    def call_back(member: Member) -> Plain | None:
        record = member.cluster.state.node(node)
        going = record is not None and record.state == DECOMMISSIONING
        return SetState(node, LIVE) if going else None

    _agree(context, rng, "decommission", leave, _TIMES)
    if rng.random() < 0.3:
        delay = context.delay_us(rng, 2_000_000)
        context.world.after(delay, _agree, context, rng, "recommission", call_back, _TIMES)


def remove(context: Context, rng: random.Random) -> None:
    """A node that was declared dead is removed by hand.

    Many nodes are declared dead only after all faults have ended. Such a node is removed then, unless it
    returns."""
    machines = context.world.machines

    def judge(member: Member) -> Plain | None:
        dead = [
            node.id
            for node in member.cluster.state.nodes
            if node.state == DEAD and (machines[node.id].retired or not context.stopped)
        ]
        node = rng.choice(dead) if dead else 0
        if not node or not _can_lose(context, node):
            return None
        # Even if the change seems to fail, it may happen later.
        context.condemned[node] = None
        return SetState(node, REMOVED)

    _agree(context, rng, "remove", judge, 5 * _TIMES)


def cancel(context: Context, rng: random.Random) -> None:
    """The running job is cancelled."""

    def judge(member: Member) -> Plain | None:
        state = member.cluster.state
        job = state.running()
        if job is None or not member.cluster.leads:
            return None
        context.cancelled = True
        seen = member.rebalancer.observed(member.clock.now_us())
        return cancel_job(state, seen, job.id, _CANCELLED)

    # Only the leader of the record can cancel a job, so every node is asked several times.
    _agree(context, rng, "cancel", judge, 3 * _TIMES)


def set_factor(context: Context, rng: random.Random) -> None:
    """Each shard should have two or three replicas from now on."""
    world = context.world
    factor = rng.choice((2, 3, 3))

    def judge(member: Member) -> Plain | None:
        settings: Settings = member.cluster.state.settings
        # No leader can know of a death before its election time-out, which may be three times the usual one.
        known_us = context.died_us + 4 * context.options.election_timeout_us
        if settings.replication_factor == factor or world.now_us < known_us:
            return None
        if factor == 2:
            context.frail_us = world.now_us
        plain = {name: getattr(settings, name) for name in settings.__struct_fields__}
        return SetSettings(Settings(**{**plain, "replication_factor": factor}))

    _agree(context, rng, "set_factor", judge, _TIMES)


def _agree(
    context: Context,
    rng: random.Random,
    fault: str,
    judge: Callable[[Member], Plain | None],
    times: int,
) -> None:
    """Ask one node after another to derive a change from its copy of the record and to make it, as the admin
    API does. The change is refused if the record has changed since."""
    if (context.stopped and fault != "remove") or not times:
        return
    world = context.world
    up = [one for one in world.machines.values() if one.member is not None and not one.paused]
    machine = rng.choice(up) if up else None

    def again() -> None:
        world.after(_ASK_AGAIN_US, _agree, context, rng, fault, judge, times - 1)

    def done(outcome: str) -> None:
        if outcome:
            again()
        else:
            world.hit(fault)

    member = machine.member if machine is not None else None
    change = judge(member) if member is not None and member.cluster.state.nodes else None
    if machine is None or member is None or change is None:
        again()
        return
    guarded: Change = Guarded(member.cluster.state.version, change)
    world.note(machine.id, "asked", fault=fault, change=type(change).__name__)
    machine.post(member.cluster.propose, guarded, done)


def newest_record(world: World) -> ClusterState:
    """The newest copy of the cluster's record on any running node."""
    members = [one.member for one in world.machines.values() if one.member is not None]
    states = [member.cluster.state for member in members]
    return max(states, key=lambda state: state.version, default=ClusterState())


def _can_lose(context: Context, node: int) -> bool:
    """Whether every shard keeps a majority of its voters if the node never returns.

    This is False while the members of some shard are not known for certain, and while the cluster keeps two
    replicas only, or may soon be told so: it cannot lose any of them."""
    world = context.world
    if world.now_us < context.frail_us + _REQUEST_US:
        return False
    gone = {one.id for one in world.machines.values() if one.retired} | {node, *context.condemned}
    record = newest_record(world)
    if record.settings.replication_factor < 3:
        return False
    shards = {shard.id for shard in record.shards} | {META_SHARD}
    led = set()
    for machine in world.machines.values():
        if machine.node is None or machine.member is None:
            continue
        if machine.member.shards.unborn:
            return False
        for shard, replica in machine.node.replicas.items():
            if not replica.core.is_leader or record.has_ended(shard):
                continue
            led.add(shard)
            operation = machine.member.membership.operations.get(shard)
            if operation is not None and operation.state == "running":
                return False
            for members in (replica.core.members, replica.state.members or replica.core.members):
                left = [voter for voter in members.voters if voter not in gone]
                if 2 * len(left) <= len(members.voters):
                    return False
    return bool(record.shards) and shards <= led and not record.splits


def complete(context: Context) -> None:
    """Let new machines join until each shard can have all its replicas. If the newest job was cancelled, ask
    for a new plan, because the cluster leaves everything as it is until its nodes change."""
    world = context.world
    missing = newest_record(world).settings.replication_factor - len(_staying(context))
    for _ in range(missing):
        _join(world, "join")
    if context.cancelled:
        _resume(world)


def _resume(world: World) -> None:
    """While the newest job is one that somebody has cancelled, ask the leader of the cluster's record for a
    plan, as `quoit ring apply` does. The cluster must continue all other jobs by itself. A new leader may
    still have to learn that the job was cancelled, so wait until no job is running."""

    def done(outcome: str) -> None:
        if outcome:
            world.after(_ASK_AGAIN_US, _resume, world)

    for machine in world.machines.values():
        member = machine.member
        if member is None or not member.cluster.leads:
            continue
        jobs = member.cluster.state.jobs
        if jobs and jobs[-1].state == "running":
            continue
        if not jobs or (jobs[-1].state, jobs[-1].reason) != ("cancelled", _CANCELLED):
            return
        seen = member.rebalancer.observed(member.clock.now_us())
        if seen.complete:
            with suppress(Refused):
                machine.post(member.cluster.propose, begin_plan(member.cluster.state, seen), done)
                return
    done("no plan can be made now")


def _staying(context: Context) -> list[Machine]:
    """The machines that will belong to the cluster after all faults have ended."""
    record = newest_record(context.world)
    leaving = {node.id for node in record.nodes if node.state in (DECOMMISSIONING, REMOVED)}
    return [
        machine
        for machine in context.world.machines.values()
        if not machine.retired
        and machine.id not in {*leaving, *context.condemned, *record.observers}
    ]
