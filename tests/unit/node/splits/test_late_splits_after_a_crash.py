"""A node applies a split late, while it has a replica of the new shard that its engine has forgotten."""

from copy import deepcopy
from itertools import pairwise

import pytest

from quoit.base.limits import SLOTS
from quoit.base.slots import slot_of
from quoit.cluster.state import ClusterState
from quoit.data.keys import physical_key, shard_ranges
from quoit.node.inventory import stored_states
from quoit.node.services.snapshot_sending import SnapshotChunk
from quoit.node.services.splitting import Splitting
from quoit.node.shards import Shards
from quoit.placement.shard_map import ShardRange
from quoit.runtime.lost import Loss, LossyEngine, marks_of
from quoit.shard.state import state_key
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.letters import rewrite
from tests.unit.node.members.test_membership import move
from tests.unit.node.splits.test_merging import SMALL_LOG, end, give, lead, values, write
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


def set_back_two_splits(cluster, nodes):
    """These nodes start with their engines from before two splits, and with their present logs."""
    write(cluster, "first")
    for node in nodes:
        cluster.nodes[node].disk.when_flushed(lambda now_us: None)
    cluster.pass_ms(50)
    engines = {node: deepcopy(cluster.engines[node]).crash(0) for node in nodes}
    split(cluster)
    write(cluster, "old")
    split(cluster, 1, 12_000, 2)
    write(cluster, "new")
    for node in nodes:
        save_record(cluster, node, 0, HALF, 12_000)
    for node in nodes:
        cluster.stop(node)
    cluster.engines.update(engines)
    for node in nodes:
        cluster.start(node)
    cluster.pass_s(2)


@pytest.mark.parametrize("factor", [1, 3])
def test_voters_whose_engines_are_from_before_two_splits_keep_their_keys(factor):
    """Nobody can send a snapshot, but each start replays the log of one more half."""
    cluster = Cluster(size=3, replication_factor=factor)
    nodes = voters(cluster, 0)
    set_back_two_splits(cluster, nodes)
    for _ in range(2):
        for node in nodes:
            cluster.stop(node)
            cluster.start(node)
        cluster.pass_s(2)
    assert not any(one.core.incomplete for one in cluster.nodes[nodes[0]].replicas.values())
    assert values(cluster, nodes[0]) == {"new"}


@pytest.mark.parametrize("edit", [None, lose_chunks_of_shard_1])
def test_a_half_that_can_replay_its_log_does_not_overwrite_a_later_one(edit):
    cluster = Cluster()
    behind = cluster.follower()
    cluster.edit = edit
    set_back_two_splits(cluster, [behind])
    write(cluster, "last")
    cluster.stop(behind)
    cluster.edit = None
    cluster.start(behind)
    cluster.pass_s(2)
    for shard in range(3):
        lead(cluster, shard, behind)
    assert values(cluster, behind) == {"last"}


@pytest.mark.parametrize("factor", [1, beyond("a half with peers waits for a snapshot", 3)])
def test_a_half_whose_log_begins_after_its_split_keeps_its_outdated_keys(factor, monkeypatch):
    cluster = Cluster(size=3, replication_factor=factor)
    nodes = voters(cluster, 0)
    narrower = Shards.narrower

    def with_shortened_log(shards, child):
        with monkeypatch.context() as patch:
            patch.setattr(type(shards.replicas[0].core), "term_at", lambda core, index: None)
            return narrower(shards, child)

    monkeypatch.setattr(Shards, "narrower", with_shortened_log)
    set_back_two_splits(cluster, nodes)
    engine = cluster.engines[nodes[0]]
    assert [key for one in shard_ranges(HALF, 16_383) for key, _ in engine.scan(*one)]


