"""The only voter of a write-all shard promotes a second one, and forgets that the change is chosen."""

from tests.agreement.cluster import Cluster, T
from tests.agreement.test_forgotten_promises import beat, exchange, lose


def promise_alone(cluster, number):
    """Let a replica wait for answers in vain, until it has written a ballot of its own."""
    while cluster.core(number).role != "candidate":
        cluster.now_us += T // 10
        cluster.tick(number)
    cluster.bus = []
    cluster.persist(number)


def test_a_learner_gets_no_entry_of_a_ballot_that_the_promoted_voter_does_not_know():
    cluster = Cluster(3, protocol="paxos", quorum="all", voters=1)
    first = cluster.elect(1)
    cluster.run(T)
    for number in (2, 3):
        cluster.start(number)
        cluster.change(1, first.members.with_learner(number))
        cluster.run(T)
    cluster.change(1, first.members.with_voter(2))
    while 2 not in first.members.voters:
        exchange(cluster, 1, 2, 3)
    cluster.crash(1)  # It has told 2 that the promotion is chosen, but has not recorded that.
    cluster.settle(1, 2)
    cluster.start(1)
    cluster.drain(1)
    for _ in range(3):
        promise_alone(cluster, 1)
        beat(cluster, 1, 3)
    forgotten = [term for term in cluster.leaders if term > first.term]

    lose(cluster, 1, "all")
    for term in forgotten:
        cluster.forget_leadership(term)
    promise_alone(cluster, 2)
    beat(cluster, 2, 1)
    index, term = cluster.propose(2, b"acknowledged")
    cluster.settle(1, 2)
    assert cluster.last_committed == index and not cluster.core(1).damaged

    # A ballot leaves no entry, so the next one begins at the same index as before the damage.
    promise_alone(cluster, 1)
    cluster.crash(1)
    cluster.bus = []
    cluster.start(1)
    cluster.drain(1)
    promise_alone(cluster, 1)
    beat(cluster, 1, 2)
    cluster.transfer(1, 2)
    cluster.settle(1, 2)
    cluster.run(4 * T)
    assert cluster.core(3).commit_index > index
    assert cluster.core(3).term_at(index) == term
