"""A leader commits a change of voters, and dies before its followers hear of the commit."""

import pytest

from tests.agreement.cluster import Cluster, T
from tests.known_limits import beyond


def promote_third_voter_and_die(protocol: str, is_told: bool) -> Cluster:
    """Replica 1 makes 3 a voter beside 1 and 2. All three store the change."""
    cluster = Cluster(3, protocol=protocol, voters=2)
    leader = cluster.elect(1)
    cluster.start(3)
    cluster.change(1, leader.members.with_learner(3))
    cluster.run(T)
    index = cluster.change(1, leader.members.with_voter(3))
    cluster.lost = lambda message: message[0] == 1 and leader.commit_index >= index and not is_told
    cluster.settle()
    cluster.crash(1)
    cluster.lost = lambda message: False
    return cluster


@pytest.mark.parametrize(
    ("protocol", "is_told"),
    [
        ("raft", False),
        ("paxos", True),
        beyond("Paxos needs the old voters until a replica knows the outcome", "paxos", False),
    ],
)
def test_two_of_three_voters_elect_a_leader_just_after_a_promotion(protocol, is_told):
    cluster = promote_third_voter_and_die(protocol, is_told)
    cluster.run(10 * T)
    assert cluster.leader().members.voters == (1, 2, 3)


def test_a_paxos_promotion_with_an_unknown_outcome_ends_when_the_leader_returns():
    cluster = promote_third_voter_and_die("paxos", is_told=False)
    cluster.run(10 * T)
    cluster.start(1)
    cluster.run(10 * T)
    assert cluster.leader().members.voters == (1, 2, 3)
