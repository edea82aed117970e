"""A node repeats a split that happened while it was no member of the shard."""

import pytest

from tests.unit.node.damage.test_forgotten_halves import HALF, NEW, OK, ruin, split
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.members.test_membership import begin, finish


@pytest.mark.slow
def test_a_damaged_node_keeps_nothing_of_a_half_of_which_it_is_no_member():
    cluster = Cluster()
    node, client = cluster.follower(), Client(cluster, cluster.leader())
    assert client.ask("SET", "a", "outdated") == OK
    finish(cluster, begin(cluster, "remove-replica", node))
    split(cluster)
    assert client.ask("SET", "a", "new") == OK
    finish(cluster, begin(cluster, "add-replica", node))

    ruin(cluster, node)
    cluster.pass_s(2)
    assert cluster.nodes[node].counters["snapshots_installed"] == 0
    assert list(cluster.nodes[node].replicas) == [0]
    assert not any(b"outdated" in value for value in cluster.engines[node].data.values())

    finish(cluster, begin(cluster, "add-replica", node, shard=HALF))
    assert cluster.nodes[node].replicas[HALF].core.is_sound
    assert Client(cluster, node).ask("GET", "a") == NEW
