"""How often the nodes without a replica hear who leads a shard."""

import pytest

from quoit.node.services.announcements import Leading
from tests.unit.node.harness import Cluster
from tests.unit.node.letters import letters


@pytest.mark.slow
def test_a_change_is_repeated_often_and_what_stays_the_same_is_not():
    cluster = Cluster(4, founders=(1, 2, 3))
    heard = []

    def edit(source, target, frame):
        if target == 4:
            heard.extend(one.term for one in letters(frame) if isinstance(one, Leading))
        return frame

    cluster.pass_s(6)
    cluster.edit = edit
    cluster.pass_s(5)
    assert len(heard) == 10
    heard.clear()
    leader = cluster.move_leader()
    assert cluster.nodes[4].commands.leader_of(0) == leader, "it hears of a change at once"
    cluster.pass_ms(1_000)
    assert heard.count(cluster.nodes[leader].replicas[0].core.term) >= 10


def test_a_leader_that_has_just_stepped_down_does_not_announce_itself_in_the_next_term():
    """It hears of its successor and repeats its announcements in the same turn."""
    cluster = Cluster(4, founders=(1, 2, 3))
    leader, successor = cluster.leader(), cluster.follower()
    heard = []

    def edit(source, target, frame):
        heard.extend(one for one in letters(frame) if isinstance(one, Leading))
        return frame

    cluster.edit = edit
    core = cluster.nodes[leader].replicas[0].core
    core.become_follower(core.term + (1 << 20), successor, cluster.clock.us)
    announcements = cluster.members[leader].announcements
    announcements.tick(announcements.next_us)
    cluster.run()
    assert not heard
