"""A node reaches a shard's leader, but the leader has lost its own connection to that node."""

import pytest

from tests.unit.cluster.site import Site
from tests.unit.node.harness import Client


def _clients(has_replica):
    """A client of the only shard's leader, and one of another node. The list `jobs` has three elements."""
    site = Site(shards=1)
    site.settings(rebalance=False)
    site.join(4)
    site.wait(2)
    cluster = site.cluster
    leader = Client(cluster, cluster.leader())
    leader.ask("RPUSH", "jobs", *"abc")
    return cluster, leader, Client(cluster, cluster.follower() if has_replica else 4)


def _cut(cluster, leader, client):
    cluster.cut.add((leader.number, client.number))
    leader.node.on_peer(client.number, False)


def _error_of(cluster, client, *command):
    ticket = client.send(*command)
    cluster.pass_s(7)
    return client.replies[ticket].split()[0]


@pytest.mark.slow
@pytest.mark.parametrize("has_replica", [True, False])
@pytest.mark.parametrize("pop", [("LPOP", "jobs"), ("BLPOP", "jobs", "0")], ids=lambda pop: pop[0])
def test_a_silent_leader_gets_no_pops(has_replica, pop):
    cluster, leader, client = _clients(has_replica)
    _cut(cluster, leader, client)
    cluster.pass_ms(3300)
    assert [_error_of(cluster, client, *pop) for _ in range(2)] == [b"-CLUSTERDOWN"] * 2

    cluster.connect(leader.number, client.number)
    cluster.pass_s(2)
    assert client.ask("LLEN", "jobs") == b":3\r\n"


@pytest.mark.slow
def test_only_the_pop_that_meets_the_break_loses_its_element():
    """docs/explanation/what-acknowledged-means.md states this limit."""
    cluster, leader, client = _clients(has_replica=False)
    _cut(cluster, leader, client)
    errors = [_error_of(cluster, client, "LPOP", "jobs") for _ in range(3)]
    assert errors == [b"-UNKNOWN", b"-CLUSTERDOWN", b"-CLUSTERDOWN"]
    assert leader.ask("LLEN", "jobs") == b":2\r\n"


@pytest.mark.slow
def test_an_idle_leader_is_not_silent():
    cluster, leader, client = _clients(has_replica=False)
    for _ in range(150):
        cluster.pass_ms(200)
        assert client.node.commands.leaders.reached(0) == leader.number
