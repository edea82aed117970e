"""A write-all voter elects itself and replaces an open entry on another voter. Then it loses its log."""

import pytest

from tests.unit.node.damage.test_forgotten_halves import OK, ruin
from tests.unit.node.harness import Client, Cluster

pytestmark = [pytest.mark.slow, pytest.mark.only("paxos")]


def core_of(cluster, node):
    return cluster.nodes[node].replicas[0].core


@pytest.mark.parametrize("size", [3, 5])
def test_an_acceptance_from_before_the_damage_does_not_heal_a_write_all_voter(size):
    cluster = Cluster(size, quorum="all", replication_factor=size)
    leader, (ruined, absent, *others) = cluster.leader(), cluster.followers()
    client = Client(cluster, leader)
    assert client.ask("SET", "k", "old") == OK
    for node in (leader, absent, *others):
        cluster.disconnect(ruined, node)
    while not core_of(cluster, ruined).is_leader:
        cluster.pass_ms(10)
    ticket = client.send("SET", "k", "new")
    cluster.run()

    for node in (leader, *others):
        cluster.disconnect(absent, node)
    cluster.connect(ruined, absent)
    while core_of(cluster, absent).log.last_term != core_of(cluster, ruined).term:
        cluster.pass_ms(10)
    ruin(cluster, ruined)
    cluster.disconnect(ruined, absent)
    cluster.pass_s(2)

    for node in (leader, ruined, *others):
        cluster.connect(absent, node)
    cluster.pass_s(5)
    values = {Client(cluster, node).ask("GET", "k") for node in cluster.nodes}
    assert len(values) == 1
    assert client.replies[ticket] != OK or values == {b"$3\r\nnew\r\n"}
    assert not core_of(cluster, ruined).damaged
    assert client.ask("SET", "k", "newer") == OK
