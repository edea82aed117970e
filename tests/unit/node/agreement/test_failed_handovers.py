"""Reads at a leader that has tried to hand its shard over."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster


@pytest.mark.slow
@pytest.mark.parametrize(
    "arrives", [True, beyond("a failed handover ends the lease until the next election", False)]
)
def test_the_leader_reads_without_a_round_trip_after_a_handover(arrives):
    cluster = Cluster()
    leader, heir = cluster.leader(), cluster.follower()
    Client(cluster, leader).ask("SET", "k", "1")
    cluster.nodes[leader].replicas[0].core.transfer(heir, cluster.clock.us)
    if not arrives:
        cluster.disconnect(leader, heir)
        cluster.pass_ms(400)
        cluster.connect(leader, heir)
    cluster.pass_s(10)
    client = Client(cluster, cluster.leader())
    ticket = client.send("GET", "k")
    assert client.replies.get(ticket) == b"$1\r\n1\r\n"
