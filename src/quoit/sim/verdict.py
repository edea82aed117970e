"""The verdict: what the checkers find in the complete history of a run."""

from functools import partial
from itertools import pairwise
from typing import Any

import msgspec

from quoit.data.table import COMMANDS
from quoit.node.node import Node
from quoit.shard.retiming import SKEW_MS
from quoit.shard.state import decode_state
from quoit.sim.checkers import linearizable
from quoit.sim.checkers.collections import check_collections
from quoit.sim.checkers.durability import check_durability
from quoit.sim.checkers.expiry import Clocks, Leadership, check_expiry
from quoit.sim.checkers.replies import check_replies
from quoit.sim.checkers.serializable import check_serializable
from quoit.sim.checkers.stored_data import check_stored_data
from quoit.sim.clock import PPM
from quoit.sim.failure import CORRECTNESS, INCONCLUSIVE, LIVENESS, Failure
from quoit.sim.faults.context import Fault
from quoit.sim.history import OK, UNKNOWN
from quoit.sim.liveness import every_key
from quoit.sim.options import Options
from quoit.sim.requests import members, shorten
from quoit.sim.transactors import stored_elements
from quoit.sim.world import World

__all__ = ["Result", "judge"]

OPERATIONS_MIN = 60
"""A run with fewer acknowledged operations tested nothing."""


class Result(msgspec.Struct):
    """The result of a run.

    trace_hash           equal for two runs only if the same things happened in both
    ok, unknown, failed  how many operations had each outcome
    leaders              the number of leaderships
    hits, seen           see World
    timeline             the faults, in the order in which they began
    events               the number of calls that the world made
    compared             how often a replica's data could be compared with that of an earlier one
    """

    options: Options
    failure: Failure | None
    trace_hash: str
    ok: int
    unknown: int
    failed: int
    leaders: int
    hits: dict[str, int]
    seen: dict[str, int]
    timeline: list[Fault]
    events: int
    virtual_us: int
    compared: int
    empty: str
    """Why the run tested nothing; "" if it did test something."""


def judge(world: World, timeline: list[Fault]) -> Result:
    """Run all checkers on the complete history, and return the result of the run."""
    for machine in world.machines.values():
        machine.count_up()
    if world.options.nodes > 3:
        world.saw("many_nodes")
        world.saw("many_nodes_changes", world.seen.get("operation_ends", 0))
    if world.failure is None:
        _check_durability(world)
        _check_collections(world)
        _check_transactions(world)
        _check_replies(world)
    if world.failure is None or world.failure.kind == LIVENESS:
        verdict = linearizable.check(world.history)
        if verdict.result == linearizable.ILLEGAL:
            if world.failure is not None:
                world.failure = None
            world.fail(CORRECTNESS, "LIN", verdict.report())
        elif verdict.result == linearizable.INCONCLUSIVE:
            world.fail(INCONCLUSIVE, "LIN", verdict.report(10))
        _check_expiry(world)
    ok = world.history.count(OK)
    return Result(
        options=world.options,
        failure=world.failure,
        trace_hash=world.watcher.trace_hash(),
        ok=ok,
        unknown=world.history.count(UNKNOWN),
        failed=len(world.history.operations) - ok - world.history.count(UNKNOWN),
        leaders=len(world.watcher.leaderships),
        hits=dict(sorted(world.hits.items())),
        seen=dict(sorted(world.seen.items())),
        timeline=timeline,
        events=world.events,
        virtual_us=world.now_us,
        compared=world.watcher.replicas.compared,
        empty=_why_empty(world, ok),
    )


def _check_collections(world: World) -> None:
    final: dict[int, dict[bytes, Any]] = {}
    for reader in world.final_readers:
        final.setdefault(reader.node, {})[reader.key] = reader.result
    for node, held in final.items():
        problem = check_collections(world.calls.made, held)
        if problem:
            world.fail(CORRECTNESS, "COLL", f"read through node {node}: {problem}")
    shards = {
        shard: (machine, replica)
        for machine in world.machines.values()
        if machine.node is not None and not machine.engine.damaged
        for shard, replica in machine.node.replicas.items()
        if not replica.core.incomplete
    }
    # One replica of each shard is enough, because liveness.py has compared them.
    for shard, (machine, replica) in shards.items():
        state = decode_state(machine.buffered.get(replica.state_key))
        for problem in check_stored_data(dict(machine.buffered.scan(b"!", b"~")), state)[:1]:
            world.fail(CORRECTNESS, "COLL", f"node {machine.id}, shard {shard}: {problem}")


def _has(node: Node, db: int, key: bytes) -> bool:
    """Whether the node has a replica of the key's shard."""
    return any(replica.runner.view.owns(db, key) for replica in node.replicas.values())


def _check_transactions(world: World) -> None:
    final: dict[bytes, bytes] = {}
    for machine in world.machines.values():
        if machine.node is not None:
            for key in (*world.deeds.keys, *world.deeds.old):
                if _has(machine.node, 0, key):
                    # liveness.py has compared the replicas.
                    final[key] = stored_elements(machine.buffered.get, key)
    problem = check_serializable(world.deeds.made, final)
    if problem:
        world.fail(CORRECTNESS, "SER", problem)
    first = _running_node(world).shards.first
    if problem := world.watcher.moments.check(first, world.deeds.made, final):
        world.fail(CORRECTNESS, "PAST", problem)