@pytest.mark.parametrize("settings", [{}, {"quorum": "all"}, {"replication_factor": 1}])
def test_a_forgotten_half_does_not_hold_up_a_merge_from_before_its_split(settings):
    """The half cannot get its snapshot while the taker has some of its slots, so both would wait for ever."""
    cluster = Cluster(**settings)
    behind = voters(cluster, 0)[-1]
    write(cluster, "first")
    cluster.nodes[behind].disk.when_flushed(lambda now_us: None)
    cluster.pass_ms(50)
    older = deepcopy(cluster.engines[behind]).crash(0)
    split(cluster)
    give(cluster, 1, 0)
    cluster.pass_ms(500)
    end(cluster, 1)
    split(cluster, 0, 4_000, 2)
    write(cluster, "new")
    nodes = voters(cluster, 0)
    places = (ShardRange(0, 0, 3_999, nodes), ShardRange(2, 4_000, 16_383, nodes))
    cluster.records[behind] = ClusterState(shards=places, next_shard=3)
    cluster.stop(behind)
    cluster.engines[behind] = older
    for _ in range(2):
        cluster.start(behind)
        cluster.pass_s(1)
        end(cluster, 1)
        cluster.pass_s(2)
        cluster.stop(behind)
    cluster.start(behind)
    cluster.pass_s(2)
    assert not any(
        one.held or one.core.incomplete for one in cluster.nodes[behind].replicas.values()
    )
    for shard in (0, 2):
        lead(cluster, shard, behind)
    assert values(cluster, behind) == {"new"}
    write(cluster, "last")


@pytest.mark.parametrize("merges", [False, beyond("a half needs its parent to come back", True)])
def test_a_half_gets_a_leader_after_all_voters_start_with_older_engines(merges):
    cluster = Cluster()
    nodes = voters(cluster, 0)
    write(cluster, "first")
    for node in nodes:
        cluster.nodes[node].disk.when_flushed(lambda now_us: None)
    cluster.pass_ms(50)
    engines = {node: deepcopy(cluster.engines[node]).crash(0) for node in nodes}
    split(cluster)
    split(cluster, 1, 12_000, 2)
    write(cluster, "new")
    for node in nodes:
        save_record(cluster, node, 0, HALF, 12_000)
    if merges:
        give(cluster, 1, 0)
        cluster.pass_ms(500)
        end(cluster, 1)
        for node in nodes:  # After this flush, the log forgets the parent's entries.
            cluster.nodes[node].disk.when_flushed(lambda now_us: None)
        cluster.pass_ms(500)
        places = (ShardRange(0, 0, 11_999, nodes), ShardRange(2, 12_000, 16_383, nodes))
        cluster.records.update(dict.fromkeys(nodes, ClusterState(shards=places, next_shard=3)))
    for start in range(4):
        for node in nodes:
            cluster.stop(node)
        if not start:
            cluster.engines.update(engines)
        for node in nodes:
            cluster.start(node)
        if merges:
            end(cluster, 1)
        cluster.pass_s(2)
    assert {shard for node in cluster.nodes.values() for shard in node.serving} >= {0, 2}
    assert values(cluster, nodes[0]) == {"new"}


@pytest.mark.parametrize("loses", [False, beyond("a rescue may need the half's data", True)])
def test_a_sole_voter_repeats_a_merge_of_slots_that_it_has_split_off_since(loses):
    cluster = Cluster(replication_factor=1)
    node = cluster.leader(0)
    write(cluster, "first")
    split(cluster)
    cluster.nodes[node].disk.when_flushed(lambda now_us: None)
    cluster.pass_ms(50)
    older = deepcopy(cluster.engines[node]).crash(0)
    give(cluster, 1, 0)
    cluster.pass_ms(500)
    end(cluster, 1)
    split(cluster, 0, 12_000, 2)
    write(cluster, "new")
    places = (ShardRange(0, 0, 11_999, (node,)), ShardRange(2, 12_000, 16_383, (node,)))
    cluster.records[node] = ClusterState(shards=places, next_shard=3)
    key = physical_key(0, b"{a}lost")
    losses = [Loss(1, [(key, key + b"\0")], None)]
    if loses:
        states = {marks_of(1) + state_key(shard): older.get(state_key(shard)) for shard in (0, 1)}
        older.write([([], states)])
    for _ in range(4):
        cluster.stop(node)
        cluster.engines[node] = LossyEngine(older, 0, 1 << 20, losses) if loses else older
        cluster.start(node)
        cluster.engines[node] = older
        for _ in range(3):
            cluster.pass_s(1)
            end(cluster, 1)
    client = Client(cluster, node)
    tickets = [client.send("GET", key) for key in keys()]
    cluster.pass_s(8)
    assert {client.replies[ticket] for ticket in tickets} == {b"$3\r\nnew\r\n"}
