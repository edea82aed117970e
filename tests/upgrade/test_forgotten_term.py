"""A follower loses its log and its mark, and returns while a node of the other release still leads."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.damage.test_forgotten_halves import ruin
from tests.upgrade.releases import cluster_of, next_release, released

_LAST_WITHOUT_EXTRA_ENTRY = "daa851ac"
_NEEDS_ITSELF = "it waits for one more entry, which one of two Raft voters cannot commit alone"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("consensus", "size", "follower_is_new"),
    [
        ("raft", 3, True),
        ("paxos", 3, True),
        ("paxos", 2, True),
        ("raft", 2, False),
        beyond(_NEEDS_ITSELF, "raft", 2, True),
    ],
)
def test_a_follower_without_a_term_heals_in_an_idle_shard(consensus, size, follower_is_new):
    old = released(_LAST_WITHOUT_EXTRA_ENTRY)
    new = next_release(old.protocol)
    others, follower = (old, new) if follower_is_new else (new, old)
    releases = {**dict.fromkeys(range(1, size), others), size: follower}
    cluster = cluster_of(releases, way_back_us=1 << 50, consensus=consensus)
    cluster.lead(1)
    cluster.client(1).ask("INCR", "count")
    cluster.pass_ms(100)
    # All disks are of the first node's release, but each release catches only its own DiskFault.
    cluster.disks[size].__class__ = follower.part("sim.disk").SimDisk
    ruin(cluster, size)
    assert cluster.nodes[size].replicas[0].core.damaged
    cluster.pass_ms(3000)
    assert not cluster.nodes[size].replicas[0].core.damaged
    assert cluster.client(size).ask("INCR", "count") == b":2\r\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    "leader_is_new", [True, beyond("an older leader does not know why the follower asks", False)]
)
def test_the_log_does_not_grow_while_the_follower_cannot_reach_the_third_voter(leader_is_new):
    old = released(_LAST_WITHOUT_EXTRA_ENTRY)
    new = next_release(old.protocol)
    releases = {1: new if leader_is_new else old, 2: old, 3: new}
    cluster = cluster_of(releases, way_back_us=1 << 50)
    cluster.lead(1)
    cluster.client(1).ask("INCR", "count")
    cluster.pass_ms(100)
    cluster.disks[3].__class__ = new.part("sim.disk").SimDisk
    ruin(cluster, 3)
    cluster.disconnect(2, 3)
    cluster.pass_ms(700)
    assert cluster.nodes[1].replicas[0].core.last_index < 20
