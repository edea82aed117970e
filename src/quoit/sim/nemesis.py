"""The nemesis begins faults at random, and ends them.

The run's options say which kinds happen, how often and for how long. The nemesis draws kinds and times from
its own stream of random numbers, and each fault draws the rest from a stream of its own. Every fault ends by
itself. `stop` ends all of them at once, which begins the liveness part of a run.
"""

import random
from collections.abc import Callable

from quoit.sim.faults import clients, damage, disks, life, machines, network, operators
from quoit.sim.faults.context import Context, Fault, World
from quoit.sim.machine import FLUSH_US, TURN_US
from quoit.sim.options import LIFE, stream

__all__ = ["KINDS", "Nemesis"]

KINDS: dict[str, Callable[[Context, random.Random], None]] = {
    "split": network.split,
    "oneway": network.oneway,
    "pair": network.pair,
    "bridge": network.bridge,
    "swizzle": network.swizzle,
    "chase": network.chase,
    "loss": network.loss,
    "jitter": network.jitter,
    "reorder": network.reorder,
    "hold": network.hold,
    "duplicate": network.duplicate,
    "slow_link": network.slow_link,
    "small_frames": network.small_frames,
    "reset": network.reset,
    "leftover": network.leftover,
    "drop_reply": clients.drop_reply,
    "rush": clients.rush,
    "kill": machines.kill,
    "kill_all": machines.kill_all,
    "power_cut": machines.power_cut,
    "power_cut_all": machines.power_cut_all,
    "oust": machines.oust,
    "crash_point": machines.crash_point,
    "boot_fail": machines.boot_fail,
    "pause": machines.pause,
    "suspend": machines.suspend,
    "slow": machines.slow,
    "compute": machines.compute,
    "wall_jump": machines.wall_jump,
    "drift": machines.drift,
    "sync_error": disks.sync_error,
    "full": disks.full,
    "readonly": disks.readonly,
    "slow_disk": disks.slow_disk,
    "hang_disk": disks.hang_disk,
    "flip": damage.flip,
    "misdirect": damage.misdirect,
    "ruin": damage.ruin,
    "stale": damage.stale,
    "flip_data": damage.flip_data,
    "rollback": damage.rollback,
    "wipe": damage.wipe,
    "end": operators.end,
    "changeover": operators.changeover,
    "transfer": operators.transfer,
    "members": operators.members,
    "ring": operators.ring,
    "split_shard": operators.split_shard,
    "merge_shard": operators.merge_shard,
    "slow_flush": disks.slow_flush,
    "straggler": network.straggler,
    "wrong_clock": machines.wrong_clock,
    "join": life.join,
    "absence": life.absence,
    "die": life.die,
    "decommission": life.decommission,
    "remove": life.remove,
    "cancel": life.cancel,
    "set_factor": life.set_factor,
    "doze": network.doze,
    "late_replies": network.late_replies,
}
"""Fault kind -> the function that begins such a fault. `FAULTS` in options.py describes the kinds."""

_FIRST_US = 800_000


class Nemesis:
    """Decides when faults happen.

    context   the interface between the faults and the world
    timeline  the faults so far, in the order in which they began
    """

    def __init__(self, world: World) -> None:
        self.world = world
        self.options = world.options
        self.context = Context(world)
        self.rng = stream(world.options.seed, "nemesis")
        self.timeline: list[Fault] = []

    def start(self) -> None:
        """Begin with random faults as soon as the cluster has had time to elect its first leaders."""
        self.world.after(_FIRST_US, self._next)
        self.world.after(self.options.safety_us // 2, self._ensure_election)

    def stop(self) -> None:
        """End all faults for good, repair the machines and the network, and start every node that does not
        run."""
        self.context.stop()
        if any(kind in LIFE for kind in self.options.faults):
            life.complete(self.context)
        self.world.network.heal()
        for machine in self.world.machines.values():
            machine.disk.clear_faults()
            machine.hang_until = 0
            machine.disk_us = self.options.disk_us
            machine.flush_us = FLUSH_US
            machine.turn_us = TURN_US
            machine.work_factor = 1
            machine.crashes.armed = []
            machine.resume()
            machine.scrub()
            if machine.ending:
                machine.stop(power=False, reason="it was asked to end")
            if machine.node is None:
                self.world.start(machine.id)
        workload = self.world.workload
        workload.drop_replies, workload.rush, workload.hot = 0.0, 1, -1

    def _next(self) -> None:
        if self.context.stopped:
            return
        kinds, weights = self.options.faults, self.options.weights
        if kinds:
            kind = self.rng.choices(kinds, weights or None)[0]
            self.inflict(kind, len(self.timeline) + 1)
        delay = 1 + self.context.delay_us(self.rng, self.options.fault_gap_us)
        self.world.after(delay, self._next)

    def _ensure_election(self) -> None:
        """Kill a leader if no leader has changed yet. A run without such a change tests little."""
        options = self.options
        if options.faults and len(self.world.watcher.leaderships) <= options.shards:
            self.inflict("oust", len(self.timeline) + 1)

    def inflict(self, kind: str, number: int) -> None:
        """Begin a fault of that kind. It draws from the stream with that number."""
        if self.context.stopped:
            return
        self.timeline.append(Fault(self.world.now_us, kind, number))
        self.world.note(0, "fault", kind=kind, number=number)
        KINDS[kind](self.context, stream(self.options.seed, f"nemesis/{number}"))
