"""Nobody may be elected while an earlier leader can still answer reads from its lease.

After each step the cluster checks that no lease exists beside a newer leader. These tests force the orders of
events in which that could happen.
"""

import pytest

from quoit.base.errors import NotLeader
from quoit.paxos.messages import Prepare
from quoit.quorum.agreement import DIGEST
from quoit.quorum.members import Members
from quoit.raft.messages import PreVoteReply

from .cluster import Cluster, T

HEARTBEAT = 60_000


def beat(cluster, leader, *followers):
    """The leader's next heartbeat reaches only these followers, whose answers extend its lease."""
    cluster.now_us += HEARTBEAT
    cluster.tick(leader)
    cluster.settle(leader, *followers)


def late_prepares(cluster, leader, successor):
    """The leader hands over to a successor whose requests for promises do not arrive yet. Returns them."""
    cluster.transfer(leader, successor)
    while not cluster.replicas[successor].writes:
        cluster.deliver(cluster.bus.pop(0))
    cluster.persist(successor)
    late = [message for message in cluster.bus if isinstance(message[2], Prepare)]
    cluster.bus = []
    return late


def test_a_follower_that_supports_a_lease_does_not_campaign_early():
    """It hears of a newer term, so it knows no leader, and then somebody connects to it."""
    cluster = Cluster(3)
    leader = cluster.elect(1)
    for _ in range(6):
        beat(cluster, 1, 2)
    follower = cluster.core(2)
    follower.step(3, PreVoteReply(leader.term + 1, False), cluster.now_us)
    assert not follower.leader
    assert leader.lease_valid(cluster.now_us)
    follower.campaign_soon(cluster.now_us)
    cluster.now_us += 10_000
    cluster.tick(2)
    cluster.settle(2, 3)
    assert not follower.is_leader
    assert leader.lease_valid(cluster.now_us)
    # It does campaign as soon as nobody can rely on it any more.
    cluster.now_us = follower.contact_us + T
    cluster.tick(2)
    cluster.settle(2, 3)
    assert follower.is_leader


def test_a_late_transfer_does_not_pass_the_lease_of_the_next_successor():
    """Replicas 2 and 3 campaign with ballots of the same round, and 3 has the higher one."""
    cluster = Cluster(3, protocol="paxos")
    cluster.elect(1)
    late = late_prepares(cluster, 1, 3)
    for _ in range(6):
        beat(cluster, 1, 2)
    cluster.transfer(1, 2)
    cluster.settle(1, 2)
    beat(cluster, 2, 1)
    assert cluster.core(2).lease_valid(cluster.now_us)
    for message in late:
        cluster.deliver(message)
    cluster.settle(1, 3)
    assert not cluster.core(3).is_leader


@pytest.mark.parametrize("rounds_known", [False, True])
def test_a_transfer_does_not_pass_a_leader_that_the_old_one_does_not_know(rounds_known):
    """Replica 1 is cut off and has been replaced by 2. When it returns, it hands over to 5."""
    cluster = Cluster(5, protocol="paxos")
    cluster.elect(1)
    beat(cluster, 1, 2, 3, 4, 5)
    cluster.campaign(2)
    cluster.settle(2, 3, 4)
    beat(cluster, 2, 3, 4)
    if rounds_known:
        # Its question is refused, but it learns the newer round.
        cluster.campaign(5)
        cluster.settle(5, 3)
        beat(cluster, 2, 3, 4)
        beat(cluster, 1, 5)
    assert cluster.core(2).lease_valid(cluster.now_us)
    before = cluster.core(5).term
    cluster.transfer(1, 5)
    cluster.settle(1, 3, 4, 5)
    assert cluster.core(5).term > before, "it has campaigned"
    assert not cluster.core(5).is_leader
    assert cluster.core(2).lease_valid(cluster.now_us)


def test_a_transfer_passes_a_leader_of_the_same_round_neither():
    """Replica 2 did not know that 1 had been elected, so both led with ballots of one round."""
    cluster = Cluster(5, protocol="paxos")
    cluster.campaign(1)
    cluster.settle(1, 4, 5)
    assert cluster.core(1).is_leader
    cluster.now_us += T
    cluster.campaign(2)
    cluster.settle(2, 3, 4)
    assert cluster.core(2).is_leader
    beat(cluster, 2, 3, 4)
    old, new = cluster.core(1), cluster.core(2)
    assert old.is_leader and old.term >> 16 == new.term >> 16
    cluster.transfer(1, 5)
    cluster.settle(1, 3, 4, 5)
    assert cluster.core(5).term > new.term, "it has campaigned"
    assert not cluster.core(5).is_leader
    assert new.lease_valid(cluster.now_us)


