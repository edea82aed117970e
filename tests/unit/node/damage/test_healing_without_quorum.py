"""The leader can commit nothing until a damaged follower has healed, and a write is waiting."""

import pytest

from quoit.storage.memory import MemoryEngine
from tests.unit.node.damage.test_forgotten_halves import OK
from tests.unit.node.harness import Client, Cluster

pytestmark = pytest.mark.slow


def decay(disk):
    for name in disk.list():
        if (at := disk.open(name).pread(0, 1 << 20).find(b"decays")) >= 0:
            disk.flip_at(name, at)


def writes_after_damage(cluster, node, engine=None):
    client = Client(cluster, cluster.leader())
    assert client.ask("SET", "a", "decays") == OK
    cluster.stop(node)
    cluster.engines[node] = engine or cluster.engines[node].crash(0)
    decay(cluster.disks[node])
    ticket = client.send("SET", "b", "waits")
    cluster.run()
    cluster.start(node)
    assert cluster.nodes[node].replicas[0].core.damaged
    cluster.pass_s(2)
    return client.replies.get(ticket) == OK


def test_one_of_two_voters_heals_if_it_returns_while_the_other_still_leads():
    cluster = Cluster(2)
    assert writes_after_damage(cluster, cluster.follower())


def test_it_also_heals_if_a_snapshot_brings_all_that_is_committed():
    cluster = Cluster(2, flush_log_bytes=8000, log_tail_entries=2)
    client, damaged = Client(cluster, cluster.leader()), cluster.follower()
    for _ in range(40):
        assert client.ask("SET", "c", "v" * 900) == OK
        cluster.pass_ms(10)
    assert writes_after_damage(cluster, damaged, MemoryEngine(crashable=True))
    assert cluster.nodes[damaged].counters["snapshots_installed"] == 1


@pytest.mark.only("raft")
def test_a_follower_heals_while_the_disk_of_the_other_one_is_full():
    cluster = Cluster(segment_bytes=1 << 18)
    full, damaged = cluster.followers()
    cluster.disks[full].full()
    cluster.pass_ms(50)
    client = Client(cluster, cluster.leader())
    for _ in range(40):
        assert client.ask("SET", "c", "v" * 20_000) == OK
    assert writes_after_damage(cluster, damaged)


@pytest.mark.only("raft")
def test_one_of_two_voters_heals_if_its_engine_has_everything():
    cluster = Cluster(2)
    node = cluster.follower()
    assert Client(cluster, cluster.leader()).ask("SET", "a", "decays") == OK
    cluster.pass_ms(60)
    cluster.stop(node)
    decay(cluster.disks[node])
    cluster.start(node)
    cluster.pass_s(2)
    assert not cluster.nodes[node].replicas[0].core.damaged
