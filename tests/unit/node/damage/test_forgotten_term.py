"""A node loses its log and its mark, so it does not know that it has helped to replace a leader."""

import pytest

from tests.unit.node.damage.test_forgotten_halves import NEW, OK, outlive_leader, ruin
from tests.unit.node.harness import Client, Cluster

pytestmark = pytest.mark.slow


def replace_leader(cluster):
    """Cut the leader off until another one has written. Returns both, and the third node."""
    old, others = cluster.leader(), cluster.followers()
    assert Client(cluster, old).ask("SET", "a", "old") == OK
    for node in others:
        cluster.disconnect(old, node)
    while not any(cluster.nodes[node].serving for node in others):
        cluster.pass_ms(10)
    third, new = sorted(others, key=lambda node: len(cluster.nodes[node].serving))
    assert Client(cluster, new).ask("SET", "a", "new") == OK
    assert cluster.nodes[old].replicas[0].core.is_leader
    return old, new, third


@pytest.mark.parametrize("needs_snapshot", [False, True])
@pytest.mark.parametrize("is_writing", [False, True])
def test_a_replaced_leader_does_not_heal_a_node_without_log_and_mark(is_writing, needs_snapshot):
    cluster = Cluster()
    old, new, ruined = replace_leader(cluster)
    if is_writing:
        Client(cluster, old).ask("SET", "b", "1")
    ruin(cluster, ruined, cluster.engines[ruined].crash(0))
    cluster.nodes[ruined].replicas[0].core.incomplete = needs_snapshot
    cluster.disconnect(new, ruined)
    cluster.pass_ms(200)
    assert outlive_leader(cluster, new, old) == NEW
