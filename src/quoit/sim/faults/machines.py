"""Faults of processes, machines and clocks."""

import random

from quoit.sim.clock import PPM
from quoit.sim.crash_points import OFTEN, POINTS
from quoit.sim.faults.context import Context
from quoit.sim.machine import TURN_US, Machine

__all__ = [
    "boot_fail", "crash_point", "drift", "kill", "kill_all", "oust", "pause", "power_cut", "power_cut_all",
    "slow", "suspend", "wall_jump", "wrong_clock",
]  # fmt: skip

_BEYOND_BOUND_PPM = 100_000


def kill(context: Context, rng: random.Random) -> None:
    """Processes are killed."""
    _stop(context, rng, "kill", context.pick_some(rng), power=False)


def kill_all(context: Context, rng: random.Random) -> None:
    """All processes are killed."""
    _stop(context, rng, "kill_all", list(context.world.machines.values()), power=False)


def power_cut(context: Context, rng: random.Random) -> None:
    """Machines lose their power, and with it what was not synced."""
    _stop(context, rng, "power_cut", context.pick_some(rng), power=True)


def power_cut_all(context: Context, rng: random.Random) -> None:
    """All machines lose their power at once."""
    _stop(context, rng, "power_cut_all", list(context.world.machines.values()), power=True)


def _stop(
    context: Context, rng: random.Random, kind: str, machines: list[Machine], *, power: bool
) -> None:
    for machine in machines:
        if machine.node is not None:
            context.world.hit(kind)
            machine.stop(power=power, reason=kind)
        context.restart(rng, machine)


def oust(context: Context, rng: random.Random) -> None:
    """The newest leader is killed for longer than an election takes."""
    machine = context.world.machines.get(context.newest_leader())
    if machine is None or machine.node is None:
        return
    context.world.hit("oust")
    machine.stop(power=rng.random() < 0.5, reason="oust")
    delay = 4 * context.options.election_timeout_us + context.delay_us(rng, 200_000)
    context.world.after(delay, context.revive, rng, machine)


def crash_point(context: Context, rng: random.Random) -> None:
    """Some crash points are armed, and every process that reaches one dies there.

    A point that every log write passes is armed on one machine. The others are armed on all machines, because
    it is unknown which one will get there."""
    machines = list(context.world.machines.values())
    rare = [point for point in POINTS if point not in OFTEN]
    for point in [*rng.sample(OFTEN, 3), *rng.sample(rare, 4)]:
        chosen = [rng.choice(machines)] if point in OFTEN else machines
        if point.startswith("boot") and chosen[0].node is not None:
            chosen[0].stop(power=rng.random() < 0.5, reason="crash_point")
        for machine in chosen:
            machine.crashes.arm(point)
            context.world.note(machine.id, "armed", point=point)
    context.world.after(50_000, _restart_crashed, context, rng)


def _restart_crashed(context: Context, rng: random.Random) -> None:
    """Restart processes that died soon, so that they can reach the next crash point."""
    if context.stopped:
        return
    for machine in context.world.machines.values():
        if machine.node is None and rng.random() < 0.3:
            context.world.start(machine.id)
    context.world.after(100_000, _restart_crashed, context, rng)


def boot_fail(context: Context, rng: random.Random) -> None:
    """A process is killed and cannot start at first, because its disk is read-only, full or failing."""
    machine = context.pick(rng)
    disk = machine.disk
    if machine.node is None:
        return
    machine.stop(power=rng.random() < 0.5, reason="boot_fail")
    begin = rng.choice((disk.readonly, disk.full, disk.sync_error))
    begin()
    context.world.after(1_000, _boot, context, rng, machine)
    context.end_after(context.length_us(rng), disk.clear_faults)


def _boot(context: Context, rng: random.Random, machine: Machine) -> None:
    if context.stopped or machine.node is not None:
        return
    context.world.start(machine.id)
    if machine.node is None:
        context.world.hit("boot_fail")
    context.restart_later(rng, machine)


def pause(context: Context, rng: random.Random) -> None:
    """A process stands still."""
    machine = context.pick(rng)
    if machine.node is not None and not machine.paused:
        machine.pause("pause")
        context.end_after(context.length_us(rng), machine.resume)


def compute(context: Context, rng: random.Random) -> None:
    """A process works on one long command, and says so."""
    machine = context.pick(rng)
    if machine.node is not None and not machine.paused:
        machine.compute()
        context.end_after(context.length_us(rng), machine.resume)


def suspend(context: Context, rng: random.Random) -> None:
    """A machine sleeps for longer than any lease, and loses its connections."""
    machine = context.pick(rng)
    if machine.node is None or machine.paused:
        return
    machine.pause("suspend")
    network = context.world.network

    def end() -> None:
        for link in network.links.values():
            if machine.id in (link.sender, link.receiver):
                network.drop(link)
        machine.resume()

    context.end_after(500_000 + context.length_us(rng), end)


def slow(context: Context, rng: random.Random) -> None:
    """A process gets little CPU."""
    machine = context.pick(rng)
    machine.turn_us = rng.choice((3_000, 30_000, 100_000))

    def end() -> None:
        machine.turn_us = TURN_US

    context.end_after(context.length_us(rng), end)


def wall_jump(context: Context, rng: random.Random) -> None:
    """A machine's Unix time jumps."""
    machine = context.pick(rng)
    if machine.node is not None:
        context.world.hit("wall_jump")
    machine.clock.jump_wall(rng.choice((-3_600_000, -500, 500, 3_600_000)))


def wrong_clock(context: Context, rng: random.Random) -> None:
    """A machine's Unix time is minutes or hours ahead for a while, and then right again."""
    machine = context.pick(rng)
    if machine.node is not None:
        context.world.hit("wrong_clock")
    ahead_ms = rng.choice((60_000, 1_800_000, 7_200_000))
    machine.clock.jump_wall(ahead_ms)

    def end() -> None:
        machine.clock.jump_wall(-ahead_ms)

    context.end_after(context.length_us(rng), end)


def drift(context: Context, rng: random.Random) -> None:
    """A clock changes its rate, within the bound that leases allow. Without leases it exceeds the bound."""
    machine = context.pick(rng)
    if machine.node is not None:
        context.world.hit("drift")
    options = context.options
    most = options.drift_ppm if options.lease else _BEYOND_BOUND_PPM
    machine.clock.set_rate(PPM + rng.choice((-most, 0, most)))
