"""A node has lost its log and its mark, and follows a leader that it has helped to replace."""

import pytest

from quoit.storage import log_format as form
from tests.known_limits import beyond
from tests.unit.node.damage.test_forgotten_halves import NEW, OK, outlive_leader, ruin
from tests.unit.node.damage.test_forgotten_term import replace_leader
from tests.unit.node.harness import Client, Cluster

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("decays", [False, True])
def test_a_replaced_leader_does_not_heal_it_after_another_restart(decays):
    cluster = Cluster()
    old, new, ruined = replace_leader(cluster)
    ruin(cluster, ruined, cluster.engines[ruined].crash(0))
    cluster.disconnect(new, ruined)
    while not cluster.nodes[ruined].replicas[0].core.last_index:
        cluster.pass_ms(10)
    disk, segment = cluster.disks[ruined], cluster.nodes[ruined].disk.log.segment
    cluster.stop(ruined)
    cluster.engines[ruined] = cluster.engines[ruined].crash(0)
    if decays:
        name = form.segment_name(segment)
        disk.flip_at(name, disk.open(name).pread(0, 1 << 20).index(b"old"))
    cluster.start(ruined)
    cluster.disconnect(new, ruined)
    cluster.pass_ms(200)
    assert outlive_leader(cluster, new, old) == NEW


@pytest.mark.parametrize(
    "arrives",
    [False, beyond("a replaced leader can commit an entry that was acknowledged before", True)],
)
def test_a_late_acknowledgement_does_not_let_a_replaced_leader_heal_it(arrives):
    cluster = Cluster()
    old, (new, ruined) = cluster.leader(), cluster.followers()
    assert Client(cluster, old).ask("SET", "a", "old") == OK
    cluster.disconnect(old, ruined)
    cluster.nodes[ruined].replicas[0].core.election_us += 1_000_000
    cluster.slow = {(new, old)}
    Client(cluster, old).ask("SET", "b", "1")
    late = list(cluster.waiting)
    cluster.slow.add((old, new))
    cluster.nodes[new].replicas[0].core.election_us = cluster.clock.us + 320_000
    cluster.nodes[new].replicas[0].wake()
    while not cluster.nodes[new].serving:
        cluster.pass_ms(10)
    assert Client(cluster, new).ask("SET", "a", "new") == OK
    ruin(cluster, ruined, cluster.engines[ruined].crash(0))
    cluster.disconnect(new, ruined)
    while not cluster.nodes[ruined].replicas[0].core.last_index:
        cluster.pass_ms(10)
    for _, _, payload in late if arrives else ():
        cluster.nodes[old].on_frame(new, payload)
    cluster.disconnect(old, new)
    cluster.release()
    cluster.pass_ms(200)
    assert Client(cluster, old).ask("GET", "a") != b"$3\r\nold\r\n"
