"""If all write-all nodes fail /readyz, a load balancer also ends the reads that they still answer."""

import pytest

from quoit.gateways.admin.health import readiness
from tests.unit.node.harness import Client, Cluster

KEYS = "ab"
"""One for each of two shards."""


@pytest.mark.slow
@pytest.mark.parametrize("written", ["b", "ab"])
def test_the_survivors_of_a_write_all_leader_are_ready_while_they_read_any_shard(written):
    cluster = Cluster(shards=2, quorum="all", consensus="paxos")
    cluster.pass_s(1)
    leader = cluster.leader()
    if (other := cluster.leader(1)) != leader:
        cluster.nodes[other].shards.replicas[1].core.transfer(leader, cluster.clock.us)
        cluster.pass_ms(200)
    cluster.slow = {(follower, leader) for follower in cluster.followers()}
    for key in written:
        Client(cluster, leader).ask("SET", key, "1")
    cluster.stop(leader)
    cluster.pass_s(8)
    for number, member in cluster.members.items():
        readable = [key for key in KEYS if Client(cluster, number).ask("EXISTS", key) == b":0\r\n"]
        assert readable == [key for key in KEYS if key not in written]
        assert all(readiness(member.status(), False).values()) == bool(readable)
