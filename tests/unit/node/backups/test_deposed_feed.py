"""A leader that was replaced without noticing must not say where the changes begin or end."""

import pytest
import redis

from quoit.cluster.state import ClusterState
from tests.unit.node.backups.test_feed import STREAM, Consumer, write
from tests.unit.node.backups.test_history import Through, end, lose_history
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.splits.test_splitting import merge, split


@pytest.mark.parametrize("knows_the_id", [True, False])
def test_a_deposed_leader_hides_no_change(knows_the_id):
    cluster = Cluster(5, shards=2, replication_factor=5)
    home = cluster.nodes[1].commands.router.shard(0, STREAM.encode())
    shard = 1 - home
    key, old, near = key_in(cluster, shard), cluster.leader(shard), cluster.leader(home)
    if knows_the_id:
        Client(cluster, old).ask("SET", key, "1")
    frozen = cluster.nodes.pop(old)
    cluster.settle()
    new = cluster.leader(shard)
    if not knows_the_id:
        Client(cluster, new).ask("SET", key, "1")
    consumer = Consumer(cluster, new)
    consumer.read()
    Client(cluster, new).ask("SET", key, "2")
    cluster.nodes[old] = frozen
    cluster.slow = {(other, old) for other in cluster.nodes if other != near}
    consumer.node = old
    consumer.send()
    cluster.release()
    assert consumer.take() == [{"key": key, "type": "string", "value": "2"}]
    assert cluster.idle()


def test_changes_are_read_without_a_lease():
    cluster = Cluster(shards=2, lease_enabled=False)
    written = write(cluster, "1")
    for node in cluster.nodes:
        assert Consumer(cluster, node).read_all() == written
    assert cluster.idle()


def test_a_deposed_leader_hides_no_change_that_its_successor_no_longer_has():
    cluster = Cluster(log_tail_entries=0, flush_log_bytes=500)
    old = 3  # A search asks the node with the highest number first.
    cluster.nodes[cluster.leader()].replicas[0].core.transfer(old, cluster.clock.us)
    cluster.pass_ms(50)
    written = write(cluster, "1", count=1)
    consumer = Consumer(cluster)
    consumer.read()
    frozen = cluster.nodes.pop(old)
    for node in cluster.nodes.values():
        node.on_peer(old, False)
    cluster.settle()
    written += write(cluster, "2" * 40)
    lose_history(cluster, cluster.leader())
    for node in cluster.nodes.values():
        node.on_peer(old, True)
    cluster.nodes[old] = frozen
    assert consumer.read_all() == written
    assert cluster.idle()


def depose(cluster, shard):
    """Freeze node 3 while it leads the shard, and return a function that wakes it. A search asks the node
    with the highest number first."""
    cluster.nodes[cluster.leader(shard)].replicas[shard].core.transfer(3, cluster.clock.us)
    cluster.pass_ms(50)
    assert cluster.leader(shard) == 3
    frozen = cluster.nodes.pop(3)
    for node in cluster.nodes.values():
        node.on_peer(3, False)
    cluster.settle()

    def wake():
        for node in cluster.nodes.values():
            node.on_peer(3, True)
        cluster.nodes[3] = frozen

    return wake


@pytest.mark.slow
@pytest.mark.parametrize("lease_enabled", [True, False])
@pytest.mark.parametrize("shard", [0, 1], ids=["taker", "giver"])
def test_a_deposed_leader_hides_no_change_of_a_merge(shard, lease_enabled, monkeypatch):
    cluster = Cluster(log_tail_entries=0, flush_log_bytes=500, lease_enabled=lease_enabled)
    consumer = Consumer(cluster)
    consumer.read()
    split(cluster)
    written = write(cluster, "1")
    consumer.read_all()
    wake = depose(cluster, shard)
    written += write(cluster, "2" * 40)
    merge(cluster)
    monkeypatch.setattr(ClusterState, "has_ended", lambda self, one: one == 1)
    end(cluster, 1)
    consumer.node = cluster.leader()
    lose_history(cluster, consumer.node)
    consumer.stream += "*"  # The node has to search for the place again.
    wake()
    assert sorted(consumer.read_all()) == sorted(written)


def test_a_deposed_leader_gives_no_base():
    """A restore would put it over the newer entries that the backups have."""
    cluster = Cluster()
    wake = depose(cluster, 0)
    write(cluster, "new")
    wake()
    with pytest.raises(redis.ResponseError, match="TRYAGAIN"):
        Through(cluster, 3).execute_command("HISTORY", "BASE", 0)
