"""Snapshots of a shard that has given its slots away. They name these slots, although the shard has none."""

import pytest

from quoit.base.slots import slot_of
from quoit.data.keys import shard_ranges
from quoit.node.inventory import stored_states
from quoit.node.services.snapshot_sending import SnapshotChunk
from quoit.node.services.splitting import Splitting
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.letters import letters
from tests.unit.node.members.test_membership import begin, finish, move
from tests.unit.node.splits.test_merging import SMALL_LOG, end, give, lead, write
from tests.unit.node.splits.test_splitting import keys, split

OK = b"+OK\r\n"


def write_often(cluster):
    """Write so much to shard 1 that its log is shortened."""
    client = Client(cluster, 1)
    for _ in range(40):
        assert client.ask("SET", "a", "old" * 20) == OK
    cluster.pass_ms(100)


@pytest.mark.slow
def test_two_snapshots_in_one_turn_send_no_write_to_a_shard_that_has_given_its_slots_away(
    monkeypatch,
):
    """Node 3 installs a snapshot from before the merge, and that of the next leader begins in the same turn.
    Then node 3 leads the giver, while an earlier offer is on its way to the taker."""
    cluster = Cluster(shards=2, **SMALL_LOG)
    lead(cluster, 0, 1)
    lead(cluster, 1, 1)
    cluster.stop(3)
    write_often(cluster)
    cluster.still = {3}
    cluster.start(3)
    cluster.pass_ms(600)
    assert cluster.members[3].incoming.incoming[1].whole
    write_often(cluster)
    offers = []
    monkeypatch.setattr(Splitting, "_take", lambda self, offer: offers.append(offer))
    give(cluster, 1, 0)
    cluster.pass_ms(200)

    def end_flush_before_chunk(source, target, frame):
        has_chunk = any(isinstance(one, SnapshotChunk) for one in letters(frame))
        if source == 2 and has_chunk and cluster.still:
            cluster.still = set()
            cluster.flush(3)
        return frame

    cluster.edit = end_flush_before_chunk
    lead(cluster, 1, 2)
    cluster.pass_ms(500)
    assert cluster.nodes[3].counters["snapshots_installed"] == 2
    lead(cluster, 1, 3)
    client = Client(cluster, 3)
    ticket = client.send("SET", "a", "new")
    cluster.run()
    monkeypatch.undo()
    cluster.members[1].splitting._take(offers[0])
    cluster.pass_s(1)
    assert client.replies[ticket] == OK
    assert client.ask("GET", "a") == b"$3\r\nnew\r\n"


def lose_chunks(source, target, frame):
    return None if any(isinstance(one, SnapshotChunk) for one in letters(frame)) else frame


def restart_before_snapshot(cluster, giver, node):
    """The node gets a replica of a shard that has given its slots away, and restarts before the snapshot."""
    cluster.edit = lose_chunks
    begin(cluster, "move", node, other_follower(cluster, giver, node), giver)
    cluster.pass_ms(300)
    assert cluster.nodes[node].replicas[giver].state.incomplete
    cluster.stop(node)
    cluster.start(node)
    cluster.edit = None


def other_follower(cluster, shard, node):
    return next(one for one in cluster.followers(shard) if one != node)


def node_without(cluster, shard):
    return next(number for number, node in cluster.nodes.items() if shard not in node.replicas)


@pytest.mark.slow
def test_a_new_replica_of_a_giver_deletes_no_other_gift_after_a_restart(monkeypatch):
    """Shard 3 has slots with which shard 1 began, and gives them away in an earlier epoch than shard 1."""
    cluster = Cluster(size=4, shards=2)
    write(cluster, "v")
    new = node_without(cluster, 1)
    for shard, at, child in ((1, 12_000, 2), (2, 14_000, 3), (1, 11_000, 4), (1, 10_000, 5)):
        split(cluster, shard, at, child)
    move(cluster, other_follower(cluster, 3, new), new, 3)
    monkeypatch.setattr(Splitting, "_take", lambda self, offer: None)
    give(cluster, 3, 2)
    give(cluster, 1, 0)
    restart_before_snapshot(cluster, 1, new)
    cluster.pass_s(5)
    lead(cluster, 3, new)
    monkeypatch.undo()
    cluster.pass_s(1)
    client = Client(cluster, new)
    assert [key for key in keys() if client.ask("GET", key) != b"$1\r\nv\r\n"] == []


@pytest.mark.slow
def test_a_new_replica_of_a_giver_ends_with_its_shard_after_a_restart():
    """Otherwise its record would say for ever that the node waits for a snapshot."""
    cluster = Cluster(size=4)
    new = node_without(cluster, 0)
    split(cluster)
    give(cluster, 1, 0)
    restart_before_snapshot(cluster, 1, new)
    end(cluster, 1)
    cluster.pass_ms(300)
    assert stored_states(cluster.engines[new])[1].removed


@pytest.mark.slow
def test_a_node_that_hears_of_a_merge_before_the_split_keeps_no_keys_of_other_shards(monkeypatch):
    """Its replica of shard 1 begins without slots, so it never applies the split that created shard 2."""
    cluster = Cluster(size=4)
    write(cluster, "v")
    new = node_without(cluster, 0)
    away = other_follower(cluster, 0, new)
    cluster.stop(away)
    split(cluster)
    split(cluster, 1, 12_000, 2)
    move(cluster, away, new, 2)
    monkeypatch.setattr(Splitting, "_take", lambda self, offer: None)
    give(cluster, 1, 0)
    cluster.start(away)
    cluster.pass_s(1)
    monkeypatch.undo()
    cluster.pass_s(1)
    end(cluster, 1)
    engine = cluster.engines[away]
    assert [key for one in shard_ranges(12_000, 16_383) for key, _ in engine.scan(*one)] == []
    lead(cluster, 0, away)
    client = Client(cluster, away)
    assert [key for key in keys() if client.ask("GET", key) != b"$1\r\nv\r\n"] == []


