"""Each node dials by itself, so after an outage a follower can get a chunk before it can answer."""

import pytest

from quoit.cluster.membership import Request
from quoit.node.services.snapshot_receiving import IncomingSnapshots
from tests.unit.node.harness import Client, Cluster

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster():
    """Node 1 copies a shard to node 2. The second chunk, which has a large value, was just lost."""
    cluster = Cluster(2, founders=(1,), replication_factor=1)
    client = Client(cluster, 1)
    for key in "ab":
        assert client.ask("SET", key, "v" * (10 << 20)) == b"+OK\r\n"
    counters = cluster.nodes[1].counters

    def lose_second_chunk(source, target, frame):
        has_chunk = any(number == IncomingSnapshots.number for number, _ in frame.services)
        return None if has_chunk and counters["snapshot_chunks"] == 2 else frame

    cluster.edit = lose_second_chunk
    cluster.members[1].membership.begin(Request(kind="add-replica", shard=0, node=2))
    cluster.pass_s(2)
    assert counters["snapshot_chunks"] == 2
    cluster.edit = None
    return cluster


def connect_leader_first(cluster):
    cluster.cut.clear()
    cluster.nodes[1].on_peer(2, True)
    cluster.pass_ms(500)
    cluster.nodes[2].on_peer(1, True)


def test_a_copy_of_large_values_goes_on_after_an_outage(cluster):
    cluster.disconnect(1, 2)
    cluster.pass_s(35)
    connect_leader_first(cluster)
    cluster.pass_s(30)
    assert cluster.nodes[2].counters["snapshots_installed"] == 1
    assert cluster.nodes[1].counters["snapshots_sent"] == 1


def test_a_copy_of_large_values_soon_begins_again_after_the_follower_has_restarted(cluster):
    cluster.stop(2)
    cluster.start(2)
    cluster.disconnect(1, 2)
    connect_leader_first(cluster)
    cluster.pass_s(8)
    assert cluster.nodes[2].counters["snapshots_installed"] == 1


@pytest.mark.parametrize("dialer, acceptor", [(1, 2), (2, 1)])
def test_new_connections_do_not_end_a_copy_that_waits_for_the_rate_limit(dialer, acceptor):
    cluster = Cluster(2, founders=(1,), replication_factor=1, snapshot_bytes_per_s=10_000)
    assert Client(cluster, 1).ask("SET", "a", "v" * (1 << 20)) == b"+OK\r\n"
    cluster.members[1].membership.begin(Request(kind="add-replica", shard=0, node=2))
    for _ in range(2):
        cluster.pass_s(20)
        cluster.nodes[dialer].on_peer(acceptor, False)
        cluster.nodes[dialer].on_peer(acceptor, True)
    cluster.pass_s(35)
    assert cluster.nodes[2].counters["snapshots_installed"] == 1
    assert cluster.nodes[1].counters["snapshots_sent"] == 1
