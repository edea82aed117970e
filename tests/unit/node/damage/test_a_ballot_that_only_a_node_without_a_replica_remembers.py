"""A write-all voter elects itself, announces that to a node without a replica, and then loses its log."""

import pytest

from quoit.cluster.membership import Request
from tests.unit.node.damage.test_forgotten_halves import HALF, OK, ruin, split
from tests.unit.node.harness import Client, Cluster

pytestmark = [pytest.mark.slow, pytest.mark.only("paxos")]


@pytest.mark.parametrize("hears_it", [False, True])
def test_a_node_can_get_a_replica_although_it_has_heard_of_a_forgotten_ballot(hears_it):
    cluster = Cluster(4, quorum="all")
    split(cluster)
    leader = cluster.leader(HALF)
    voters = cluster.nodes[leader].replicas[HALF].core.members.voters
    announcer, follower = (node for node in voters if node != leader)
    (outsider,) = (node for node in cluster.nodes if node not in voters)

    cluster.disconnect(announcer, leader)
    cluster.disconnect(announcer, follower)
    if not hears_it:
        cluster.disconnect(announcer, outsider)
    cluster.pass_s(5)  # It elects itself again and again.
    ruin(cluster, announcer)
    cluster.pass_s(3)
    assert Client(cluster, leader).ask("SET", "a", "new") == OK

    request = Request(kind="add-replica", shard=HALF, node=outsider)
    cluster.members[leader].membership.begin(request)
    cluster.pass_s(10)
    assert HALF in cluster.nodes[outsider].replicas
    assert outsider in cluster.nodes[leader].replicas[HALF].core.members.voters
