"""A node applies a split late, while it has a replica of the new shard that its engine has forgotten."""

from itertools import pairwise

import pytest

from quoit.base.limits import SLOTS
from quoit.base.slots import slot_of
from quoit.cluster.state import ClusterState
from quoit.data.keys import shard_ranges
from quoit.node.inventory import stored_states
from quoit.node.services.snapshot_sending import SnapshotChunk
from quoit.node.services.splitting import Splitting
from quoit.placement.shard_map import ShardRange
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.letters import rewrite
from tests.unit.node.members.test_membership import move
from tests.unit.node.splits.test_merging import SMALL_LOG, end, give, lead, write
from tests.unit.node.splits.test_snapshots_of_givers import node_without, other_follower
from tests.unit.node.splits.test_splitting import HALF, keys, split

pytestmark = pytest.mark.slow


def lose_chunks_of_shard_1(source, target, frame):
    return rewrite(
        frame, lambda one: None if isinstance(one, SnapshotChunk) and one.shard == 1 else one
    )


def voters(cluster, shard):
    return cluster.nodes[cluster.leader(shard)].replicas[shard].state.members.voters


def save_record(cluster, node, *lows):
    """The node's copy of the record says that the shards 0, 1, and so on begin at these slots."""
    places = tuple(
        ShardRange(shard, low, end - 1, voters(cluster, shard))
        for shard, (low, end) in enumerate(pairwise((*lows, SLOTS)))
    )
    cluster.records[node] = ClusterState(shards=places, next_shard=len(places))


def miss_two_splits(cluster):
    """Returns the node that is away while shard 0 splits off shard 1, and that one shard 2."""
    away = other_follower(cluster, 0, node_without(cluster, 0))
    write(cluster, "first")
    cluster.nodes[away].disk.when_flushed(lambda now_us: None)
    cluster.pass_ms(50)
    cluster.stop(away)
    split(cluster)
    write(cluster, "old")
    split(cluster, 1, 12_000, 2)
    write(cluster, "new")
    return away


def forget_giver(cluster, away, monkeypatch):
    """The node begins a replica of shard 1, which has given its slots away, and dies before a flush. Its
    copy of the cluster's record brings the replica back. Then it applies the split of shard 0."""
    monkeypatch.setattr(Splitting, "_take", lambda self, offer: None)
    give(cluster, 1, 0)
    cluster.edit = lose_chunks_of_shard_1
    cluster.still = {away}
    cluster.start(away)
    cluster.pass_ms(300)
    cluster.power_off(away)
    cluster.still = set()
    save_record(cluster, away, 0, HALF, 12_000)
    cluster.start(away)
    assert cluster.nodes[away].replicas[1].core.incomplete
    assert 1 not in stored_states(cluster.engines[away])
    cluster.pass_s(2)
    assert cluster.nodes[away].replicas[0].state.slot_high == HALF - 1


def test_a_forgotten_half_does_not_replay_its_log_over_a_later_one(monkeypatch):
    cluster = Cluster(size=4)
    away = miss_two_splits(cluster)
    forget_giver(cluster, away, monkeypatch)
    assert not cluster.nodes[away].replicas[2].core.incomplete
    cluster.stop(away)
    cluster.edit = None
    cluster.start(away)
    cluster.pass_s(2)
    lead(cluster, 2, away)
    client = Client(cluster, away)
    upper = [key for key in keys() if slot_of(key.encode()) >= 12_000]
    assert {client.ask("GET", key) for key in upper} == {b"$3\r\nnew\r\n"}


def test_a_forgotten_half_leaves_no_keys_of_a_later_one_that_has_moved_away(monkeypatch):
    cluster = Cluster(size=4)
    new = node_without(cluster, 0)
    away = miss_two_splits(cluster)
    move(cluster, away, new, 2)
    forget_giver(cluster, away, monkeypatch)
    cluster.edit = None
    monkeypatch.undo()
    cluster.pass_s(2)
    cluster.members[away].cluster.is_heard = True
    end(cluster, 1)
    engine = cluster.engines[away]
    assert [key for one in shard_ranges(12_000, 16_383) for key, _ in engine.scan(*one)] == []


def test_a_forgotten_half_still_waits_for_its_snapshot_after_a_restart(monkeypatch):
    """Otherwise it could lead with an empty log, and without the split's counts and receipts."""
    cluster = Cluster(size=4)
    away = miss_two_splits(cluster)
    forget_giver(cluster, away, monkeypatch)
    cluster.stop(away)
    cluster.start(away)
    core = cluster.nodes[away].replicas[1].core
    assert core.incomplete
    assert not core.damaged  # The shard may need its vote.


def test_a_snapshot_of_the_parent_leaves_no_keys_to_a_forgotten_half():
    """After the next start, the record gives the half fewer slots, so it would never delete the others."""
    cluster = Cluster(size=4, **SMALL_LOG)
    new = node_without(cluster, 0)
    away = other_follower(cluster, 0, new)
    write(cluster, "first")
    cluster.nodes[away].disk.when_flushed(lambda now_us: None)
    cluster.pass_ms(50)
    cluster.stop(away)
    split(cluster)
    for _ in range(3):
        write(cluster, "old")
    cluster.edit = lose_chunks_of_shard_1
    cluster.still = {away}
    cluster.start(away)
    cluster.pass_s(1)
    cluster.power_off(away)
    cluster.still = set()
    save_record(cluster, away, 0, HALF)
    cluster.start(away)
    cluster.pass_s(1)
    assert cluster.nodes[away].counters["snapshots_installed"] == 1
    assert 1 in cluster.nodes[away].replicas
    assert 1 not in stored_states(cluster.engines[away])
    cluster.stop(away)
    cluster.edit = None
    split(cluster, 1, 12_000, 2)
    move(cluster, away, new, 2)
    cluster.move_leader(1)  # The old leader would send its snapshot from before the split.
    for _ in range(3):
        write(cluster, "new")
    save_record(cluster, away, 0, HALF, 12_000)
    cluster.start(away)
    cluster.pass_s(2)
    engine = cluster.engines[away]
    assert [key for one in shard_ranges(12_000, 16_383) for key, _ in engine.scan(*one)] == []


def test_a_sole_voter_replays_the_halves_that_an_older_engine_has_forgotten():
    """Nobody can send it a snapshot. Each start brings back one more half."""
    cluster = Cluster(size=2, founders=(1,))
    write(cluster, "first")
    cluster.nodes[1].disk.when_flushed(lambda now_us: None)
    cluster.pass_ms(50)
    older = cluster.engines[1].crash()
    split(cluster)
    write(cluster, "old")
    split(cluster, 1, 12_000, 2)
    write(cluster, "new")
    save_record(cluster, 1, 0, HALF, 12_000)
    cluster.stop(1)
    cluster.engines[1] = older
    for _ in range(2):
        cluster.start(1)
        cluster.pass_s(2)
        cluster.stop(1)
    cluster.start(1)
    cluster.pass_s(2)
    client = Client(cluster, 1)
    assert {client.ask("GET", key) for key in keys()} == {b"$3\r\nnew\r\n"}
