"""Clusters whose `heartbeat_ms` is raised after their creation."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster

OK = b"+OK\r\n"
HALF = 8192
LEASE_US = 300_000


def wait_for_write_ms(cluster, client):
    """How long a write waits. Its key is in the upper half of the slots."""
    began_us = cluster.clock.us
    ticket = client.send("SET", "a", "1")
    cluster.run()
    while ticket not in client.replies:
        cluster.pass_ms(10)
    assert client.replies[ticket] == OK
    return (cluster.clock.us - began_us) // 1000


def pass_heartbeat(cluster):
    """Let time pass until a leader has just sent its heartbeat."""
    core = cluster.nodes[cluster.leader()].replicas[0].core
    cluster.pass_ms((core.heartbeat_us - cluster.clock.us) // 1000 + 10)


@pytest.mark.slow
@pytest.mark.parametrize(
    "heartbeat_ms", [60, beyond("the last node still has the short time-out", 1000)]
)
def test_writes_do_not_wait_while_the_timing_is_raised_node_by_node(heartbeat_ms):
    cluster = Cluster(lease_us=LEASE_US)
    cluster.settings.update(election_timeout_us=3_000_000, heartbeat_us=heartbeat_ms * 1000)
    first, second = cluster.followers()
    last = cluster.leader()
    for number in (first, second):
        cluster.stop(number)
        cluster.start(number)
        cluster.pass_s(1)
    assert cluster.move_leader() != last
    pass_heartbeat(cluster)
    cluster.pass_ms(650)
    assert wait_for_write_ms(cluster, Client(cluster, last)) == 0


@pytest.mark.slow
@pytest.mark.parametrize(
    ("heartbeat_ms", "most_ms"),
    [(60, 110), (1000, 1050), beyond("followers learn of a split from a heartbeat", 1000, 500)],
)
def test_writes_wait_for_about_one_heartbeat_when_a_quiet_shard_splits(heartbeat_ms, most_ms):
    cluster = Cluster(
        lease_us=LEASE_US, election_timeout_us=3_000_000, heartbeat_us=heartbeat_ms * 1000
    )
    client = Client(cluster, cluster.leader())
    pass_heartbeat(cluster)
    assert cluster.members[client.number].splitting.begin(0, HALF, 1, 0) == ""
    while not client.node.replicas[0].state.epoch:
        cluster.pass_ms(10)
    assert wait_for_write_ms(cluster, client) <= most_ms
