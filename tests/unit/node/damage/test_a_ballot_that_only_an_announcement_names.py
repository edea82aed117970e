"""An announcement begins a replica, and its sender then forgets the ballot that it has named."""

import pytest

from tests.unit.node.damage.test_forgotten_halves import HALF, OK, ruin, split
from tests.unit.node.harness import Client, Cluster

pytestmark = [pytest.mark.slow, pytest.mark.only("paxos")]


def core_of(cluster, node):
    return cluster.nodes[node].replicas[HALF].core


def test_a_write_all_voter_heals_although_no_other_knows_the_ballot_that_began_it():
    cluster = Cluster(quorum="all", flush_log_bytes=8000, log_tail_entries=2)
    split(cluster)
    leader, (announcer, begun) = cluster.leader(HALF), cluster.followers(HALF)
    assert cluster.leader() == leader
    for _ in range(30):  # The log forgets the split, so only an announcement can begin the half.
        assert Client(cluster, leader).ask("SET", "b", "x" * 900) == OK
        cluster.pass_ms(10)
    assert Client(cluster, leader).ask("SET", "a", "old") == OK

    cluster.disconnect(leader, announcer)
    cluster.disconnect(begun, announcer)
    cluster.pass_s(5)  # It elects itself again and again.
    ruin(cluster, begun)
    cluster.disconnect(leader, begun)
    while HALF not in cluster.nodes[begun].replicas:
        cluster.pass_ms(10)
    ballot = core_of(cluster, announcer).term
    assert core_of(cluster, begun).must_term == ballot > core_of(cluster, leader).term
    assert not core_of(cluster, begun).leader

    ruin(cluster, announcer)
    cluster.connect(leader, begun)
    cluster.pass_s(2)

    assert not core_of(cluster, begun).damaged
    assert Client(cluster, leader).ask("SET", "a", "new") == OK
    last_index = core_of(cluster, leader).last_index
    cluster.pass_s(1)
    assert core_of(cluster, leader).last_index < last_index + 10
