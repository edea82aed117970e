"""Writes that wait behind a change of members that Paxos cannot choose."""

import pytest

from tests.unit.node.harness import Client, Cluster

pytestmark = [pytest.mark.only("paxos"), pytest.mark.slow]


def stuck(mode):
    cluster = Cluster(
        4, founders=(1, 2, 3), consensus="paxos", quorum=mode, outcome_wait_us=500_000
    )
    leader = cluster.leader()
    followers = [node for node in (1, 2, 3) if node != leader]
    core = cluster.nodes[leader].replicas[0].core
    if mode == "all":
        cluster.stop(followers[0])
    else:
        cluster.held = set(followers)
    # The services propose a change if the voters were heard within an election time-out.
    assert core.hears(core.members.voters, cluster.clock.us)
    core.change(core.members.with_learner(4), cluster.clock.us)
    return cluster, leader, followers


@pytest.mark.parametrize("mode", ["majority", "all"])
def test_writes_behind_a_stuck_change_of_members_are_answered(mode):
    cluster, leader, _ = stuck(mode)
    client = Client(cluster, leader)
    ticket = client.send("SET", "k", "v")
    cluster.pass_s(10)
    assert cluster.leader() == leader
    assert b"nothing was changed" in client.replies.get(ticket, b"")


def test_a_forwarded_write_does_not_run_long_after_its_client_was_answered():
    cluster, leader, (away, other) = stuck("all")
    client = Client(cluster, other)
    ticket = client.send("INCR", "k")
    cluster.pass_s(20)
    assert client.replies[ticket][:1] == b"-"
    assert Client(cluster, leader).ask("GET", "k") == b"$-1\r\n"
    cluster.start(away)
    cluster.pass_s(1)
    assert Client(cluster, leader).ask("GET", "k") == b"$-1\r\n"
