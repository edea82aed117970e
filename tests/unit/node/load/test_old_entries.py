"""Log entries leave the memory some seconds after the last replica has got them."""

from quoit.base import limits
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_merging import give, lead
from tests.unit.node.splits.test_splitting import split

VALUES = 100
VALUE = b"x" * 10_000
FEW_BYTES = 256 * 1024


def write(cluster):
    client = Client(cluster, cluster.leader())
    for number in range(VALUES):
        assert client.ask("SET", f"key{number}", VALUE) == b"+OK\r\n"


def cached(cluster, number):
    return cluster.nodes[number].replicas[0].core.cached_bytes()


def test_a_calm_shard_keeps_only_its_last_entries():
    cluster = Cluster()
    write(cluster)
    cluster.pass_s(1)
    assert all(cached(cluster, number) > VALUES * len(VALUE) for number in cluster.nodes)
    cluster.pass_s(5)
    assert all(0 < cached(cluster, number) <= FEW_BYTES for number in cluster.nodes)


def test_a_leader_keeps_entries_until_its_last_follower_has_them():
    cluster = Cluster()
    leader, away = cluster.leader(), cluster.follower()
    cluster.stop(away)
    write(cluster)
    cluster.pass_s(6)
    assert cached(cluster, leader) > VALUES * len(VALUE)
    cluster.start(away)
    cluster.pass_s(8)
    assert all(cached(cluster, number) <= FEW_BYTES for number in cluster.nodes)


def test_a_new_leader_sends_old_entries_from_its_disk():
    cluster = Cluster()
    leader, (away, heir) = cluster.leader(), cluster.followers()
    cluster.stop(away)
    write(cluster)
    cluster.pass_s(6)
    assert cached(cluster, heir) <= FEW_BYTES
    cluster.stop(leader)
    cluster.start(away)
    cluster.pass_s(3)
    client = Client(cluster, away)
    assert client.ask("APPEND", "key0", "y") == b":%d\r\n" % (len(VALUE) + 1)
    assert client.ask("DBSIZE") == b":%d\r\n" % VALUES


def test_a_follower_keeps_applied_entries_that_its_own_disk_lacks():
    cluster = Cluster()
    slow = cluster.follower()
    cluster.held.add(slow)
    write(cluster)
    cluster.pass_s(5)
    core = cluster.nodes[slow].replicas[0].core
    assert core.applied_index > core.stable_index
    assert not core.log.on_disk(core.stable_index + 1)


def test_a_follower_that_waits_to_apply_a_merge_leaves_later_entries_on_its_disk(monkeypatch):
    monkeypatch.setattr(limits, "HELD_ENTRIES_MAX", 5)
    cluster = Cluster()
    split(cluster)
    lead(cluster, 0, 1)
    lead(cluster, 1, 2)
    cluster.disconnect(2, 3)
    give(cluster, 1, 0)
    cluster.pass_ms(300)
    write(cluster)
    cluster.pass_s(5)
    behind = cluster.nodes[3].replicas[0]
    assert behind.core.paused
    assert cached(cluster, 3) <= FEW_BYTES

    cluster.connect(2, 3)
    cluster.pass_s(1)
    lead(cluster, 0, 3)
    assert Client(cluster, 3).ask("DBSIZE") == b":%d\r\n" % VALUES
