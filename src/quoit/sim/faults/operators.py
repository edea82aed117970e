"""What operators do to a running cluster: they stop nodes, transfer leaderships and move replicas."""

import random

import msgspec

from quoit.base.limits import SLOTS
from quoit.cluster.changes import BeginMerge, BeginSplit, Change, SetNode, SetState
from quoit.cluster.membership import Request
from quoit.cluster.state import LIVE
from quoit.sim.faults.context import Context

__all__ = [
    "change_members", "change_record", "changeover", "end", "members", "merge_shard", "ring", "split_shard",
    "transfer",
]  # fmt: skip

_ASK_AGAIN_US = 300_000
_CHANGEOVER_US = 200_000


def end(context: Context, rng: random.Random) -> None:
    """A node is asked to end, and starts again."""
    machine = context.pick(rng)
    grace_us = rng.choice((200_000, 1_000_000, 5_000_000))
    machine.end(grace_us, lambda: context.restart(rng, machine))


def changeover(context: Context, rng: random.Random) -> None:
    """A hasty rolling restart: one node ends, and another one ends just after the first has come back, before
    that one has caught up. Shards split meanwhile if the run has splits."""
    if len(context.world.machines) < 2:
        return
    first, second = rng.sample(list(context.world.machines.values()), 2)

    def go_on() -> None:
        context.revive(rng, first)
        context.world.after(1 + rng.randrange(_CHANGEOVER_US), end_second)

    def end_second() -> None:
        if not context.stopped and first.node is not None and second.node is not None:
            context.world.hit("changeover")
            second.end(_CHANGEOVER_US, lambda: context.restart_later(rng, second))

    def away() -> None:
        if "split_shard" in context.options.faults and not context.stopped:
            split_shard(context, rng)
        context.world.after(context.length_us(rng), go_on)

    first.end(_CHANGEOVER_US, away)


def transfer(context: Context, rng: random.Random) -> None:
    """A node is asked to hand its leaderships over."""
    machine = context.pick(rng)
    if machine.node is not None and not machine.paused:
        machine.post(machine.hand_over)


def members(context: Context, rng: random.Random) -> None:
    """A shard's replicas are added, removed or moved."""
    request = Request(
        kind=rng.choice(("add-replica", "remove-replica", "remove-replica", "move", "move")),
        shard=rng.randrange(0, context.options.shards),
        node=rng.choice(context.nodes()),
        source=rng.choice(context.nodes()),
    )
    context.world.note(0, "members", **msgspec.to_builtins(request))
    change_members(context, request, 10)


def change_members(context: Context, request: Request, times: int) -> None:
    """Ask every node that believes to lead the shard for a change of its members, `times` times."""
    if context.stopped or not times:
        return
    for machine in context.world.machines.values():
        if machine.node is not None and request.shard in machine.node.serving:
            machine.post(machine.change_members, request)
    context.world.after(_ASK_AGAIN_US, change_members, context, request, times - 1)


def ring(context: Context, rng: random.Random) -> None:
    """A node gets another weight, or is drained or decommissioned, which is revoked later."""
    node = rng.choice(context.nodes())
    what = rng.choice(("weight", "weight", "draining", "decommissioning"))
    if what == "weight":
        change_record(context, "ring", SetNode(node, weight=rng.choice((0.5, 1.0, 2.0, 4.0))), 10)
        return
    change_record(context, "ring", SetState(node, what), 10)
    later = 1 + context.delay_us(rng, 2 * context.options.fault_length_us)
    context.world.after(later, change_record, context, "ring", SetState(node, LIVE), 10)


def split_shard(context: Context, rng: random.Random) -> None:
    """A shard splits in two, at any slot or in the middle of its data."""
    shard = rng.choice(context.world.shards() or [0])
    change_record(
        context, "split_shard", BeginSplit(shard, rng.choice((0, rng.randrange(SLOTS)))), 3
    )


def merge_shard(context: Context, rng: random.Random) -> None:
    """A shard gives its slots and data to the one below, and ends."""
    change_record(context, "merge_shard", BeginMerge(rng.choice(context.world.shards() or [0])), 3)


def change_record(context: Context, fault: str, change: Change, times: int) -> None:
    """Ask one node after another to change the cluster's record, until one succeeds or `times` have failed.

    A node that failed may have made the change nevertheless. That does no harm, because making such a change
    twice has the same result as making it once."""

    def done(outcome: str) -> None:
        if not outcome:
            context.world.hit(fault)
        elif times > 1:
            context.world.after(_ASK_AGAIN_US, change_record, context, fault, change, times - 1)

    up = [each for each in context.world.machines.values() if each.member is not None]
    asked = up[times % len(up)] if up else None
    if asked is not None and asked.member is not None:
        asked.post(asked.member.cluster.propose, change, done)
    else:
        done("no node runs")
