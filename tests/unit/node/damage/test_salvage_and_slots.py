"""A node salvages its engine while slots change hands."""

import pytest

from quoit.data.keys import physical_key
from quoit.node.services.splitting import Splitting
from quoit.runtime.lost import Loss, LossyEngine, marks_of
from quoit.runtime.own_records import drop_copies
from quoit.shard.receipts import receipts_range
from quoit.shard.state import state_key
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.members.test_membership import move
from tests.unit.node.splits.test_merging import SMALL_LOG, end, give, lead, offers, write
from tests.unit.node.splits.test_splitting import HALF, split

_ = offers  # a fixture
pytestmark = pytest.mark.slow

UPPER, LOWER = physical_key(0, b"a"), physical_key(0, b"b")
"""A key in each half of the slots."""
VALUE = b"$1\r\nv\r\n"


def salvage(cluster, key, node=1):
    """Restart the node as after a salvage that could not read this engine key."""
    cluster.stop(node)
    engine, gaps = cluster.engines[node], [(key, key + b"\0")]
    engine.write([([], {key: None})])
    drop_copies(engine, gaps, node, None)
    states = engine.scan(state_key(0), state_key(100))
    engine.write([([], {marks_of(1) + name: state for name, state in states})])
    cluster.engines[node] = LossyEngine(engine, 0, 1 << 20, [Loss(1, gaps, None)])
    cluster.start(node)
    cluster.engines[node] = engine  # The harness flushes only this kind.
    cluster.pass_ms(3_000, 50)


def test_peers_repair_what_a_shard_has_given_away(offers):
    cluster = Cluster()
    Client(cluster, 1).ask("SET", "a", "v")
    split(cluster)
    give(cluster, 1, 0)
    cluster.pass_ms(100)
    salvage(cluster, UPPER)
    lead(cluster, 1, 1)
    offers()
    cluster.pass_ms(300)
    assert Client(cluster, 2).ask("GET", "a") == VALUE
    assert all(engine.get(UPPER) for engine in cluster.engines.values())


@pytest.mark.parametrize("log", [{}, SMALL_LOG], ids=["whole log", "short log"])
def test_the_repair_of_a_giver_leaves_the_takers_data_alone(log):
    cluster = Cluster(shards=2, **log)
    write(cluster, "old")
    Client(cluster, 1).ask("SET", "a", "old")
    give(cluster, 1, 0)
    cluster.pass_ms(300)
    Client(cluster, 1).ask("SET", "a", "v")
    cluster.pass_ms(100)
    salvage(cluster, receipts_range(1)[0])
    end(cluster, 1)
    lead(cluster, 0, 1)
    assert Client(cluster, 1).ask("GET", "a") == VALUE


@pytest.mark.parametrize("log", [{}, SMALL_LOG], ids=["whole log", "short log"])
def test_the_repair_of_a_parent_leaves_its_childs_data_alone(log):
    """The node's copy of the cluster's record does not have the split yet."""
    cluster = Cluster(**log)
    write(cluster, "old")
    Client(cluster, 1).ask("MSET", "a", "old", "b", "v")
    split(cluster)
    Client(cluster, 1).ask("SET", "a", "v")
    cluster.pass_ms(100)
    salvage(cluster, LOWER)
    lead(cluster, 0, 1)
    lead(cluster, 1, 1)
    assert Client(cluster, 1).ask("GET", "a") == VALUE
    assert Client(cluster, 1).ask("GET", "b") == VALUE


def test_the_repair_of_a_giver_leaves_a_later_gift_alone(monkeypatch):
    cluster = Cluster(shards=3)
    Client(cluster, 1).ask("SET", "a", "v")
    give(cluster, 2, 1)
    cluster.pass_ms(300)
    with monkeypatch.context() as patch:
        patch.setattr(Splitting, "_take", lambda self, offer: None)
        give(cluster, 1, 0)
        cluster.pass_ms(100)
        salvage(cluster, receipts_range(2)[0])
        lead(cluster, 1, 1)
    cluster.pass_ms(300)
    assert Client(cluster, 2).ask("GET", "a") == VALUE


