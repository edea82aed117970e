"""Shards merge while nodes are away, restart or lag behind. No write may be lost, and none may come back."""

import pytest

from quoit.base import limits
from quoit.base.slots import slot_of
from quoit.data.keys import physical_key, shard_ranges
from quoit.data.scripts.library import libraries_range
from quoit.node.numbering import Claim, Counted
from quoit.node.services.snapshot_sending import SnapshotChunk
from quoit.node.services.splitting import Splitting
from quoit.runtime.lost import Loss, LossyEngine, marks_of
from quoit.shard import forgetting
from quoit.shard.state import state_key
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.letters import letters
from tests.unit.node.members.test_membership import begin, move
from tests.unit.node.splits.test_splitting import HALF, keys, merge, split

SMALL_LOG = {"flush_log_bytes": 1_000, "log_tail_entries": 2}


def write(cluster, value, node=None):
    client = Client(cluster, node or cluster.leader())
    for key in keys():
        assert client.ask("SET", key, value) == b"+OK\r\n"


def values(cluster, node):
    client = Client(cluster, node)
    return {client.ask("GET", key).split(b"\r\n")[1].decode() for key in keys()}


def lead(cluster, shard, node):
    """Let `node` lead the shard."""
    if cluster.leader(shard) != node:
        cluster.nodes[cluster.leader(shard)].replicas[shard].core.transfer(node, cluster.clock.us)
        cluster.pass_ms(400)
    assert cluster.leader(shard) == node


def give(cluster, giver, taker):
    """The shard gives its slots away. Whether the taker gets them is left to the test."""
    leader = cluster.leader(giver)
    state = cluster.nodes[leader].replicas[giver].state
    for _ in range(100):
        if state.given is not None:
            return
        cluster.members[leader].splitting.give(giver, taker, state.epoch)
        cluster.pass_ms(10)
    raise AssertionError("the shard keeps its slots")


def end(cluster, *shards):
    """The cluster's record says that these shards have ended."""
    for node in cluster.nodes.values():
        node.shards.end_merged(lambda shard: shard in shards)


@pytest.fixture
def offers(monkeypatch):
    """Shards take no offers until the test calls this."""
    monkeypatch.setattr(Splitting, "_take", lambda self, offer: None)
    return monkeypatch.undo


def behind_a_merge(cluster, offers):
    """One node has seen that shard 1 gave its slots away, and is away while shard 0 takes them. Returns the
    leader and that node."""
    write(cluster, "old")
    split(cluster)
    first = cluster.leader(0)
    lead(cluster, 1, first)
    behind = cluster.follower()
    give(cluster, 1, 0)
    cluster.pass_ms(50)
    assert cluster.nodes[behind].replicas[1].state.given
    cluster.stop(behind)
    offers()
    cluster.pass_ms(300)
    assert cluster.nodes[first].replicas[0].state.taken == (1,)
    write(cluster, "new", first)
    write(cluster, "new", first)
    cluster.pass_ms(100)
    return first, behind


@pytest.mark.slow
def test_a_node_that_missed_the_end_of_a_merge_gets_the_takers_snapshot(offers):
    """The giver's replica there ends only after the taker's leader has reported, and the taker needs this
    node to have a leader."""
    cluster = Cluster(**SMALL_LOG)
    first, behind = behind_a_merge(cluster, offers)
    cluster.stop(first)
    cluster.start(behind)
    cluster.pass_ms(2_000)
    lead(cluster, 0, behind)
    assert values(cluster, behind) == {"new"}


@pytest.mark.slow
def test_a_giver_that_ends_leaves_the_takers_arriving_snapshot_alone(offers):
    cluster = Cluster(**SMALL_LOG)
    _, behind = behind_a_merge(cluster, offers)
    cluster.still = {behind}
    cluster.start(behind)
    cluster.pass_ms(600)
    assert cluster.members[behind].incoming.incoming[0].whole
    end(cluster, 1)
    cluster.still = set()
    cluster.pass_ms(300)
    assert set(cluster.nodes[behind].replicas) == {0}
    lead(cluster, 0, behind)
    assert values(cluster, behind) == {"new"}


