"""A write-all voter does not know that its removal is chosen, and is elected with the promise of another
voter. That one loses its log, and the former leader heals it without asking the removed one."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.damage.test_forgotten_halves import OK, ruin
from tests.unit.node.harness import Client, Cluster

pytestmark = [pytest.mark.slow, pytest.mark.only("paxos")]


def core_of(cluster, node):
    return cluster.nodes[node].replicas[0].core


@pytest.mark.parametrize(
    "restart_ms", [1000, beyond("the removed voter still leads after the healing", 0)]
)
def test_a_removed_write_all_voter_replaces_no_acknowledged_write(restart_ms):
    cluster = Cluster(4, quorum="all", replication_factor=4)
    leader, (ruined, other, removed) = cluster.leader(), cluster.followers()
    core, client = core_of(cluster, leader), Client(cluster, leader)
    assert client.ask("SET", "k", "old") == OK
    removal = core.change(core.members.without(removed), cluster.clock.us)
    cluster.edit = lambda _, to, frame: (
        frame if core.commit_index < removal or to == other else None
    )
    cluster.pass_ms(10)
    for node in (ruined, removed):
        cluster.disconnect(leader, node)
        cluster.disconnect(other, node)
    cluster.edit = None
    while not core_of(cluster, removed).is_leader:
        cluster.pass_ms(10)
    ticket = client.send("SET", "k", "new")
    cluster.run()

    cluster.disconnect(ruined, removed)
    ruin(cluster, ruined)
    for node in (leader, other, removed):
        cluster.disconnect(ruined, node)
    cluster.pass_ms(restart_ms)
    cluster.connect(ruined, leader)
    while client.replies.get(ticket) is None:
        cluster.pass_ms(10)
    assert client.replies[ticket] == OK

    cluster.disconnect(leader, other)
    cluster.connect(other, removed)
    cluster.pass_ms(200)
    assert Client(cluster, other).ask("GET", "k") != b"$3\r\nold\r\n"
