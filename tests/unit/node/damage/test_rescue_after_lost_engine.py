"""A rescue from a node that was rebuilding its engine. Only the log has shard 0, from before its split on."""

import pytest

from quoit.backup.rescue import _losses
from quoit.backup.survivors import Remains
from quoit.node.services.snapshot_receiving import IncomingSnapshots
from quoit.node.shards import Shards
from quoit.placement.shard_map import ShardRange
from quoit.shard.state import state_key
from quoit.storage.memory import MemoryEngine
from tests.unit.node.damage.test_lost_engine import lose_engine
from tests.unit.node.damage.test_survivors import KEYS, UPPER, flush, rescued, survivor, write
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.members.test_membership import move
from tests.unit.node.splits.test_merging import end
from tests.unit.node.splits.test_splitting import HALF, merge, split


def without_engine(cluster, number):
    cluster.engines[number] = MemoryEngine(crashable=True)
    return survivor(cluster, number)


def losses(*survivors):
    return list(_losses(Remains(survivors), has_record=True))


@pytest.mark.slow
def test_old_data_of_a_half_that_has_moved_away_count_as_a_loss():
    cluster = Cluster(4)
    write(cluster, "old")
    split(cluster)
    (spare,) = [number for number, node in cluster.nodes.items() if not node.replicas]
    source = next(one for one in cluster.followers(1) if one != spare)
    write(cluster, "new")
    move(cluster, source, spare, shard=1)
    cluster.pass_s(2)
    node, other = without_engine(cluster, source), survivor(cluster, spare)
    assert rescued(node) == {key: "old" if key in UPPER else "new" for key in KEYS}
    assert losses(node) == [f"the slots {HALF}-16383 have only their data from before a split"]
    assert rescued(node, other) == dict.fromkeys(KEYS, "new")
    assert not losses(node, other)


@pytest.mark.slow
def test_a_half_that_was_merged_again_is_no_loss():
    cluster = Cluster()
    split(cluster)
    write(cluster, "new")
    merge(cluster)
    cluster.nodes[2].shards.end_merged(lambda shard: shard == 1)
    flush(cluster)
    node = without_engine(cluster, 2)
    assert rescued(node) == dict.fromkeys(KEYS, "new")
    assert not losses(node)


@pytest.mark.slow
def test_half_a_snapshot_of_the_other_half_is_not_mixed_with_the_log(monkeypatch):
    """The first chunk has the record of a list, but not all of its pages."""
    cluster = Cluster()
    write(cluster, "old")
    number = cluster.follower()
    for other in set(cluster.nodes) - {number}:
        cluster.disconnect(number, other)
    split(cluster)
    Client(cluster, cluster.leader(1)).ask("RPUSH", "a", *[bytes(500_000)] * 6)
    open_, receive = Shards.open, IncomingSnapshots._receive

    def knowing_the_split(self, recovery, host, recorded):
        open_(self, recovery, host, [ShardRange(0, 0, HALF - 1, (1, 2, 3))])

    def first_chunk(self, peer, chunk, now_us):
        if (chunk.shard, chunk.number) == (1, 0):
            receive(self, peer, chunk, now_us)

    monkeypatch.setattr(Shards, "open", knowing_the_split)
    monkeypatch.setattr(IncomingSnapshots, "_receive", first_chunk)
    lose_engine(cluster, number)
    cluster.pass_s(2)
    flush(cluster)
    node = survivor(cluster, number)
    assert node.engine.get(state_key(0)) is None and any(node.engine.scan(b"s", b"t"))
    engine = MemoryEngine()
    Remains([node]).write(engine)
    assert not any(engine.scan(b"s", b"t"))
    assert rescued(node) == dict.fromkeys(KEYS, "old")


@pytest.mark.slow
def test_a_gift_that_was_taken_and_split_off_again_counts_as_a_loss():
    cluster = Cluster(shards=2)
    write(cluster, "old")
    merge(cluster)
    split(cluster, child=2)
    write(cluster, "new")
    flush(cluster)
    node, other = without_engine(cluster, 2), survivor(cluster, 3)
    assert rescued(node) == {key: "old" if key in UPPER else "new" for key in KEYS}
    assert losses(node) == [f"the slots {HALF}-16383 have only their data from before a split"]
    assert not losses(node, other)


@pytest.mark.slow
def test_an_old_gift_counts_as_a_loss_even_if_its_taker_has_ended():
    cluster = Cluster(shards=3)
    merge(cluster, 2, 1)
    merge(cluster, 1, 0)
    end(cluster, 1)
    split(cluster, at=12000, child=3)
    write(cluster, "new")
    flush(cluster)
    assert losses(without_engine(cluster, 2)) == [
        "the slots 12000-16383 have only their data from before a split"
    ]
