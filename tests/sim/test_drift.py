"""The clocks of a simulated cluster are as wrong as its settings allow."""

import random

import pytest

from quoit.sim.clock import PPM
from quoit.sim.faults.context import Context
from quoit.sim.faults.machines import drift
from quoit.sim.options import Options
from quoit.sim.world import World

BOUND = 10_000


def test_clocks_start_anywhere_within_the_drift_bound() -> None:
    worlds = [World(Options(seed=seed, nodes=5, drift_ppm=BOUND)) for seed in range(1, 21)]
    gains = [one.clock.rate_ppm - PPM for world in worlds for one in world.machines.values()]
    assert -BOUND <= min(gains) < -0.8 * BOUND
    assert 0.8 * BOUND < max(gains) <= BOUND


@pytest.mark.parametrize(("lease", "most"), [(True, BOUND), (False, 100_000)])
def test_a_drifting_clock_reaches_the_bound_and_exceeds_it_only_without_leases(
    lease: bool, most: int
) -> None:
    world = World(Options(seed=1, drift_ppm=BOUND, lease=lease))
    context, rng = Context(world), random.Random(1)
    for _ in range(50):
        drift(context, rng)
    gains = {rate - PPM for one in world.machines.values() for rate in one.clock.rates[1:]}
    assert gains == {-most, 0, most}