def _clocks(world: World, errors_ms: list[int] | None = None) -> Clocks:
    """How wrong the nodes' clocks were in this run. Without `errors_ms`, all nodes' Unix times count."""
    clocks = [machine.clock for machine in world.machines.values()]
    if errors_ms is None:
        errors_ms = [error for clock in clocks for error in (*clock.errors_ms, clock.error_ms())]
    rates = [rate / PPM for clock in clocks for rate in clock.rates]
    # If a shard's time is ahead of Unix time, a fast clock increases the difference.
    gained = max(0, max(rates) - 1) * world.now_us / 1000
    leaps = [at for clock in clocks for at in clock.leaps]
    return Clocks(min(rates), max(rates), min(errors_ms), max(errors_ms) + gained, leaps)


def _errors_of_leaders(world: World, shards: list[int]) -> list[int]:
    """The errors of the Unix times by which these shards have lived, in milliseconds.

    A shard takes its time from its leader, so the clocks of all other nodes do not matter."""
    errors = [0]
    for shard in shards:
        led = [(at, node) for at, other, _, node in world.watcher.leaderships if other == shard]
        for (at, node), (end, _) in pairwise([*led, (world.now_us, 0)]):
            errors += world.machines[node].clock.errors_between(at, end)
    return errors


def _read_stored(world: World, db: int, proto: int, words: list[bytes]) -> bytes | None:
    """Run a read on what the leader of the key's shard has stored. None if there is no leader, or if a key
    has expired and is not deleted yet."""
    for machine in world.machines.values():
        for replica in machine.node.serving.values() if machine.node is not None else ():
            if replica.runner.view.owns(db, words[1]) and not machine.engine.damaged:
                counts = replica.state.counts
                return replica.runner.read(
                    COMMANDS[words[0]], words, db, proto, replica.now_ms, counts
                )
    return None


def _check_replies(world: World) -> None:
    clocks = _clocks(world)
    for client in world.commanders:
        for series in client.series:
            series.read_all(partial(_read_stored, world), world.now_us)
            verdict = check_replies(series, int(clocks.behind_ms), int(clocks.ahead_ms))
            world.saw("replies_repeated", verdict.checked)
            world.saw("replies_forked", verdict.forks > 1)
            world.saw("replies_given_up", verdict.gave_up)
            if verdict.problem:
                world.fail(CORRECTNESS, "REPLY", f"client {client.number}: {verdict.problem}")


def _check_expiry(world: World) -> None:
    node = _running_node(world)

    def related(key: bytes) -> list[int]:
        """The key's shard, and those from which it has got its slots or other ones."""
        shards = [node.commands.router.shard(world.workload.db_of[key], key)]
        for shard in shards:  # which grows
            shards += [one for one in world.watcher.relatives.get(shard, ()) if one not in shards]
        return shards

    def known(key: bytes) -> Clocks:
        if world.options.quorum == "all":
            return _clocks(world)
        errors_ms = _errors_of_leaders(world, related(key))
        if key in world.history.joint:
            # The time of a transaction is that of any of its shards, if they differ by less than SKEW_MS.
            clocks = [machine.clock for machine in world.machines.values()]
            every = [error for clock in clocks for error in (*clock.errors_ms, clock.error_ms())]
            errors_ms += [max(-SKEW_MS, min(SKEW_MS, error)) for error in every]
        return _clocks(world, errors_ms)

    def leaderships(key: bytes) -> list[Leadership]:
        if world.options.quorum == "all" or key in world.history.joint:
            return []
        shards = related(key)
        led = [(at, term) for at, shard, term, _ in world.watcher.leaderships if shard in shards]
        # A merge may change the shard's time as a new leader may.
        merged = [(at, 0) for shard in shards for at in world.watcher.merged.get(shard, ())]
        if len(shards) == 1 and not merged:
            return led
        # The terms of different shards cannot be compared.
        return [(at, number) for number, (at, _) in enumerate(sorted(led + merged), 1)]

    problem, expired = check_expiry(world.history, known, leaderships)
    world.saw("expired", expired)
    if problem:
        if world.failure is not None:
            world.failure = None
        world.fail(CORRECTNESS, "TTL", problem)


def _why_empty(world: World, ok: int) -> str:
    if ok < OPERATIONS_MIN:
        return f"only {ok} operations were acknowledged"
    if len(world.watcher.leaderships) <= len(world.shards()) and world.options.nodes > 1:
        return "no leader changed"
    if not world.hits:
        return "no fault touched anything"
    return ""


def _check_durability(world: World) -> None:
    final: dict[int, dict[bytes, bytes]] = {}
    holders: dict[bytes, tuple[int, ...]] = {}
    keys = every_key(world)
    for machine in world.machines.values():
        if machine.node is not None:
            held: dict[bytes, bytes] = {}
            for key, db in keys.items():
                value, *others = [machine.value(db, member) for member in members(key)]
                if any(other != value for other in others):
                    problem = (
                        f"node {machine.id} holds different values in the group {key.decode()}"
                    )
                    world.fail(CORRECTNESS, "DUR", problem)
                if value is not None:
                    held[key] = shorten(value)
            final[machine.id] = held
            for key, db in keys.items():
                if _has(machine.node, db, key):
                    holders[key] = (*holders.get(key, ()), machine.id)
    problem = check_durability(world.history, final, holders)
    if problem:
        world.fail(CORRECTNESS, "DUR", problem)


def _running_node(world: World) -> Node:
    return next(each.node for each in world.machines.values() if each.node is not None)
