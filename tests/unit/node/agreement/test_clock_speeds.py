"""Reads at a leader that is cut off while the nodes' clocks run at different speeds."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.harness import Client, Clock, Cluster

OK = b"+OK\r\n"
OLD = b"$3\r\nold\r\n"
PPM = 1_000_000
SLEW_PPM = 83_333
"""By default, chrony changes a clock's speed by up to a twelfth while it corrects the time."""


class DriftingClock(Clock):
    """A node's clock, which gains `gain_ppm` on the true one from the call of `drift` on."""

    def __init__(self, true):
        self.true = true
        self.wall_shift_ms = self.gain_ppm = self.since_us = 0

    @property
    def us(self):
        return self.true.us + (self.true.us - self.since_us) * self.gain_ppm // PPM

    def drift(self, gain_ppm):
        self.gain_ppm, self.since_us = gain_ppm, self.true.us


class DriftingCluster(Cluster):
    def start(self, number):
        true = self.clock
        self.clock = DriftingClock(true)
        super().start(number)
        self.clock = true


@pytest.mark.slow
@pytest.mark.parametrize(
    ("leader_ppm", "voters_ppm", "settings"),
    [
        (-10_000, 10_000, {}),
        (-SLEW_PPM, SLEW_PPM, {"drift_ppm": 100_000}),
        (-SLEW_PPM, SLEW_PPM, {"lease_enabled": False}),
        beyond("NTP can slow a clock by more than the default drift_ppm", -SLEW_PPM, 0, {}),
    ],
)
def test_a_replaced_leader_with_a_slow_clock_returns_no_old_value(leader_ppm, voters_ppm, settings):
    cluster = DriftingCluster(tick_us=1000, idle_tick_us=1000, **settings)
    leader, voters = cluster.leader(), cluster.followers()
    for number, node in cluster.nodes.items():
        node.clock.drift(leader_ppm if number == leader else voters_ppm)
    # One voter has drawn the shortest time-out.
    successor = cluster.nodes[voters[0]]
    timeout_us = successor.config.election_timeout_us
    successor.replicas[0].core.patience_us = timeout_us
    reader = Client(cluster, leader)
    assert reader.ask("SET", "a", "old") == OK
    for voter in voters:
        cluster.disconnect(leader, voter)

    cluster.clock.us += timeout_us * (PPM - voters_ppm) // PPM - 5000
    for _ in range(20):
        if not successor.serving:
            cluster.pass_ms(1, tick_ms=1)
    assert Client(cluster, voters[0]).ask("SET", "a", "new") == OK

    assert reader.ask("GET", "a") != OLD
