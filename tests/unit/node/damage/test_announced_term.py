"""A node loses its engine, its log and its mark, and learns of a shard from a leader's announcement."""

import pytest

from tests.known_limits import limit
from tests.unit.node.damage.test_forgotten_halves import HALF, NEW, OK, outlive_leader, ruin, split
from tests.unit.node.harness import Client, Cluster

pytestmark = pytest.mark.slow


@limit("the announced term takes the place of the forgotten one")
def test_a_replaced_leader_does_not_heal_a_replica_that_its_announcement_begins():
    cluster = Cluster(flush_log_bytes=8000, log_tail_entries=2)
    split(cluster)
    old, others = cluster.leader(HALF), cluster.followers(HALF)
    for _ in range(30):  # The log forgets the split, so only an announcement can begin the half.
        assert Client(cluster, old).ask("SET", "b", "x" * 900) == OK
        cluster.pass_ms(10)
    assert Client(cluster, old).ask("SET", "a", "old") == OK
    for node in others:
        cluster.disconnect(old, node)
    while not any(HALF in cluster.nodes[node].serving for node in others):
        cluster.pass_ms(10)
    ruined, new = sorted(others, key=lambda node: HALF in cluster.nodes[node].serving)
    assert Client(cluster, new).ask("SET", "a", "new") == OK
    ruin(cluster, ruined)
    cluster.disconnect(new, ruined)
    cluster.pass_ms(200)
    assert cluster.nodes[ruined].replicas[HALF].core.leader == old
    assert cluster.nodes[ruined].replicas[HALF].core.damaged
    assert outlive_leader(cluster, new, old) == NEW
    assert not cluster.nodes[ruined].replicas[HALF].core.damaged