def test_the_repair_of_a_shard_that_has_its_first_slots_again_leaves_its_childs_data_alone():
    """Its log has old values for the slots of shard 1, although it has only taken those of shard 2."""
    cluster = Cluster(shards=2)
    Client(cluster, 1).ask("SET", "a", "old")
    split(cluster, at=HALF // 2, child=2)
    for giver, taker in (1, 2), (2, 0):
        give(cluster, giver, taker)
        cluster.pass_ms(300)
        end(cluster, giver)
    split(cluster, child=3)
    Client(cluster, 1).ask("SET", "a", "v")
    cluster.pass_ms(100)
    for node, engine in cluster.engines.items():
        cluster.stop(node)
        assert drop_copies(engine, [(LOWER, LOWER + b"\0")], node, None)
    for node in cluster.engines:
        cluster.start(node)
    for _ in range(10):
        cluster.pass_s(1)
        end(cluster, 1, 2)
    assert Client(cluster, 1).ask("GET", "a") == VALUE


# Limits that docs/explanation/storage-and-damage.md states


@pytest.mark.parametrize("how", ["move", "merge"])
def test_lost_keys_count_as_missing_once_another_node_has_their_slots(how):
    cluster = Cluster(2, shards=2, replication_factor=1)
    other, damaged = cluster.leader(0), cluster.leader(1)
    Client(cluster, damaged).ask("MSET", "a", "v", "{a}kept", "v")
    salvage(cluster, UPPER, damaged)
    client = Client(cluster, other)
    assert client.ask("GET", "a").startswith(b"-LOST")
    if how == "move":
        move(cluster, damaged, other, shard=1)
    else:
        give(cluster, 1, 0)
        cluster.pass_ms(300)
    assert client.ask("GET", "a") == b"$-1\r\n"
    assert client.ask("GET", "{a}kept") == VALUE


def test_an_engine_from_before_an_ended_shard_leaves_its_childs_slots_unserved():
    """Only the log of shard 1 had the split that created shard 2."""
    cluster = Cluster(1, replication_factor=1)
    Client(cluster, 1).ask("MSET", "a", "v", "b", "v")
    engine = cluster.engines[1]
    older = dict(engine.scan(b"", b"\xff"))
    split(cluster)
    cluster.members[1].splitting.begin(1, HALF + 1, 2, 1)
    cluster.pass_ms(300)
    give(cluster, 1, 0)
    cluster.pass_ms(300)
    end(cluster, 1)
    cluster.pass_ms(300)
    cluster.stop(1)
    engine.write([([(b"", b"\xff")], older)])
    cluster.start(1)
    cluster.pass_s(1)
    end(cluster, 1)
    cluster.pass_s(7)
    assert f"slots {HALF + 1} to 16383" in cluster.members[1].status().unserved
    client = Client(cluster, 1)
    ticket = client.send("GET", "a")
    cluster.pass_ms(100)
    assert client.replies[ticket].startswith(b"-CLUSTERDOWN")
    assert client.ask("GET", "b") == VALUE


def test_a_merge_waits_if_all_replicas_have_dropped_the_gift(offers):
    cluster = Cluster(shards=2)
    Client(cluster, 1).ask("MSET", "a", "v", "{a}intact", "v", "b", "v")
    give(cluster, 1, 0)
    cluster.pass_ms(100)
    for node, engine in cluster.engines.items():
        cluster.stop(node)
        assert drop_copies(engine, [(UPPER, UPPER + b"\0")], node, None)
    offers()
    for node in cluster.engines:
        cluster.start(node)
    cluster.pass_s(3)
    client = Client(cluster, 1)
    ticket = client.send("GET", "{a}intact")
    cluster.pass_s(10)
    assert client.replies[ticket].startswith(b"-CLUSTERDOWN"), "it does not count as missing"
    assert client.ask("APPEND", "b", "w") == b":2\r\n"
