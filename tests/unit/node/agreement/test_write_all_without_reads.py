"""When the reads of a write-all shard stop because a voter is dead, and what `/readyz` says then."""

import pytest

from quoit.gateways.admin.health import readiness
from tests.unit.node.harness import Client, Cluster

pytestmark = [pytest.mark.slow, pytest.mark.only("paxos")]

ONE = b"$1\r\n1\r\n"


def with_a_key():
    """A write-all cluster in which every replica has applied that `k` is 1."""
    cluster = Cluster(quorum="all")
    Client(cluster, cluster.leader()).ask("SET", "k", "1")
    cluster.pass_s(1)
    return cluster


def reads(cluster):
    """Node -> whether it answers a read of `k`."""
    clients = [Client(cluster, number) for number in cluster.nodes]
    tickets = [client.send("GET", "k") for client in clients]
    cluster.pass_s(6)
    return {
        client.number: client.replies[ticket] == ONE
        for client, ticket in zip(clients, tickets, strict=True)
    }


@pytest.mark.parametrize("is_writing", [False, True])
def test_the_survivors_of_a_leader_are_ready_only_if_they_answer_reads(is_writing):
    cluster = with_a_key()
    leader = cluster.leader()
    cluster.slow = {(follower, leader) for follower in cluster.followers()}
    if is_writing:
        Client(cluster, leader).ask("SET", "other", "1")
    cluster.stop(leader)
    cluster.pass_s(3)
    answers = reads(cluster)
    ready = {
        number: all(readiness(member.status(), False).values())
        for number, member in cluster.members.items()
    }
    assert ready == answers


@pytest.mark.parametrize("at_once", [False, True])
def test_reads_go_on_after_a_crash_of_all_nodes_from_which_one_does_not_return(at_once):
    cluster = with_a_key()
    dead = cluster.follower()
    cluster.power_off(dead)
    survivors = list(cluster.nodes)
    for group in [survivors] if at_once else [[number] for number in survivors]:
        for number in group:
            cluster.power_off(number)
        for number in group:
            cluster.start(number)
        cluster.pass_s(2)
    assert all(reads(cluster).values())