@pytest.mark.slow
def test_a_giver_that_moves_does_not_overwrite_the_takers_arriving_snapshot():
    cluster = Cluster(5, founders=(1, 2, 3), **SMALL_LOG)
    write(cluster, "old")
    split(cluster)
    move(cluster, 3, 4, 0)
    lead(cluster, 0, 1)
    lead(cluster, 1, 3)
    cluster.stop(4)
    give(cluster, 1, 0)
    cluster.pass_ms(300)
    write(cluster, "new", 1)
    cluster.pass_ms(100)
    cluster.still = {4}
    cluster.start(4)
    cluster.pass_ms(400)
    assert cluster.members[4].incoming.incoming[0].whole
    begin(cluster, "add-replica", 4, shard=1)
    cluster.pass_ms(600)
    cluster.still = set()
    cluster.pass_ms(300)
    end(cluster, 1)
    lead(cluster, 0, 4)
    assert values(cluster, 2) == {"new"}


@pytest.mark.slow
def test_a_shard_that_ends_leaves_what_its_taker_has_given_on(monkeypatch):
    """Shard 2 gives to 1, and 1 gives to 0. The end of shard 2 must not delete what 0 has not taken yet."""
    cluster = Cluster()
    write(cluster, "v")
    split(cluster)
    split(cluster, 1, 12_000, 2)
    merge(cluster, 2, 1)
    with monkeypatch.context() as patch:
        patch.setattr(Splitting, "_take", lambda self, offer: None)
        give(cluster, 1, 0)
        cluster.pass_ms(50)
        end(cluster, 2)
        cluster.pass_ms(50)
    cluster.pass_ms(300)
    assert cluster.nodes[1].replicas[0].state.taken == (1,)
    assert values(cluster, 1) == {"v"}


@pytest.mark.slow
def test_a_split_that_ended_meanwhile_does_not_come_back_after_a_restart():
    """A node applies a split when the new shard has already been merged back. If the new shard began again
    at the next start, its end would delete the data of the shard that has its slots."""
    cluster = Cluster()
    write(cluster, "old")
    behind = cluster.follower()
    cluster.stop(behind)
    leader = cluster.leader()
    cluster.members[leader].splitting.begin(0, HALF, 1, 0)
    cluster.pass_ms(500)
    give(cluster, 1, 0)
    cluster.pass_ms(300)
    write(cluster, "new")
    end(cluster, 1)
    cluster.still = {behind}
    cluster.start(behind)
    while not cluster.nodes[behind].shards.unborn:
        cluster.pass_ms(10)
    end(cluster, 1)
    cluster.still = set()
    cluster.pass_ms(300)
    cluster.stop(behind)
    cluster.start(behind)
    cluster.pass_ms(300)
    end(cluster, 1)
    cluster.pass_ms(300)
    lead(cluster, 0, behind)
    assert values(cluster, behind) == {"new"}


@pytest.mark.slow
def test_a_snapshot_that_begins_again_leaves_a_shard_that_was_split_off_alone():
    """The first transfer has already freed the upper slots, and their new owner has its data."""
    cluster = Cluster(snapshot_chunk_records=5, **SMALL_LOG)
    write(cluster, "old")
    behind = cluster.follower()
    cluster.stop(behind)
    cluster.members[cluster.leader()].splitting.begin(0, HALF, 1, 0)
    cluster.pass_ms(600)
    write(cluster, "new")
    write(cluster, "new")

    def cut(source, target, frame):
        """Shard 0's snapshot stops after its first chunks."""
        late = [one for one in letters(frame) if isinstance(one, SnapshotChunk) and one.shard == 0]
        return None if any(one.number > 1 for one in late) else frame

    cluster.edit = cut
    cluster.start(behind)
    cluster.pass_ms(1_000)
    upper = cluster.nodes[behind].replicas[1]
    assert not upper.core.incomplete
    assert cluster.nodes[behind].replicas[0].core.incomplete
    cluster.edit = None
    lead(cluster, 0, next(one for one in cluster.followers() if one != behind))
    cluster.pass_ms(1_000)
    assert not cluster.nodes[behind].replicas[0].core.incomplete
    for shard in (0, 1):
        ours, theirs = (
            cluster.nodes[one].replicas[shard] for one in (behind, cluster.leader(shard))
        )
        assert list(ours.records()) == list(theirs.records())


