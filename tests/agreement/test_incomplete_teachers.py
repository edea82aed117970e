"""A Paxos replica has lost log records and its mark while it waited for a snapshot (healing.may_teach)."""

import pytest

from quoit.base.errors import InvariantViolated
from tests.agreement.cluster import Cluster, T
from tests.agreement.test_forgotten_promises import beat, lose
from tests.known_limits import beyond


@pytest.mark.parametrize("lost", ["all", "newest"])
@pytest.mark.parametrize(
    "is_incomplete",
    [False, beyond("an incomplete replica waits for no ballots", True, raises=InvariantViolated)],
)
def test_a_replaced_leader_does_not_learn_from_it_what_is_chosen(lost, is_incomplete):
    """Leader 1's entry is chosen two ballots later (Raft, figure 8), and the state record of replica 3 ends
    there. Leaders 1 and 2 have noticed nothing."""
    cluster = Cluster(5, protocol="paxos", lease_enabled=False)
    first = cluster.elect(1)
    beat(cluster, 1, 2, 3, 4, 5)
    index, _ = cluster.propose(1, b"chosen two ballots later")
    cluster.settle(1, 3)
    cluster.now_us += 2 * T
    cluster.lost = lambda message: bool(getattr(message[2], "entries", None))
    second = cluster.elect(2, 2, 4, 5)
    cluster.lost = lambda message: False
    cluster.propose(2, b"never chosen")
    cluster.settle(2)
    cluster.elect(3, 3, 4, 5)
    lose(cluster, 3, lost)
    cluster.crash(3)
    cluster.replicas[3].disk.applied = index
    cluster.start(3)
    cluster.core(3).incomplete = is_incomplete
    first.patient_us = second.patient_us = cluster.now_us
    beat(cluster, 1, 3)
    beat(cluster, 2, 1)
    assert first.leader == 2
