"""Runs a simulation, from its options to the verdict.

A run has four parts: the start; *safety*, in which faults happen while clients work; *liveness*, in which
there are no more faults and each shard must soon answer through every node (liveness.py); and the verdict of
all checkers (verdict.py).
"""

from collections.abc import Callable

from quoit.sim.liveness import settle
from quoit.sim.nemesis import Nemesis
from quoit.sim.options import Options
from quoit.sim.scaled_limits import scaled_limits
from quoit.sim.verdict import Result, judge
from quoit.sim.world import World

__all__ = ["compare_now_and_then", "run"]


def run(options: Options, trace: Callable[[str], None] | None = None) -> Result:
    """Run a simulation with random faults to its end."""
    with scaled_limits(options.limits_divisor, options.commands_divisor, options.append_bytes):
        return _run(options, trace)


def _run(options: Options, trace: Callable[[str], None] | None) -> Result:
    world = World(options, trace=trace)
    nemesis = Nemesis(world)
    world.start_all()
    world.workload.start()
    nemesis.start()
    compare_now_and_then(world)
    world.run_until(options.safety_us)
    nemesis.stop()
    settle(world)
    return judge(world, nemesis.timeline)


def compare_now_and_then(world: World) -> None:
    """Compare the replicas' data twice a second until the faults end."""
    if world.now_us < world.options.safety_us:
        world.watcher.compare_replicas()
        world.after(500_000, compare_now_and_then, world)
