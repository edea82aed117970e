"""A leader is cut off with a change of voters that nobody else has, and its successor fails."""

import pytest

from tests.agreement.cluster import Cluster, T
from tests.agreement.test_forgotten_promises import exchange
from tests.known_limits import beyond

_ONLY_THE_LEARNER = "the former leader needs the learner's vote, but the learner has a newer log"


@pytest.mark.parametrize("fault", ["death", "damage"])
@pytest.mark.parametrize(
    ("protocol", "reached"),
    [("paxos", (4,)), ("raft", ()), ("raft", (2, 4)), beyond(_ONLY_THE_LEARNER, "raft", (4,))],
)
def test_two_of_three_voters_elect_a_leader_after_an_abandoned_promotion(protocol, reached, fault):
    """The successor's first entry gets only to the replicas in `reached`."""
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
