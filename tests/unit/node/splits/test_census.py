"""A shard counts its keys, for a split or after a loss, while clients flush its databases."""

import pytest

from quoit.base.slots import home_slot, slot_of
from quoit.node.services import counting
from quoit.shard.splitting import Census
from tests.unit.node.harness import Client, Cluster

KEYS = 40


@pytest.fixture(autouse=True)
def small_steps(monkeypatch):
    monkeypatch.setattr(counting, "_RECORDS_PER_TICK", 2)


def client_of(cluster, db):
    client = Client(cluster, 1)
    client.session.db = db
    return client


def fill(client, prefix="k"):
    for number in range(KEYS):
        client.send("SET", f"{prefix}{number}", "v", "EX", "1000")
    client.cluster.run()


def assert_counts_are_right(cluster):
    for replica in cluster.nodes[1].serving.values():
        census = Census(replica.slot_records())
        census.step(1 << 30)
        assert replica.state.counts == census.total()


@pytest.mark.parametrize("kept_db, flushed_db", [(0, 1), (1, 0)])
@pytest.mark.parametrize("reason", ["split", "lost keys"])
def test_a_database_that_is_flushed_often_does_not_hold_up_the_count(reason, kept_db, flushed_db):
    cluster = Cluster(size=1)
    fill(client_of(cluster, kept_db))
    cache = client_of(cluster, flushed_db)
    fill(cache)
    replica = cluster.nodes[1].serving[0]
    if reason == "split":
        cluster.members[1].splitting.begin(0, 0, 1, 0)
    else:
        replica.is_counted = False
        replica.state.counts[kept_db] += 5
    for _ in range(15):
        cluster.pass_ms(50)
        # The same batch writes a key that existed before the flush.
        cache.send("FLUSHDB")
        cache.ask("SET", "k1", "v", "EX", "500")
    assert replica.is_counted and not cluster.members[1].splitting.splits
    assert len(cluster.nodes[1].serving) == (2 if reason == "split" else 1)
    assert_counts_are_right(cluster)


@pytest.mark.slow
def test_four_shards_that_are_flushed_often_do_not_hold_up_a_fifth():
    cluster = Cluster(size=1, shards=5)
    shard_of = cluster.nodes[1].commands.router.slot_to_shard
    dbs = {shard_of[home_slot(db)]: db for db in range(1, 16)}
    caches = [client_of(cluster, dbs[shard]) for shard in range(4)]
    for prefix in "abcde":
        fill(client_of(cluster, 0), prefix)
    for shard in range(5):
        cluster.members[1].splitting.begin(shard, 0, shard + 5, 0)
    for _ in range(30):
        for cache in caches:
            cache.ask("SET", "k", "v")
            cache.ask("FLUSHDB")
        cluster.pass_ms(50)
    assert 9 in cluster.nodes[1].serving
    assert_counts_are_right(cluster)


def test_flushed_data_do_not_decide_where_a_shard_is_cut():
    cluster = Cluster(size=1)
    client = client_of(cluster, 0)
    fill(client, "{old}")
    cluster.members[1].splitting.begin(0, 0, 1, 0)
    cluster.pass_ms(100)
    client.ask("FLUSHDB")
    client.ask("MSET", "a", "v", "d", "v")
    cluster.pass_ms(500)
    assert slot_of(b"d") < cluster.nodes[1].serving[1].state.slot_low <= slot_of(b"a")


@pytest.mark.parametrize("value", ["v", "vv"])
def test_two_splits_give_a_large_database_a_shard_of_its_own(value):
    """Whether its size is odd decides on which side of its slot the first cut is."""
    cluster = Cluster(size=1)
    client_of(cluster, 1).ask("SET", "k", value)
    node = cluster.nodes[1]

    def home():
        return next(one for one in node.serving.values() if one.view.owns(1, b""))

    for child in (1, 2):
        cluster.members[1].splitting.begin(home().id, 0, child, home().state.epoch)
        cluster.pass_ms(300)
    assert home().state.slot_low == home().state.slot_high


def test_libraries_do_not_decide_where_a_shard_is_cut():
    """Both halves get them."""
    cluster = Cluster(size=1)
    source = "#!lua name=lib\nredis.register_function('f', function() end)"
    assert client_of(cluster, 0).ask("FUNCTION", "LOAD", source) == b"$3\r\nlib\r\n"
    cluster.members[1].splitting.begin(0, 0, 1, 0)
    cluster.pass_ms(500)
    assert cluster.nodes[1].serving[1].state.slot_low == 8192


def test_a_count_does_not_end_while_a_flush_is_on_its_way():
    """The flush subtracts the number of keys that the shard believed to have."""
    cluster = Cluster(size=1)
    client = client_of(cluster, 0)
    fill(client)
    replica = cluster.nodes[1].serving[0]
    replica.is_counted = False
    replica.state.counts[0] += 5
    cluster.held.add(1)
    client.ask("FLUSHDB")
    cluster.pass_ms(300)
    cluster.held.clear()
    cluster.run()
    assert client.ask("DBSIZE") == b":0\r\n"
    cluster.pass_ms(300)
    assert replica.is_counted
    assert client.ask("DBSIZE") == b":0\r\n"


def with_wrong_counts(cluster):
    """The leader of a shard whose replicas have copied the counts of a node that had lost keys."""
    fill(client_of(cluster, 0))
    cluster.pass_ms(300)
    for node in cluster.nodes.values():
        node.replicas[0].state.counts.update({0: KEYS + 5, 3: 1})
    return cluster.nodes[cluster.leader()].replicas[0]


@pytest.mark.slow
def test_a_count_corrects_all_replicas_while_clients_write():
    cluster = Cluster(size=3)
    replica = with_wrong_counts(cluster)
    replica.is_counted = False
    client = client_of(cluster, 0)
    for number in range(50):
        client.send("SET", f"new{number}", "v")
        cluster.pass_ms(10)
    cluster.pass_ms(300)
    assert replica.is_counted
    assert client.ask("DBSIZE") == b":%d\r\n" % (KEYS + 50)
    assert all(
        node.replicas[0].state.counts == replica.state.counts for node in cluster.nodes.values()
    )
    assert_counts_are_right(cluster)


def test_counts_are_corrected_once_although_the_disk_is_slow():
    cluster = Cluster(size=1)
    replica = with_wrong_counts(cluster)
    replica.is_counted = False
    index = replica.core.last_index
    cluster.held.add(1)
    cluster.pass_ms(400)
    assert replica.core.last_index == index + 1


def test_a_shard_splits_although_its_leader_does_not_know_that_keys_were_lost():
    cluster = Cluster(size=3)
    with_wrong_counts(cluster)
    cluster.members[cluster.leader()].splitting.begin(0, 0, 1, 0)
    cluster.pass_s(3)
    assert all(1 in node.replicas for node in cluster.nodes.values())
    assert client_of(cluster, 0).ask("DBSIZE") == b":%d\r\n" % KEYS