@pytest.mark.slow
@pytest.mark.parametrize("kept", [3, 4, 5])
def test_a_power_cut_just_after_a_late_split_leaves_no_keys_of_other_shards(monkeypatch, kept):
    """The last write that survives may be that of the split, which the node then never applies again."""
    cluster = Cluster(size=4)
    write(cluster, "v")
    new = node_without(cluster, 0)
    away = other_follower(cluster, 0, new)
    cluster.nodes[away].disk.when_flushed(lambda now_us: None)
    cluster.pass_ms(50)
    cluster.stop(away)
    split(cluster)
    split(cluster, 1, 12_000, 2)
    move(cluster, away, new, 2)
    monkeypatch.setattr(Splitting, "_take", lambda self, offer: None)
    give(cluster, 1, 0)
    cluster.still = {away}
    cluster.start(away)
    cluster.pass_ms(300)
    assert 1 in cluster.nodes[away].shards.unborn
    cluster.power_off(away, kept)
    cluster.still = set()
    cluster.start(away)
    cluster.pass_ms(500)
    monkeypatch.undo()
    cluster.pass_s(1)
    end(cluster, 1)
    engine = cluster.engines[away]
    assert [key for one in shard_ranges(12_000, 16_383) for key, _ in engine.scan(*one)] == []


def founder_before_the_split(monkeypatch):
    """Node 1 has founded the cluster alone. It misses that shard 0 takes the slots of shard 1 and splits off
    shard 2, which gives its slots away. Then it hears of shard 2, while the entries of shard 0 are late."""
    cluster = Cluster(size=4, founders=(1,))
    for node in (2, 3):
        finish(cluster, begin(cluster, "add-replica", node))
    write(cluster, "old")
    lead(cluster, 0, 2)
    split(cluster)
    lead(cluster, 1, 2)
    with monkeypatch.context() as patch:
        patch.setattr(Splitting, "_take", lambda self, offer: None)
        give(cluster, 1, 0)
        cluster.pass_ms(100)
    cluster.stop(1)
    cluster.pass_ms(300)
    split(cluster, 0, 12_000, 2)
    lead(cluster, 2, 3)
    monkeypatch.setattr(Splitting, "_take", lambda self, offer: None)
    give(cluster, 2, 0)
    cluster.slow = {(2, 1)}
    cluster.edit = lose_chunks
    cluster.start(1)
    cluster.pass_ms(100)
    assert cluster.nodes[1].replicas[2].state.incomplete
    return cluster


@pytest.mark.slow
def test_a_node_that_applies_a_merge_and_a_split_late_acknowledges_no_write_alone(monkeypatch):
    cluster = founder_before_the_split(monkeypatch)
    cluster.nodes[1].disk.when_flushed(lambda now_us: None)
    cluster.run()
    cluster.stop(1)
    cluster.start(1)
    cluster.disconnect(1, 3)
    cluster.release()
    cluster.pass_ms(300)
    key = next(key for key in keys() if slot_of(key.encode()) >= 12_000)
    client = Client(cluster, 1)
    ticket = client.send("SET", key, "new")
    cluster.pass_ms(100)
    monkeypatch.undo()
    cluster.pass_s(1)
    assert client.replies[ticket] == OK
    assert Client(cluster, 2).ask("GET", key) == b"$3\r\nnew\r\n"
    # It had no slots, so it was in nobody's way. The shard may need its vote.
    assert not cluster.nodes[1].replicas[2].core.damaged


@pytest.mark.slow
def test_a_replica_that_is_removed_while_its_late_split_is_flushed_does_not_begin_again(
    monkeypatch,
):
    cluster = founder_before_the_split(monkeypatch)
    cluster.still = {1}
    cluster.release()
    cluster.pass_ms(100)
    assert 2 in cluster.nodes[1].shards.unborn
    finish(cluster, begin(cluster, "remove-replica", 1, shard=2))
    assert 2 not in cluster.nodes[1].replicas
    cluster.still = set()
    cluster.run()
    assert 2 not in cluster.nodes[1].replicas
    engine = cluster.engines[1]
    assert [key for one in shard_ranges(12_000, 16_383) for key, _ in engine.scan(*one)] == []


@pytest.mark.slow
def test_a_giver_that_ends_while_a_late_split_is_flushed_leaves_no_keys(monkeypatch):
    """The replica of the new half has no slots, so it would never delete them."""
    cluster = founder_before_the_split(monkeypatch)
    cluster.still = {1}
    cluster.release()
    cluster.pass_ms(100)
    shards = cluster.nodes[1].shards
    assert 2 in shards.unborn
    shards.end_merged(lambda shard: shard == 1)
    cluster.still = set()
    cluster.run()
    finish(cluster, begin(cluster, "remove-replica", 1, shard=2))
    assert list(shards.replicas) == [0]
    engine = cluster.engines[1]
    assert [key for one in shard_ranges(12_000, 16_383) for key, _ in engine.scan(*one)] == []


@pytest.mark.slow
def test_a_replica_keeps_its_record_if_its_shard_ends_while_a_late_split_is_flushed(monkeypatch):
    """It still follows a leader. After a crash, nothing would delete what a snapshot has brought."""
    cluster = founder_before_the_split(monkeypatch)
    cluster.still = {1}
    cluster.release()
    cluster.pass_ms(100)
    shards = cluster.nodes[1].shards
    assert 2 in shards.unborn
    shards.end_merged(lambda shard: shard == 2)
    assert 2 in shards.replicas
    assert not stored_states(cluster.engines[1])[2].removed
