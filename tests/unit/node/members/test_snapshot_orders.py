"""Snapshots and log entries that reach a replica in unusual orders: held entries beside a newer snapshot, and
snapshots that are older than the log of the replica that needs them."""

import pytest

from quoit.base import limits
from quoit.node.services.snapshot_sending import REFUSED, SnapshotAck, SnapshotChunk
from quoit.paxos.messages import Beat
from quoit.raft.messages import Heartbeat
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.letters import letters, rewrite
from tests.unit.node.splits.test_splitting import split

OK = b"+OK\r\n"


def core(cluster, number):
    return cluster.nodes[number].replicas[0].core


def write(cluster, keys, value):
    client = Client(cluster, cluster.leader())
    for key in keys:
        assert client.ask("SET", f"k{key}", value) == OK


def flush(cluster, number):
    cluster.nodes[number].disk.compaction.want_flush()
    cluster.pass_ms(50)


# Held entries


def merged_behind_its_back(cluster):
    """(leader of shard 0, cut off node). Shard 0 has taken the slots of shard 1. The node still has a replica
    of shard 1, so it holds back what it has learned of shard 0. It has missed newer writes altogether."""
    write(cluster, range(20), "first")
    split(cluster)
    leader = cluster.leader(0)
    giver, node = cluster.followers(0)
    if cluster.leader(1) != giver:
        cluster.nodes[cluster.leader(1)].replicas[1].core.transfer(giver, cluster.clock.us)
        cluster.pass_ms(400)
    cluster.disconnect(giver, node)
    for _ in range(100):
        replica = cluster.nodes[giver].replicas[1]
        if replica.state.given is None:
            cluster.members[giver].splitting.give(1, 0, replica.state.epoch)
        cluster.pass_ms(10)
        if cluster.nodes[leader].replicas[0].state.taken:
            break
    write(cluster, range(20), "second")
    cluster.pass_ms(100)
    assert len(cluster.nodes[node].replicas[0].held) > 20
    cluster.disconnect(leader, node)
    write(cluster, range(20), "third")
    cluster.pass_ms(100)
    return leader, node


@pytest.mark.slow
def test_held_entries_are_not_applied_on_top_of_a_newer_snapshot(monkeypatch):
    monkeypatch.setattr(limits, "SNAPSHOT_CHUNK_BYTES", 600)
    cluster = Cluster(flush_log_bytes=1_000, log_tail_entries=2)
    leader, node = merged_behind_its_back(cluster)
    refused, freed = [], []

    def free_the_slots(source, target, frame):
        """The node removes the merged replica in the turn in which it answers a heartbeat. It looks at held
        entries only in the next turn, and the answer brings the first chunk of a snapshot before that."""
        if source == node:
            refused.extend(
                one
                for one in letters(frame)
                if isinstance(one, SnapshotAck) and one.answer == REFUSED
            )
        beats = any(shard == 0 and isinstance(one, Heartbeat | Beat) for shard, one in frame.core)
        probing = core(cluster, leader).progress[node].mode.value == "probe"
        merged = cluster.nodes[node].replicas.get(1)
        # It ends only when it no longer follows the leader from which it was cut off.
        ready = probing and refused and merged is not None and not merged.core.leader
        if (source, target) == (leader, node) and beats and ready:
            freed.append(True)
            cluster.still = {node}
            cluster.nodes[node].shards.end_merged(lambda shard: shard == 1)
        return frame

    cluster.edit = free_the_slots
    cluster.connect(leader, node)
    for _ in range(200):
        cluster.pass_ms(10)
        if freed:
            break
    assert freed
    cluster.still = set()
    cluster.pass_ms(1_000)
    cluster.edit = None
    assert cluster.nodes[node].counters["snapshots_installed"] == 1
    replica = cluster.nodes[node].replicas[0]
    assert replica.state.applied_index == core(cluster, leader).applied_index
    stored = [raw for key, raw in cluster.engines[node].data.items() if key[:1] == b"m"]
    assert len(stored) == 20
    assert all(b"third" in raw for raw in stored)