@pytest.mark.slow
def test_entries_that_waited_for_slots_are_not_applied_on_top_of_a_newer_snapshot():
    """Node 3 holds back a merge and the writes after it, because it has not heard that the giver has lost its
    slots. When the giver ends there, a snapshot that makes these entries obsolete is arriving."""
    cluster = Cluster(snapshot_chunk_records=5, **SMALL_LOG)
    write(cluster, "first")
    split(cluster)
    lead(cluster, 0, 1)
    lead(cluster, 1, 1)
    incoming = cluster.members[3].incoming.incoming
    ended = []

    def without_giver(source, target, frame):
        if target == 3:
            frame.core = [(shard, message) for shard, message in frame.core if shard != 1]
            if 0 in incoming and incoming[0].last.number >= 2 and not ended:
                ended.append(True)
                cluster.nodes[3].shards.end_merged(lambda shard: shard == 1)
        return frame

    cluster.edit = without_giver
    give(cluster, 1, 0)
    cluster.pass_ms(300)
    write(cluster, "second")
    assert cluster.nodes[3].replicas[0].held
    cluster.disconnect(1, 3)
    cluster.disconnect(2, 3)
    # The shard loses the slots again. Otherwise node 3 would refuse the snapshot.
    state = cluster.nodes[1].replicas[0].state
    cluster.members[1].splitting.begin(0, HALF, 2, state.epoch)
    cluster.pass_ms(500)
    assert state.slot_high < HALF
    write(cluster, "third", 1)
    write(cluster, "third", 1)
    cluster.pass_ms(100)
    cluster.connect(1, 3)
    cluster.connect(2, 3)
    cluster.pass_ms(1_000)
    assert ended
    cluster.edit = None
    end(cluster, 1)
    cluster.pass_ms(1_000)
    lead(cluster, 0, 3)
    assert values(cluster, 3) == {"third"}


@pytest.mark.slow
def test_a_replica_that_waits_for_slots_leaves_most_entries_in_the_log(monkeypatch):
    monkeypatch.setattr(limits, "HELD_ENTRIES_MAX", 5)
    cluster = Cluster()
    write(cluster, "old")
    split(cluster)
    lead(cluster, 0, 1)
    lead(cluster, 1, 1)

    def without_giver(source, target, frame):
        if target == 3:
            frame.core = [(shard, message) for shard, message in frame.core if shard != 1]
        return frame

    cluster.edit = without_giver
    give(cluster, 1, 0)
    cluster.pass_ms(300)
    write(cluster, "new")
    behind = cluster.nodes[3].replicas[0]
    assert behind.core.commit_index > behind.state.applied_index + 20
    assert len(behind.held) == 5
    cluster.edit = None
    cluster.pass_ms(500)
    assert not behind.held and behind.state.applied_index == behind.core.commit_index
    lead(cluster, 0, 3)
    assert values(cluster, 3) == {"new"}


@pytest.mark.slow
def test_a_replica_that_waits_for_slots_takes_over_no_leadership():
    cluster = Cluster()
    write(cluster, "old")
    split(cluster)
    lead(cluster, 0, 1)
    lead(cluster, 1, 1)

    def without_giver(source, target, frame):
        if target == 3:
            frame.core = [(shard, message) for shard, message in frame.core if shard != 1]
        return frame

    cluster.edit = without_giver
    give(cluster, 1, 0)
    cluster.pass_ms(300)
    assert cluster.nodes[3].replicas[0].held
    cluster.nodes[1].replicas[0].core.transfer(3, cluster.clock.us)
    cluster.pass_ms(2_000)
    write(cluster, "new", 2)
    cluster.edit = None
    cluster.pass_ms(500)
    lead(cluster, 0, 3)
    assert values(cluster, 3) == {"new"}


