"""A leader heals a follower of another release whose log is damaged."""

import pytest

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
