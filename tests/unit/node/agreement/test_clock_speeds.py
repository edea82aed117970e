"""Reads at a leader that is cut off while the nodes' clocks run at different speeds."""

import pytest

from quoit.quorum import silence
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


@pytest.mark.slow
@pytest.mark.parametrize("drift_ppm", [1_000, 10_000, 100_000])
@pytest.mark.parametrize("case", ["heartbeats", "shared beats", "restarted voters"])
def test_nobody_is_elected_in_the_last_microsecond_of_a_lease(case, drift_ppm):
    """The clocks are as far apart as the bound allows, and neither messages nor disks take time."""
    is_shared = case == "shared beats"
    cluster = DriftingCluster(drift_ppm=drift_ppm, shared_beat_shards_min=1 if is_shared else 99)
    leader, voters = cluster.leader(), cluster.followers()
    for number, node in cluster.nodes.items():
        node.clock.drift(-drift_ppm if number == leader else drift_ppm)
    cluster.pass_ms(1000)
    old, old_clock = cluster.nodes[leader].replicas[0].core, cluster.nodes[leader].clock
    assert (old.silent is not None) == is_shared
    # Stop at the moment of a beat, so that a restart does not prolong the voters' wait.
    silence.catch_up(old, old_clock.us)
    until_us = old.lease.until_us
    while old.lease.until_us == until_us:
        cluster.pass_ms(10)
        silence.catch_up(old, old_clock.us)
    for voter in voters:
        if case == "restarted voters":
            cluster.stop(voter)
            cluster.start(voter)
            cluster.nodes[voter].clock.drift(drift_ppm)
        cluster.disconnect(leader, voter)

    def is_elected():
        node = cluster.nodes[voters[0]]
        core = node.replicas[0].core
        core.leave_beat()
        core.election_us = 0
        core.tick(node.clock.us)
        cluster.run()
        return core.is_leader

    for step_us in (1000, 1):
        while old.lease_valid(old_clock.us):
            cluster.clock.us += step_us
        cluster.clock.us -= step_us
    assert old.lease_valid(old_clock.us)
    assert not is_elected()
    # The margin is no larger than it has to be, except for a term in the square of the drift.
    cluster.clock.us += 3 * old.config.election_timeout_us * drift_ppm**2 // PPM**2 + 5
    assert is_elected()
