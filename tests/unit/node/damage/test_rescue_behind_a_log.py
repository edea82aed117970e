"""A rescue from a node that is behind, and from one that has a later log but cannot use it."""

import pytest

from quoit.node.services.merges import Merges
from quoit.node.services.snapshot_receiving import IncomingSnapshots
from quoit.node.services.splitting import Splitting
from tests.unit.node.damage.test_lost_engine import lose_engine
from tests.unit.node.damage.test_rescue_after_lost_engine import losses, without_engine
from tests.unit.node.damage.test_survivors import KEYS, UPPER, flush, rescued, survivor, write
from tests.unit.node.harness import Cluster
from tests.unit.node.members.test_membership import move
from tests.unit.node.splits.test_splitting import HALF, merge, split

LATER = "the log of {} goes further than the rescued data, but its own data cannot be used"


def with_a_short_log():
    cluster = Cluster(log_tail_entries=1)
    for value in ("first", "second", "old"):
        write(cluster, value)
    flush(cluster)
    return cluster


def marked(cluster, number):
    return survivor(cluster, number, incomplete=True)


@pytest.mark.parametrize("unusable", [without_engine, marked])
def test_writes_that_only_a_log_without_data_has_count_as_a_loss(unusable):
    cluster = with_a_short_log()
    first, second = cluster.followers()
    behind = survivor(cluster, first)
    write(cluster, "new")
    node = unusable(cluster, second)
    assert rescued(behind, node) == dict.fromkeys(KEYS, "old")
    assert losses(behind, node) == [LATER.format(node.name)]


@pytest.mark.parametrize("unusable", [without_engine, marked])
def test_a_log_without_data_is_no_loss_beside_a_node_that_kept_up(unusable):
    cluster = with_a_short_log()
    first, second = cluster.followers()
    behind = survivor(cluster, first)
    write(cluster, "new")
    whole, node = survivor(cluster, cluster.leader()), unusable(cluster, second)
    assert rescued(behind, whole, node) == dict.fromkeys(KEYS, "new")
    assert not losses(behind, whole, node)


@pytest.mark.slow
def test_writes_to_a_half_that_is_not_rebuilt_yet_count_as_a_loss(monkeypatch):
    """One node has missed the split. The other has got a snapshot of the lower half only."""
    cluster = with_a_short_log()
    first, second = cluster.followers()
    behind = survivor(cluster, first)
    split(cluster)
    write(cluster, "new")
    flush(cluster)
    receive = IncomingSnapshots._receive

    def lower_half(self, peer, chunk, now_us):
        if chunk.shard == 0:
            receive(self, peer, chunk, now_us)

    monkeypatch.setattr(IncomingSnapshots, "_receive", lower_half)
    lose_engine(cluster, second)
    cluster.pass_s(2)
    flush(cluster)
    node = survivor(cluster, second)
    assert rescued(behind, node) == {key: "old" if key in UPPER else "new" for key in KEYS}
    assert losses(behind, node) == [LATER.format(node.name)]


@pytest.mark.slow
def test_writes_to_a_half_count_as_a_loss_if_the_log_brings_back_only_its_parent():
    cluster = Cluster()
    write(cluster, "old")
    first, second = cluster.followers()
    behind = survivor(cluster, first)
    split(cluster)
    write(cluster, "new")
    node = without_engine(cluster, second)
    assert rescued(behind, node) == {key: "old" if key in UPPER else "new" for key in KEYS}
    assert losses(behind, node) == [LATER.format(node.name)]


@pytest.mark.slow
def test_the_log_of_a_half_that_has_merged_since_is_no_loss():
    cluster = with_a_short_log()
    split(cluster)
    write(cluster, "new")
    merge(cluster)
    flush(cluster)
    first, second = cluster.followers()
    whole, node = survivor(cluster, first), without_engine(cluster, second)
    assert not losses(whole, node)


@pytest.mark.slow
@pytest.mark.parametrize("is_refused", [True, False], ids=["refused", "not taken yet"])
def test_writes_to_a_half_count_as_a_loss_although_it_was_asked_to_merge(monkeypatch, is_refused):
    cluster = Cluster()
    write(cluster, "old")
    first, second = cluster.followers()
    behind = survivor(cluster, first)
    split(cluster)
    write(cluster, "new")
    if is_refused:
        monkeypatch.setattr(Merges, "estate", lambda self, replica: None)
    else:
        monkeypatch.setattr(Splitting, "_take", lambda self, offer: None)
    leader = cluster.members[cluster.leader(1)]
    half = leader.node.replicas[1]
    epoch = half.state.epoch
    leader.splitting.give(1, 0, epoch)
    cluster.pass_ms(500)
    assert half.state.epoch > epoch and (half.state.given is None) == is_refused
    node = without_engine(cluster, second)
    assert rescued(behind, node) == {key: "old" if key in UPPER else "new" for key in KEYS}
    assert losses(behind, node) == [LATER.format(node.name)]


@pytest.mark.slow
def test_writes_to_a_shard_count_as_a_loss_if_no_directory_knows_its_taker(monkeypatch):
    """One node has missed both splits. The other has only the last shard, which is about to merge."""
    cluster = Cluster(4)
    write(cluster, "old")
    (spare,) = [number for number, node in cluster.nodes.items() if not node.replicas]
    away = next(one for one in cluster.followers() if one != spare)
    behind = survivor(cluster, away)
    split(cluster, at=HALF // 2)
    split(cluster, 1, HALF, 2)
    move(cluster, away, spare, shard=2)
    write(cluster, "new")
    monkeypatch.setattr(Splitting, "_take", lambda self, offer: None)
    leader = cluster.members[cluster.leader(2)]
    giver = leader.node.replicas[2]
    leader.splitting.give(2, 1, giver.state.epoch)
    cluster.pass_ms(500)
    assert giver.state.given is not None
    node = without_engine(cluster, spare)
    assert rescued(behind, node) == dict.fromkeys(KEYS, "old")
    assert losses(behind, node) == [LATER.format(node.name)]


@pytest.mark.slow
def test_the_logs_of_shards_that_have_merged_one_after_the_other_are_no_loss():
    cluster = with_a_short_log()
    for shard in range(3):
        split(cluster, shard, 4_000 * (shard + 1), shard + 1)
    write(cluster, "new")
    for giver in (3, 2, 1):
        merge(cluster, giver, giver - 1)
    first, second = cluster.followers()
    cluster.nodes[first].shards.end_merged(lambda shard: shard in (1, 2, 3))
    flush(cluster)
    whole, node = survivor(cluster, first), without_engine(cluster, second)
    assert not losses(whole, node)