@pytest.mark.slow
def test_a_leader_that_has_waited_for_slots_serves_although_each_tick_has_a_heartbeat():
    """An idle node ticks only when its heartbeats are due."""
    cluster = Cluster(idle_tick_us=60_000)
    write(cluster, "old")
    split(cluster)
    lead(cluster, 0, 1)
    lead(cluster, 1, 2)

    def without_giver(source, target, frame):
        if target == 3:
            frame.core = [(shard, message) for shard, message in frame.core if shard != 1]
        return frame

    cluster.edit = without_giver
    give(cluster, 1, 0)
    cluster.pass_ms(500)
    for number in (1, 2):
        cluster.nodes[number].replicas[0].core.suspended = True
    cluster.stop(1)
    cluster.pass_ms(2_000)
    taker = cluster.nodes[3].replicas[0]
    assert taker.core.is_leader and taker.held
    cluster.edit = None
    cluster.pass_ms(3_000)
    assert cluster.nodes[3].replicas[1].state.given
    assert not taker.held
    assert values(cluster, 2) == {"old"}


def test_a_shard_with_a_leader_outlives_a_wrong_record():
    """The record may be damaged on disk. Nobody else has the data of a store with one node."""
    cluster = Cluster(1)
    write(cluster, "v")
    end(cluster, 0)
    cluster.pass_ms(100)
    assert values(cluster, 1) == {"v"}


@pytest.mark.slow
def test_a_node_that_missed_a_split_and_the_merge_after_it_keeps_new_values():
    """It applies both at once. The log of the shard that existed in between must not change its data."""
    cluster = Cluster()
    leader, (away, other) = cluster.leader(), cluster.followers()
    cluster.stop(away)
    assert cluster.members[leader].splitting.begin(0, HALF, 1, 0) == ""
    cluster.pass_ms(1_000)
    lead(cluster, 1, other)
    write(cluster, "old", leader)
    merge(cluster)
    write(cluster, "new", leader)
    cluster.start(away)
    cluster.disconnect(away, other)
    cluster.pass_ms(500)
    cluster.connect(away, other)
    cluster.pass_ms(1_000)
    lead(cluster, 0, away)
    assert values(cluster, away) == {"new"}


@pytest.mark.slow
@pytest.mark.parametrize("full_first", [True, False])
def test_nodes_with_full_disks_do_not_stop_because_of_a_merge(offers, full_first):
    """All data of a shard go into one entry, which has no room in their logs."""
    cluster = Cluster(segment_bytes=1 << 18)
    client = Client(cluster, 1)
    for number in range(60):
        assert client.ask("SET", f"k{number}", "v" * 10_000) == b"+OK\r\n"
    split(cluster)
    if not full_first:
        give(cluster, 1, 0)
    offers()
    for disk in cluster.disks.values():
        disk.full()
    if full_first:
        cluster.pass_ms(50)
    leader = cluster.leader(1)
    cluster.members[leader].splitting.give(1, 0, 1)
    cluster.pass_ms(300)
    assert not cluster.nodes[cluster.leader(0)].replicas[0].state.taken
    for disk in cluster.disks.values():
        disk.full(False)
    cluster.pass_ms(1_500)
    give(cluster, 1, 0)
    cluster.pass_ms(300)
    assert cluster.nodes[cluster.leader(0)].replicas[0].state.taken == (1,)
    assert client.ask("DBSIZE") == b":60\r\n"


