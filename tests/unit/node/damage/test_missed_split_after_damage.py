"""A node whose log was repaired long ago misses a split, and returns when the new half needs it."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.damage.test_forgotten_halves import HALF, OK, split
from tests.unit.node.damage.test_healing_without_quorum import writes_after_damage
from tests.unit.node.harness import Client, Cluster

UNCONFIRMED = "a damaged replica needs the terms of both other voters"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("was_damaged", "fault"),
    [(False, "full disk"), (False, "stop"), (True, "full disk"), beyond(UNCONFIRMED, True, "stop")],
)
def test_it_takes_the_place_of_a_voter_that_fails(was_damaged, fault):
    cluster = Cluster(segment_bytes=1 << 18, flush_log_bytes=8000, log_tail_entries=2)
    client, (absent, failing) = Client(cluster, cluster.leader()), cluster.followers()
    if was_damaged:
        assert writes_after_damage(cluster, absent)
    assert cluster.nodes[absent].replicas[0].core.is_sound
    cluster.stop(absent)
    split(cluster)
    for _ in range(30):  # The log forgets the split, so only an announcement can begin the half.
        assert client.ask("SET", "b", "x" * 900) == OK
        cluster.pass_ms(10)
    if fault == "stop":
        cluster.stop(failing)
    else:
        cluster.disks[failing].full()
        cluster.pass_ms(50)
        assert any(client.ask("SET", "a", "v" * 20_000) != OK for _ in range(40))
    cluster.start(absent)
    cluster.pass_s(3)
    assert cluster.nodes[absent].replicas[HALF].core.is_sound
    assert Client(cluster, absent).ask("SET", "a", "new") == OK


@pytest.mark.slow
@pytest.mark.parametrize("returns", [True, beyond(UNCONFIRMED, False)])
def test_it_does_so_after_a_power_cut_during_the_split(returns):
    cluster = Cluster()
    leader, (absent, failing) = cluster.leader(), cluster.followers()
    assert writes_after_damage(cluster, absent)
    cluster.still = {absent}
    split(cluster)
    while HALF not in cluster.nodes[absent].replicas:
        cluster.pass_ms(100)
        cluster.flush(absent)
    cluster.power_off(absent)  # The engine has the half, but the log does not.
    cluster.still = set()
    assert Client(cluster, leader).ask("SET", "a", "old") == OK
    cluster.stop(failing)
    cluster.start(absent)
    assert cluster.nodes[absent].replicas[HALF].core.damaged
    cluster.pass_s(2)
    if returns:
        cluster.start(failing)
        cluster.pass_s(2)
    assert cluster.nodes[absent].replicas[HALF].core.is_sound
