"""A replica that begins while its node's disk hangs behaves like the older ones there."""

import pytest

from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.splits.test_merging import lead
from tests.unit.node.splits.test_splitting import HALF

OK = b"+OK\r\n"


@pytest.mark.slow
def test_a_new_half_does_not_campaign_while_its_disk_hangs():
    """With Paxos, its ballot would be above that of the leader, so its node could not reach the shard."""
    cluster = Cluster()
    leader, hanging = cluster.leader(), max(cluster.followers())
    cluster.held.add(hanging)
    assert Client(cluster, leader).ask("SET", "a", "1") == OK
    cluster.pass_s(2)
    # The leader's flush is slow, so its replica of the new half begins last.
    cluster.still.add(leader)
    assert cluster.members[leader].splitting.begin(0, HALF, 1, 0) == ""
    for _ in range(200):
        if 1 in cluster.nodes[hanging].replicas:
            break
        cluster.pass_ms(50, tick_ms=50)
    cluster.pass_s(1)
    assert cluster.nodes[hanging].replicas[1].core.role == "follower"
    cluster.still.clear()
    cluster.pass_s(1)
    assert Client(cluster, hanging).ask("SET", key_in(cluster, 1), "2") == OK
    cluster.held.clear()
    cluster.pass_ms(50)
    assert not cluster.nodes[hanging].replicas[1].core.suspended


@pytest.mark.slow
def test_the_former_leader_does_not_campaign_for_a_new_half_while_its_disk_hangs():
    """That replica would campaign at its first tick, which comes before the tick of any service."""
    cluster = Cluster()
    # With Paxos, the ballot of the last node is above those of the others.
    hanging = max(cluster.nodes)
    lead(cluster, 0, hanging)
    cluster.still.update(cluster.nodes)
    assert cluster.members[hanging].splitting.begin(0, HALF, 1, 0) == ""
    for _ in range(200):
        if cluster.nodes[hanging].shards.unborn:
            break
        cluster.pass_ms(50, tick_ms=50)
    cluster.held.add(hanging)
    Client(cluster, hanging).send("SET", key_in(cluster, 0), "1")
    cluster.pass_s(2)
    cluster.still.clear()
    cluster.run()
    cluster.pass_s(1)
    client = Client(cluster, hanging)
    ticket = client.send("SET", key_in(cluster, 1), "2")
    cluster.pass_s(5)
    assert client.replies[ticket] == OK
    assert cluster.nodes[hanging].replicas[1].core.term == cluster.nodes[1].replicas[1].core.term