def test_keys_are_counted_right_after_a_merge_during_a_recount(offers):
    cluster = Cluster(1, replication_factor=1)
    write(cluster, "v")
    split(cluster)
    give(cluster, 1, 0)
    offers()
    taker = cluster.nodes[1].replicas[0]
    cluster.held.add(1)
    cluster.pass_ms(200)
    assert taker.core.last_index > taker.state.applied_index
    taker.is_counted = False  # The disk has lost keys, and the count has not ended yet.
    cluster.pass_ms(10)
    cluster.held.clear()
    cluster.run()
    for _ in range(20):
        cluster.pass_ms(10)
        assert taker.state.counts == {0: len(keys())}
    assert taker.is_counted
    assert Client(cluster, 1).ask("DBSIZE") == b":%d\r\n" % len(keys())


@pytest.mark.parametrize("pause_ms", [0, 100])
def test_a_shard_that_has_lost_keys_gives_the_right_counts_away(offers, pause_ms):
    """After a loss, each start of the node begins a count, also between the two entries of a merge."""
    cluster = Cluster(1, replication_factor=1)
    write(cluster, "v")
    split(cluster)
    give(cluster, 1, 0)
    giver = cluster.nodes[1].replicas[1]
    giver.state.counts[0] += 5
    giver.is_counted = False
    cluster.pass_ms(pause_ms)
    offers()
    cluster.members[1].splitting.merges.offer_us = 0
    cluster.pass_ms(300)
    assert Client(cluster, 1).ask("DBSIZE") == b":%d\r\n" % len(keys())


@pytest.mark.slow
@pytest.mark.only("paxos")
def test_a_write_all_leader_that_cannot_serve_lets_a_voter_begin_its_replica_again():
    cluster = Cluster(4, founders=(1, 2, 3), quorum="all")
    begin(cluster, "add-replica", 4)
    cluster.pass_s(3)
    leader, shards = cluster.leader(), cluster.nodes[4].shards
    cluster.power_off(leader)
    shards.make_free(1, 0, 1, -1)
    cluster.pass_ms(100)
    assert not shards.replicas
    cluster.start(leader)
    cluster.pass_s(5)
    write(cluster, "new", leader)


def restart_without(cluster, gone):
    """Node 1 starts with an engine from which damage has taken these engine keys."""
    cluster.stop(1)
    engine = cluster.engines[1]
    marks = {marks_of(1) + state_key(shard): engine.get(state_key(shard)) for shard in (0, 1)}
    engine.write([([], {**dict.fromkeys(gone), **marks})])
    gaps = [(key, key + b"\0") for key in gone]
    cluster.engines[1] = LossyEngine(engine, 0, 1 << 20, [Loss(1, gaps, None)])
    cluster.start(1)
    cluster.engines[1] = engine  # The harness flushes only this kind.
    cluster.settle()


def test_lost_keys_and_pages_still_get_an_error_after_a_merge():
    cluster = Cluster(1, replication_factor=1)
    assert slot_of(b"a") >= HALF
    client = Client(cluster, 1)
    client.ask("FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f', function() end)")
    client.ask("MSET", "{a}lost", "v", "{a}kept", "v")
    client.ask("RPUSH", "{a}list", *keys(1000))
    split(cluster)
    page, _ = list(cluster.engines[1].scan(*shard_ranges(HALF, 16383)[1]))[-1]
    restart_without(cluster, [physical_key(0, b"{a}lost"), page])
    client = Client(cluster, 1)
    assert client.ask("GET", "{a}lost")[:5] == b"-LOST"
    merge(cluster)
    end(cluster, 1)
    assert list(cluster.nodes[1].serving) == [0]
    assert client.ask("GET", "{a}lost")[:5] == b"-LOST"
    assert client.ask("LRANGE", "{a}list", "0", "-1")[:5] == b"-LOST"
    assert client.ask("GET", "{a}kept") == b"$1\r\nv\r\n"
    assert client.ask("DBSIZE") == b":2\r\n"
    assert not any(cluster.nodes[1].disk.engine.scan(*libraries_range(HALF)))


