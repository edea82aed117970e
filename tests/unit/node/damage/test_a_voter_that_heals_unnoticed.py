"""A write-all voter heals, but its leader does not hear of that. It elects itself, replaces an open entry on
another voter, and loses its log a second time."""

import pytest

from quoit.paxos.messages import Accepted
from tests.unit.node.damage.test_forgotten_halves import OK, ruin
from tests.unit.node.harness import Client, Cluster

pytestmark = [pytest.mark.slow, pytest.mark.only("paxos")]


def core_of(cluster, node):
    return cluster.nodes[node].replicas[0].core


def answer_probe(cluster, leader, voter):
    """The damaged voter says that its empty log matches. The leader's entries wait for its next turn."""
    core = core_of(cluster, leader)
    reply = Accepted(core.term, core.progress[voter].round, True, 0, 0, 0, False)
    core.step(voter, reply, cluster.clock.now_us())
    assert any(peer == voter and accept.heal for peer, accept in core.messages)


@pytest.mark.parametrize("is_queued", [False, True])
@pytest.mark.parametrize("size", [3, 5])
def test_an_answer_from_before_the_second_damage_does_not_heal_a_write_all_voter(size, is_queued):
    cluster = Cluster(size, quorum="all", replication_factor=size)
    leader, (ruined, absent, *others) = cluster.leader(), cluster.followers()
    client = Client(cluster, leader)
    assert client.ask("SET", "k", "old") == OK
    ruin(cluster, ruined)
    # Its log must grow, or the others would refuse the node after the second loss.
    Client(cluster, leader).send("SET", "large", "x" * 20_000)

    def is_unheard(source):
        replica = cluster.nodes[ruined].replicas.get(0)
        return source == ruined and replica is not None and not replica.core.damaged

    cluster.edit = lambda source, _, frame: None if is_unheard(source) else frame
    while not is_unheard(ruined):
        cluster.pass_ms(10)
    for node in (leader, absent, *others):
        cluster.disconnect(ruined, node)
    cluster.edit = None
    while not core_of(cluster, ruined).is_leader:
        cluster.pass_ms(10)
    ticket = client.send("SET", "k", "new")
    cluster.run()

    for node in (leader, *others):
        cluster.disconnect(absent, node)
    cluster.connect(ruined, absent)
    while core_of(cluster, absent).log.last_term != core_of(cluster, ruined).term:
        cluster.pass_ms(10)
    if is_queued:
        answer_probe(cluster, leader, ruined)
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
