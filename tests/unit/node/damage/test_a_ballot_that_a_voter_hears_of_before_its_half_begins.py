"""A write-all voter elects itself in a new half, and announces that to a voter whose half has not begun.
Then it loses its log, and no replica knows that ballot."""

import pytest

from tests.unit.node.damage.test_forgotten_halves import HALF, OK, ruin
from tests.unit.node.harness import Client, Cluster

pytestmark = [pytest.mark.slow, pytest.mark.only("paxos")]


def test_a_voter_believes_its_leader_about_who_is_behind():
    cluster = Cluster(quorum="all")
    leader, (announcer, slow) = cluster.leader(), cluster.followers()
    assert cluster.members[leader].splitting.begin(0, 8192, HALF, 0) == ""
    while HALF not in cluster.nodes[slow].shards.unborn:
        cluster.clock.us += 1000
        for number, node in cluster.nodes.items():
            node.tick()
            if number in cluster.flushes:
                cluster.flush(number)
        cluster.step()
    cluster.still.add(slow)
    cluster.pass_ms(500)
    cluster.disconnect(announcer, leader)
    cluster.power_off(leader)
    cluster.pass_s(8)
    announcements = cluster.members[slow].announcements
    forgotten = announcements.known[HALF]
    assert forgotten.behind and HALF not in cluster.nodes[slow].replicas

    ruin(cluster, announcer)
    cluster.cut.clear()
    cluster.start(leader)
    cluster.still.clear()
    cluster.pass_s(20)

    assert Client(cluster, slow).ask("SET", "a", "new") == OK
    assert cluster.nodes[slow].replicas[HALF].core.term < forgotten.term
    assert announcements.behind_in(HALF) == ()