@pytest.mark.slow
def test_a_snapshot_whose_slots_are_taken_does_not_begin_again_with_each_heartbeat():
    """Each attempt sends up to 1 MiB."""
    cluster = Cluster(flush_log_bytes=1_000, log_tail_entries=2)
    leader, node = merged_behind_its_back(cluster)
    cluster.connect(leader, node)
    before = cluster.nodes[leader].counters["snapshots_sent"]
    cluster.pass_ms(1_500)
    assert 1 <= cluster.nodes[leader].counters["snapshots_sent"] - before <= 2
    cluster.nodes[node].shards.end_merged(lambda shard: shard == 1)
    cluster.pass_ms(1_500)
    assert cluster.nodes[node].counters["snapshots_installed"] == 1


# Snapshots that are older than the log of their receiver


def interrupted_copy(monkeypatch):
    """(cluster, leader, source, node). All have about 50 entries. The engine of `source` was last flushed at
    entry 20, so it begins there again if it is killed."""
    monkeypatch.setattr(limits, "SNAPSHOT_CHUNK_BYTES", 1_200)
    cluster = Cluster(log_tail_entries=5, flush_log_bytes=1 << 30)
    leader = cluster.leader()
    source, node = cluster.followers()
    write(cluster, range(20), "v" * 100)
    flush(cluster, source)
    write(cluster, range(20, 50), "v" * 100)
    cluster.pass_ms(100)
    return cluster, leader, source, node


def lose_the_leader_during_a_copy(cluster, leader, source, node):
    cluster.stop(node)
    write(cluster, range(50, 90), "v" * 100)
    flush(cluster, leader)

    def lose_the_fourth(source, target, frame):
        return rewrite(
            frame, lambda one: None if isinstance(one, SnapshotChunk) and one.number == 3 else one
        )

    cluster.edit = lose_the_fourth
    cluster.start(node)
    cluster.pass_ms(200)
    assert core(cluster, node).incomplete
    cluster.edit = None
    cluster.stop(leader)
    cluster.power_off(source)
    cluster.start(source)


@pytest.mark.slow
@pytest.mark.parametrize("compacted", [False, True])
def test_an_older_snapshot_completes_a_replica(monkeypatch, compacted):
    """Two of three nodes are up, and one of them has all data, so the shard works."""
    cluster, leader, source, node = interrupted_copy(monkeypatch)
    if compacted:
        flush(cluster, node)
        assert core(cluster, node).first_index > 40
    log_end = core(cluster, node).last_index
    lose_the_leader_during_a_copy(cluster, leader, source, node)
    for _ in range(300):
        cluster.pass_ms(10)
        assert core(cluster, node).last_index >= log_end, "it forgot what it had acknowledged"
        if not core(cluster, node).incomplete:
            break
    cluster.pass_ms(500)
    assert core(cluster, node).last_index == core(cluster, source).last_index
    client = Client(cluster, source)
    assert client.ask("SET", "k1", "new") == OK
    assert client.ask("DBSIZE") == b":90\r\n"


@pytest.mark.slow
def test_an_older_snapshot_takes_back_how_far_the_replica_was_flushed(monkeypatch):
    cluster, leader, source, node = interrupted_copy(monkeypatch)
    lose_the_leader_during_a_copy(cluster, leader, source, node)
    while core(cluster, node).incomplete:
        cluster.pass_ms(10)
    cluster.pass_ms(500)
    assert core(cluster, node).applied_index > 90
    cluster.nodes[node].disk.shorten_log(cluster.nodes[node].replicas)
    cluster.run()
    cluster.power_off(node)
    cluster.start(node)
    assert not core(cluster, node).incomplete


def test_an_incomplete_replica_still_compacts_its_log_below_the_snapshot(monkeypatch):
    """All shards of a node share the log's files, so a replica that waits for its data must not keep them."""
    cluster, leader, _, node = interrupted_copy(monkeypatch)
    cluster.stop(node)
    write(cluster, range(50, 90), "v" * 100)
    flush(cluster, leader)
    cluster.edit = lambda source, target, frame: rewrite(
        frame, lambda one: None if isinstance(one, SnapshotChunk) and one.number == 3 else one
    )
    cluster.start(node)
    cluster.pass_ms(200)
    assert core(cluster, node).incomplete and core(cluster, node).first_index == 1
    flush(cluster, node)
    assert core(cluster, node).incomplete and core(cluster, node).first_index > 40