def test_an_older_release_can_still_hand_over():
    """Its requests do not name the ballot whose leader has given up its lease."""
    cluster = Cluster(3, protocol="paxos")
    cluster.elect(1)
    for sender, to, message in late_prepares(cluster, 1, 3):
        fields = {name: getattr(message, name) for name in message.__struct_fields__}
        cluster.bus.append((sender, to, Prepare(**{**fields, "released": 0})))
    cluster.settle()
    assert cluster.core(3).is_leader


@pytest.mark.parametrize("protocol", ["raft", "paxos"])
def test_a_leader_that_has_removed_itself_has_no_lease(protocol):
    """The only voter that is left needs nobody's vote, so it may lead as soon as it has restarted."""
    cluster = Cluster(2, protocol=protocol)
    leader = cluster.elect(1)
    beat(cluster, 1, 2)
    assert leader.lease_valid(cluster.now_us)
    at = cluster.change(1, Members((2,)))
    assert leader.lease_valid(cluster.now_us)
    while leader.commit_index < at:
        cluster.persist(1)
        cluster.persist(2)
        cluster.deliver(cluster.bus.pop(0))
    assert not leader.lease_valid(cluster.now_us)


# Write-all: replicas read by themselves


def write_all_without_leader():
    """The leader is lost, and another replica leads. Its first entry cannot be chosen."""
    cluster = Cluster(3, protocol="paxos", quorum="all")
    cluster.elect(1)
    cluster.propose(1, b"a")
    cluster.run(200_000)
    return cluster


def readers(cluster):
    return [core.id for core in cluster.alive() if core.lease_valid(cluster.now_us)]


def test_write_all_replicas_go_on_reading_when_the_leader_is_lost():
    cluster = write_all_without_leader()
    cluster.crash(1)
    cluster.elect(2)
    assert not cluster.core(2).can_serve()
    assert readers(cluster) == [2, 3]


def test_write_all_replicas_go_on_reading_beside_a_digest_that_is_not_chosen():
    cluster = write_all_without_leader()
    cluster.crash(3)
    cluster.core(1).propose(b"", cluster.now_us, DIGEST)
    cluster.drain(1)
    cluster.settle()
    assert readers(cluster) == [1, 2]


def test_write_all_replicas_do_not_read_beside_a_write_that_may_be_acknowledged():
    cluster = write_all_without_leader()
    cluster.propose(1, b"b")
    for number in (2, 3, 1):
        cluster.persist(number)
    cluster.settle(1, 2)
    cluster.crash(1)
    cluster.elect(2)
    assert readers(cluster) == []
    cluster.start(1)
    cluster.run(2_000_000)
    assert readers(cluster) == [1, 2, 3]


def test_a_write_all_leader_that_has_removed_itself_does_not_read():
    cluster = write_all_without_leader()
    at = cluster.change(1, Members((2, 3)))
    leader = cluster.core(1)
    while leader.applied_index < at:
        for number in cluster.replicas:
            cluster.persist(number)
        cluster.deliver(cluster.bus.pop(0))
    assert leader.is_leader
    assert 1 not in readers(cluster)
    with pytest.raises(NotLeader):
        cluster.propose(1, b"b")


def test_a_write_all_leader_does_not_read_before_it_has_applied_what_is_chosen():
    """An earlier leader may have acknowledged that."""
    cluster = write_all_without_leader()
    reads = []

    def look(number, ready):
        core = cluster.core(number)
        if ready.committed and core.can_serve():
            reads.append(core.lease_valid(cluster.now_us))

    cluster.on_ready = look
    cluster.propose(1, b"b")
    cluster.run(200_000)
    assert reads == [False]


def test_a_write_all_replica_does_not_read_before_a_leader_has_reached_it():
    """Its directory may have been emptied, which only its peers can notice."""
    cluster = Cluster(3, protocol="paxos", quorum="all")
    assert not cluster.core(2).lease_valid(cluster.now_us)
    cluster.elect(1)
    assert cluster.core(2).lease_valid(cluster.now_us)
