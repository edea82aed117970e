"""A leader is cut off with a change of voters that nobody else has, and its successor fails."""

import pytest

from tests.agreement.cluster import Cluster, T
from tests.agreement.test_forgotten_promises import exchange


@pytest.mark.parametrize("fault", ["death", "damage"])
@pytest.mark.parametrize(
    ("protocol", "reached"),
    [("paxos", (4,)), ("raft", ()), ("raft", (2, 4)), ("raft", (4,))],
)
def test_two_of_three_voters_elect_a_leader_after_an_abandoned_promotion(protocol, reached, fault):
    """The successor's messages get only to the replicas in `reached`."""
    cluster = Cluster(4, protocol=protocol, voters=3)
    leader = cluster.elect(1)
    cluster.start(4)
    cluster.change(1, leader.members.with_learner(4))
    cluster.run(T)
    cluster.change(1, leader.members.with_voter(4))
    cluster.settle(1)
    cluster.now_us += 2 * T
    cluster.campaign(3)
    while not cluster.core(3).is_leader:
        exchange(cluster, 2, 3)
    cluster.settle(3, *reached)
    if fault == "death":
        cluster.crash(3)
    else:
        cluster.forget(3, 1)
        cluster.start(3)
    cluster.run(10 * T)
    assert cluster.leader().term > min(cluster.leaders)


def test_a_learner_gets_the_first_entry_of_a_raft_leader_only_after_its_commit():
    cluster = Cluster(4, voters=3)
    leader = cluster.elect(1)
    cluster.start(4)
    cluster.change(1, leader.members.with_learner(4))
    cluster.run(T)
    cluster.crash(1)
    cluster.now_us += 2 * T
    cluster.campaign(3)
    while not cluster.core(3).is_leader:
        exchange(cluster, 2, 3)
    cluster.lost = lambda message: 2 in message[:2]
    cluster.run(T // 2)
    leader, learner = cluster.core(3), cluster.core(4)
    assert learner.leader == 3 and learner.log.last_index == leader.term_start - 1
    cluster.lost = lambda message: False
    cluster.run(2 * T)
    assert learner.commit_index == leader.term_start


def test_a_learner_gets_lost_entries_again_while_a_new_raft_leader_waits_for_slow_disks():
    cluster = Cluster(4, voters=3, append_bytes_max=100)
    former = cluster.elect(1)
    cluster.start(4)
    cluster.change(1, former.members.with_learner(4))
    cluster.run(T)
    cluster.lost = lambda message: 4 in message[:2]
    for _ in range(5):
        cluster.propose(1, b"x" * 100)
    cluster.run(T // 2)
    cluster.crash(1)
    cluster.now_us += 2 * T
    cluster.campaign(3)
    while not cluster.core(3).is_leader:
        exchange(cluster, 2, 3)
    leader, learner = cluster.core(3), cluster.core(4)

    def beat_while_the_disk_of_2_hangs():
        cluster.now_us = leader.heartbeat_us
        cluster.tick(3)
        while cluster.bus:
            cluster.deliver(cluster.bus.pop(0))
            cluster.persist(3)
            cluster.persist(4)

    had = learner.last_index
    cluster.lost = lambda message: message[1] == 4 and learner.last_index > had
    beat_while_the_disk_of_2_hangs()
    assert had < learner.last_index < leader.commit_index
    cluster.lost = lambda message: False
    for _ in range(30):
        beat_while_the_disk_of_2_hangs()
    assert leader.is_leader and not leader.can_serve()
    assert learner.last_index == learner.commit_index == former.commit_index
