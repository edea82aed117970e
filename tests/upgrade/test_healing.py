"""A leader heals a follower of another release whose log is damaged."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.members.test_new_voters import hold_the_write_that_heals
from tests.upgrade.releases import RELEASED, cluster_of, next_release, released


@pytest.mark.slow
@pytest.mark.parametrize("commit", [RELEASED[0], RELEASED[-1]])
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
@pytest.mark.parametrize("leader_is_old", [True, False])
def test_a_damaged_follower_heals_although_that_write_is_slow(commit, consensus, leader_is_old):
    old = released(commit)
    new = next_release(old.protocol)
    others, damaged = (old, new) if leader_is_old else (new, old)
    releases = {1: others, 2: others, 3: damaged}
    cluster = cluster_of(releases, way_back_us=1 << 50, consensus=consensus)
    cluster.lead(1)
    for _ in range(30):
        cluster.client(1).ask("INCR", "count")
    cluster.pass_ms(100)
    cluster.power_off(3)
    cluster.disks[3].flip("log")
    cluster.start(3)
    assert cluster.nodes[3].replicas[0].core.damaged
    hold_the_write_that_heals(cluster, 3)
    cluster.pass_ms(2000)
    assert cluster.held == {3}
    cluster.held = set()
    cluster.check_replicas()
    # From now on, every election and every write needs the healed replica.
    cluster.stop(1)
    cluster.pass_ms(3000)
    cluster.settle()
    assert cluster.client(3).ask("INCR", "count") == b":31\r\n"


def _with_damaged_write_all_voters(commit, leader_is_old, damaged):
    """Node 1 leads and stays sound. The other two run the other release."""
    old = released(commit)
    new = next_release(old.protocol)
    leader, others = (old, new) if leader_is_old else (new, old)
    releases = {1: leader, 2: others, 3: others}
    cluster = cluster_of(releases, way_back_us=1 << 50, consensus="paxos", quorum="all")
    cluster.lead(1)
    for _ in range(30):
        cluster.client(1).ask("INCR", "count")
    cluster.pass_ms(100)
    for number in damaged:
        cluster.power_off(number)
        cluster.disks[number].flip("log")
    for number in damaged:
        cluster.start(number)
    return cluster


def _damaged(cluster):
    return {number for number, node in cluster.nodes.items() if node.replicas[0].core.damaged}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("commit", "leader_is_old", "damaged"),
    [
        (RELEASED[0], True, {3}),
        (RELEASED[0], False, {2, 3}),
        beyond(
            "up to 5f16cbb7, a leader needs all other voters to be sound", RELEASED[0], True, {2, 3}
        ),
        ("09719bd5", True, {2, 3}),
        (RELEASED[-1], True, {2, 3}),
        (RELEASED[-1], False, {2, 3}),
    ],
)
def test_a_write_all_leader_heals_voters_of_another_release(commit, leader_is_old, damaged):
    cluster = _with_damaged_write_all_voters(commit, leader_is_old, damaged)
    assert _damaged(cluster) == damaged
    cluster.pass_ms(5000)
    assert not _damaged(cluster)
    assert cluster.client(3).ask("INCR", "count") == b":31\r\n"
    cluster.check_replicas()


@pytest.mark.slow
def test_two_damaged_write_all_voters_heal_once_the_sound_one_is_upgraded():
    cluster = _with_damaged_write_all_voters(RELEASED[0], True, {2, 3})
    cluster.pass_ms(5000)
    assert _damaged(cluster) == {2, 3}
    cluster.replace(1, next_release(released(RELEASED[0]).protocol))
    cluster.pass_ms(5000)
    assert not _damaged(cluster)
    assert cluster.client(3).ask("INCR", "count") == b":31\r\n"
    cluster.check_replicas()