def before_a_replayed_merge():
    """Node 1 has lost the key `{a}lost`. Its engine is from before the merge that its log has."""
    cluster = Cluster(1, replication_factor=1)
    Client(cluster, 1).ask("SET", "{a}kept", "v")
    split(cluster)
    cluster.engines[1].flush()
    cluster.still = {1}
    merge(cluster)
    cluster.power_off(1)
    engine, key = cluster.engines[1], physical_key(0, b"{a}lost")
    engine.write([([], {marks_of(1) + state_key(1): engine.get(state_key(1))})])
    cluster.engines[1] = LossyEngine(engine, 0, 1 << 20, [Loss(1, [(key, key + b"\0")], None)])
    cluster.start(1)
    cluster.engines[1] = engine
    return cluster


def end_in_each_turn(cluster):
    for _ in range(30):
        end(cluster, 1)
        cluster.clock.us += 100_000
        cluster.nodes[1].tick()
        cluster.step()


@pytest.mark.parametrize("late", [0, 1], ids=["taker", "giver"])
def test_lost_keys_still_get_an_error_after_a_replayed_merge(late):
    cluster = before_a_replayed_merge()
    core = cluster.nodes[1].replicas[late].core
    core.suspended = True
    end_in_each_turn(cluster)
    assert not core.is_leader
    core.suspended = False
    end_in_each_turn(cluster)
    assert list(cluster.nodes[1].replicas) == [0]
    assert Client(cluster, 1).ask("GET", "{a}lost")[:5] == b"-LOST"
    assert Client(cluster, 1).ask("GET", "{a}kept") == b"$1\r\nv\r\n"


def test_a_taker_does_not_wait_for_a_giver_that_cannot_replay_the_merge():
    cluster = before_a_replayed_merge()
    cluster.nodes[1].replicas[1].core.incomplete = True
    end_in_each_turn(cluster)
    assert list(cluster.nodes[1].replicas) == [0]
    assert Client(cluster, 1).ask("GET", "{a}kept") == b"$1\r\nv\r\n"


def test_lost_keys_still_get_an_error_after_a_replayed_split_and_merge():
    cluster = Cluster(1, replication_factor=1)
    Client(cluster, 1).ask("SET", "{a}kept", "v")
    engine, key = cluster.engines[1], physical_key(0, b"{a}lost")
    older = dict(engine.scan(b"", b"\xff"))
    split(cluster)
    merge(cluster)
    cluster.stop(1)
    engine.write([([(b"", b"\xff")], {**older, marks_of(1) + state_key(0): older[state_key(0)]})])
    cluster.engines[1] = LossyEngine(engine, 0, 1 << 20, [Loss(1, [(key, key + b"\0")], None)])
    cluster.start(1)
    cluster.engines[1] = engine
    end_in_each_turn(cluster)
    cluster.flush(1)
    end_in_each_turn(cluster)
    assert list(cluster.nodes[1].replicas) == [0]
    assert Client(cluster, 1).ask("GET", "{a}lost")[:5] == b"-LOST"
    assert Client(cluster, 1).ask("GET", "{a}kept") == b"$1\r\nv\r\n"


@pytest.mark.slow
@pytest.mark.parametrize("writes", [True, False])
def test_a_shard_merges_some_minutes_after_its_large_jobs_were_popped(monkeypatch, writes):
    monkeypatch.setattr(limits, "BATCH_BYTES_MAX", 20_000)
    cluster = Cluster(1, shards=2)
    client, consumer = Client(cluster, 1), Client(cluster, 1)
    consumer.session.numbering = Counted(Claim(b"consumer", 1), 1)
    assert slot_of(b"a") >= HALF
    client.ask("RPUSH", "a", "j" * 15_000)
    consumer.ask("LPOP", "a")
    for _ in range(18):
        cluster.pass_ms(10_000, 500)
        if writes:
            client.ask("INCR", "a")
    give(cluster, 1, 0)


def with_popped_jobs(monkeypatch, **settings):
    """A cluster whose shard 1 is empty, but has too many receipts to merge. They stay for a second."""
    monkeypatch.setattr(limits, "BATCH_BYTES_MAX", 20_000)
    monkeypatch.setattr(forgetting, "FORGET_MS", 1_000)
    cluster = Cluster(shards=2, **settings)
    client = Client(cluster, cluster.leader(1))
    client.session.numbering = Counted(Claim(b"consumer", 1), 1)
    client.ask("RPUSH", "a", "j" * 15_000)
    client.ask("LPOP", "a")
    return cluster


def is_refused(cluster):
    """Ask shard 1 for one merge, and repeat the request as the leader of the meta shard does."""
    leader = cluster.leader(1)
    state = cluster.nodes[leader].replicas[1].state
    epoch = state.epoch
    for _ in range(10):
        if any(cluster.members[leader].splitting.give(1, 0, epoch) for _ in range(2)):
            return True
        cluster.pass_ms(10)
    assert state.given is not None
    return False


@pytest.mark.slow
def test_a_merge_deletes_only_receipts_that_the_leader_knows_to_be_old(monkeypatch):
    cluster = with_popped_jobs(monkeypatch)
    lead(cluster, 1, cluster.leader(1) % 3 + 1)
    assert is_refused(cluster)
    cluster.clock.wall_shift_ms = 3_600_000
    assert is_refused(cluster)
    cluster.pass_ms(1_200)
    assert not is_refused(cluster)


@pytest.mark.slow
@pytest.mark.xfail(strict=True, reason="only writes and merges begin to count a receipt's age")
def test_a_new_leader_does_not_refuse_the_first_merge_for_old_receipts(monkeypatch):
    cluster = with_popped_jobs(monkeypatch)
    lead(cluster, 1, cluster.leader(1) % 3 + 1)
    cluster.pass_ms(2_500)
    assert not is_refused(cluster)


@pytest.mark.slow
@pytest.mark.only("paxos")
def test_a_merge_opens_no_batch_while_a_write_all_shard_lacks_a_replica(monkeypatch):
    cluster = with_popped_jobs(monkeypatch, consensus="paxos", quorum="all")
    leader = cluster.leader(1)
    replica = cluster.nodes[leader].replicas[1]
    cluster.stop(leader % 3 + 1)
    cluster.pass_s(3)
    cluster.members[leader].splitting.give(1, 0, replica.state.epoch)
    assert not replica.inflight


@pytest.mark.slow
def test_a_shard_that_has_ended_leaves_no_landmarks():
    cluster = Cluster(**SMALL_LOG)
    split(cluster)
    write(cluster, "old")
    landmarks = cluster.nodes[1].disk.compaction.landmarks
    assert {0, 1} <= landmarks.keys()
    give(cluster, 1, 0)
    cluster.pass_ms(500)
    end(cluster, 1)
    assert 0 in landmarks
    assert 1 not in landmarks


_FEW_REPLIES = pytest.mark.xfail(strict=True, reason="a merge drops only 200 pinned replies")


@pytest.mark.slow
@pytest.mark.parametrize("again", [0, pytest.param(500, marks=_FEW_REPLIES)])
def test_the_old_replies_of_a_long_pipeline_prevent_no_merge(monkeypatch, again):
    monkeypatch.setattr(forgetting, "FORGET_MS", 1_000)
    cluster = Cluster(1, shards=2)
    Client(cluster, 1).ask("RPUSH", "a", *["j" * 1_000] * 500)
    client = Client(cluster, 1)
    client.session.numbering = Counted(Claim(b"consumer", 1, depth=500, again=again), 1)
    for _ in range(500):
        client.send("LPOP", "a")
    cluster.pass_ms(1_200)
    monkeypatch.setattr(limits, "BATCH_BYTES_MAX", 100_000)
    Client(cluster, 1).ask("INCR", "a")
    cluster.pass_ms(1_200)
    assert not is_refused(cluster)
