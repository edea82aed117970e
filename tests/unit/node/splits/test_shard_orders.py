"""Splits, merges and snapshots of neighbouring shards that reach a node in unusual orders."""

import pytest
from msgspec.structs import replace

from quoit.base.slots import slot_of
from quoit.node.services.merges import Merges
from quoit.node.services.snapshot_sending import SnapshotChunk
from quoit.node.services.splitting import Splitting
from quoit.paxos.messages import Beat
from quoit.raft.messages import Heartbeat
from quoit.storage.memory import MemoryEngine
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.letters import letters
from tests.unit.node.members.test_membership import begin
from tests.unit.node.splits.test_merging import SMALL_LOG, end, give, lead, values, write
from tests.unit.node.splits.test_splitting import HALF, keys, split

OK = b"+OK\r\n"
LOWER = next(key for key in keys() if slot_of(key.encode()) < HALF)
UPPER = next(key for key in keys() if slot_of(key.encode()) >= HALF)


@pytest.mark.slow
def test_a_shard_that_begins_again_in_a_restart_is_bound_by_what_its_node_acknowledged():
    """Node 3 hears late how shard 0 took slots and gave them to shard 2. By then it has a replica of shard 2,
    which has to end and to begin again. A power cut comes in between."""
    cluster = Cluster()
    write(cluster, "old")
    split(cluster)
    lead(cluster, 0, 1)
    lead(cluster, 1, 1)
    late = cluster.nodes[3].replicas[0].core
    taken = late.last_index + 1
    hears_commit = is_cut = False

    def delay(source, target, frame):
        """Node 3 gets the entry of the merge, then hears that it is committed, and last gets the split."""
        core = frame.core
        if target == 3 and late.last_index == taken:
            beats = [one for shard, one in core if shard == 0 and type(one) in (Beat, Heartbeat)]
            core = [(shard, one) for shard, one in core if shard != 0]
            for one in beats if hears_commit else ():
                known = {"commit": taken, "commit_term": late.term_at(taken)}
                core.append((0, replace(one, **known) if type(one) is Beat else one))
        if target == 2 and is_cut:
            core = [(shard, one) for shard, one in core if shard != 2]
        frame.core = core
        return frame

    cluster.edit = delay
    give(cluster, 1, 0)
    cluster.pass_ms(300)
    end(cluster, 1)
    epoch = cluster.nodes[1].replicas[0].state.epoch
    cluster.members[1].splitting.begin(0, HALF, 2, epoch)
    cluster.pass_ms(1_500)
    lead(cluster, 2, 1)
    cluster.pass_ms(500)
    is_cut = True
    assert Client(cluster, 1).ask("SET", UPPER, "new") == OK
    hears_commit = True
    cluster.pass_ms(300)
    assert set(cluster.nodes[3].replicas) == {0}
    cluster.still = {3}
    taken = 0
    while not cluster.nodes[3].shards.unborn:
        cluster.pass_ms(10)
    cluster.power_off(3, kept=1_000)
    cluster.stop(1)
    cluster.still = set()
    is_cut = False
    cluster.start(3)
    cluster.pass_ms(2_000)
    assert not cluster.nodes[2].replicas[2].core.is_leader, "it lacks an acknowledged write"
    cluster.start(1)
    cluster.pass_ms(2_000)
    assert Client(cluster, 2).ask("GET", UPPER) == b"$3\r\nnew\r\n"


@pytest.mark.slow
def test_a_node_whose_engine_flushes_slowly_needs_no_copy_of_a_new_shard():
    """The others lead the shard before this node's replica can begin, and announce it."""
    cluster = Cluster()
    write(cluster, "v")
    slow = cluster.follower()
    cluster.still = {slow}
    cluster.members[cluster.leader()].splitting.begin(0, HALF, 1, 0)
    cluster.pass_ms(4_500)
    assert any(1 in node.serving for node in cluster.nodes.values())
    cluster.still = set()
    cluster.pass_ms(500)
    assert not cluster.nodes[slow].replicas[1].core.incomplete
    assert cluster.nodes[slow].counters["snapshots_installed"] == 0


def test_a_replica_that_ends_remembers_what_it_acknowledged_even_without_old_segments():
    cluster = Cluster(shards=2, segment_bytes=4_000, flush_log_bytes=1_000, log_tail_entries=0)
    write(cluster, "v")
    node = cluster.nodes[cluster.follower(1)]
    last = node.replicas[1].core.last_index
    while node.disk.log.reach(1):
        assert Client(cluster, 1).ask("SET", LOWER, 400 * "v") == OK
        cluster.pass_ms(10)
    # As if another shard here had yet to take the slots and to lose them again.
    node.shards.make_free(0, HALF, 16383, -1)
    cluster.pass_ms(100)
    assert node.counters["snapshots_installed"] == 1
    assert node.replicas[1].core.must_reach >= last


@pytest.mark.only("raft", "paxos")
def test_a_leader_that_has_to_end_finds_another_successor_if_the_disk_of_the_first_hangs():
    cluster = Cluster(shards=2)
    leader = cluster.leader(1)
    hangs, healthy = cluster.followers(1)
    cluster.held = {hangs}
    Client(cluster, leader).send("SET", LOWER, "of the other shard")
    cluster.pass_ms(1_500)
    node = cluster.nodes[leader]
    for _ in range(20):
        if 1 in node.serving:
            # A replica that waits for the slots asks again at each heartbeat.
            node.shards.make_free(0, HALF, 16383, -1)
        cluster.pass_ms(60)
    assert cluster.leader(1) == healthy


def interrupt(source, target, frame):
    """Copies stop after their first chunk."""
    late = [one for one in letters(frame) if isinstance(one, SnapshotChunk) and one.number]
    return None if late else frame


@pytest.mark.slow
def test_a_learner_that_comes_while_a_split_flushes_gets_both_halves():
    """A split looks for learners only before its flushes."""
    cluster = Cluster(4, founders=(1, 2, 3), **SMALL_LOG)
    write(cluster, "old")
    leader = cluster.leader()
    cluster.still = {cluster.follower()}
    assert cluster.members[leader].splitting.begin(0, HALF, 1, 0) == ""
    cluster.pass_ms(100)
    cluster.edit = interrupt
    begin(cluster, "add-replica", 4, shard=0)
    cluster.pass_ms(200)
    cluster.still = set()
    cluster.pass_ms(500)
    assert cluster.nodes[leader].replicas[1].state.members.learners == (4,)
    write(cluster, "new")
    cluster.edit = None
    # The lost chunk is sent again at once.
    cluster.disconnect(leader, 4)
    cluster.connect(leader, 4)
    cluster.pass_s(3)
    for shard in (0, 1):
        records = [list(cluster.nodes[one].replicas[shard].records()) for one in (leader, 4)]
        assert records[0] == records[1]


@pytest.mark.slow
def test_a_merge_does_not_wait_until_a_new_replica_has_its_copy():
    """Otherwise nobody would serve the slots that one shard has given and the other has not taken."""
    cluster = Cluster(4, founders=(1, 2, 3), **SMALL_LOG)
    write(cluster, "old")
    split(cluster)
    begin(cluster, "add-replica", 4, shard=1)
    cluster.pass_ms(500)
    cluster.edit = interrupt
    begin(cluster, "add-replica", 4, shard=0)
    cluster.pass_ms(200)
    assert cluster.nodes[4].replicas[0].core.incomplete
    give(cluster, 1, 0)
    cluster.pass_ms(100)
    write(cluster, "new")
    cluster.edit = None
    # The lost chunk is sent again at once.
    cluster.disconnect(cluster.leader(), 4)
    cluster.connect(cluster.leader(), 4)
    cluster.pass_ms(700)
    lead(cluster, 0, 4)
    assert values(cluster, 4) == {"new"}


@pytest.mark.slow
def test_a_leader_that_restarts_before_a_split_learns_of_it_from_a_node_that_needs_a_copy():
    """Node 3 cannot take back the slots of the new shard, and node 2 can commit nothing without node 3."""
    cluster = Cluster(**SMALL_LOG)
    write(cluster, "old")
    lead(cluster, 0, 1)
    cluster.pass_ms(100)
    cluster.still = {2}
    cluster.members[1].splitting.begin(0, HALF, 1, 0)
    cluster.pass_ms(4_000)
    cluster.stop(3)
    for _ in range(20):
        assert Client(cluster, 1).ask("SET", LOWER, "new") == OK
    cluster.pass_ms(100)
    cluster.edit = interrupt
    cluster.start(3)
    cluster.pass_ms(200)
    assert cluster.nodes[3].replicas[0].core.incomplete and 1 in cluster.nodes[3].replicas
    cluster.edit = None
    cluster.stop(1)
    cluster.power_off(2)
    cluster.still = set()
    cluster.start(2)
    cluster.pass_ms(2_000)
    assert Client(cluster, 2).ask("GET", LOWER) == b"$3\r\nnew\r\n"
    assert Client(cluster, 2).ask("GET", UPPER) == b"$3\r\nold\r\n"


_UNKNOWN_SPLIT = "neither the leader nor the node that needs a copy knows the split to be committed"


@pytest.mark.slow
@pytest.mark.only("raft")
@pytest.mark.parametrize(
    "former",
    [
        "intact",
        beyond(_UNKNOWN_SPLIT, "away"),
        beyond(_UNKNOWN_SPLIT, "damaged"),
        beyond(_UNKNOWN_SPLIT, "damaged and without data"),
    ],
)
def test_a_leader_that_restarts_before_a_split_serves_with_a_node_that_has_missed_it(former):
    """Node 3 has the new shard only from its announcement, so its commit index lies before the split."""
    cluster = Cluster(**SMALL_LOG)
    write(cluster, "old")
    lead(cluster, 0, 1)
    cluster.pass_ms(100)
    cluster.stop(3)
    cluster.still = {2}
    cluster.members[1].splitting.begin(0, HALF, 1, 0)
    cluster.pass_s(4)
    for _ in range(20):
        assert Client(cluster, 1).ask("SET", LOWER, "new") == OK
    cluster.pass_ms(100)
    cluster.edit = interrupt
    cluster.start(3)
    cluster.pass_s(2)
    assert Client(cluster, 1).ask("SET", LOWER, "newest") == OK
    cluster.stop(1)
    cluster.power_off(2)
    cluster.edit, cluster.still = None, set()
    cluster.start(2)
    cluster.pass_s(3)
    if former == "damaged and without data":
        # It needs a copy, too, and declines it with its commit index.
        cluster.engines[1] = MemoryEngine(crashable=True)
    if former.startswith("damaged"):
        disk = cluster.disks[1]
        name = [one for one in disk.list() if one.endswith(".log")][-1]
        disk.flip_at(name, disk.open(name).pread(0, 1 << 20).index(b"newest"))
    if former != "away":
        cluster.start(1)
    cluster.pass_s(10)
    assert Client(cluster, 2).ask("GET", LOWER) == b"$6\r\nnewest\r\n"


def test_the_log_of_a_shard_that_ended_just_before_a_restart_is_removed():
    cluster = Cluster()
    write(cluster, "v")
    split(cluster)
    give(cluster, 1, 0)
    cluster.pass_ms(100)
    cluster.still = {3}
    end(cluster, 1)
    cluster.pass_ms(10)
    cluster.power_off(3, kept=1_000)
    cluster.still = set()
    cluster.start(3)
    cluster.pass_ms(100)
    assert set(cluster.nodes[3].replicas) == {0}
    assert cluster.nodes[3].disk.log.move(1, 1 << 20) is None


@pytest.mark.slow
def test_what_a_busy_shard_should_take_is_not_sent_all_the_time(monkeypatch):
    cluster = Cluster()
    big = [key for key in keys() if slot_of(key.encode()) >= HALF][:10]
    for key in big:
        assert Client(cluster, 1).ask("SET", key, 300_000 * b"v") == OK
    split(cluster)
    lead(cluster, 0, 1)
    lead(cluster, 1, 2)
    sent = []

    def count(source, target, frame):
        sent.extend(
            len(payload) for number, payload in frame.services if number == Splitting.number
        )
        return frame

    cluster.edit = count
    with monkeypatch.context() as busy:
        busy.setattr(Splitting, "_take", lambda self, offer: None)
        give(cluster, 1, 0)
        cluster.pass_ms(1_000)
    assert 3_000_000 < sum(sent) < 15_000_000
    cluster.pass_ms(500)
    assert cluster.nodes[1].replicas[0].state.taken == (1,)


@pytest.mark.slow
@pytest.mark.parametrize("found_out", ["before", "after"])
def test_no_slots_wait_for_a_leader_that_cannot_apply_a_merge_yet(monkeypatch, found_out):
    """Node 1 leads shard 0, and its replica of shard 1 waits for a copy. That may become so only after shard
    1 has given its slots away."""
    cluster = Cluster(**SMALL_LOG)
    write(cluster, "old")
    split(cluster)
    lead(cluster, 1, 2)
    cluster.stop(1)
    cluster.pass_ms(700)
    for _ in range(100):
        assert Client(cluster, 2).ask("SET", UPPER, "new") == OK
    cluster.pass_ms(100)

    def hold_copies(source, target, frame):
        copies = [one for one in letters(frame) if isinstance(one, SnapshotChunk) and one.shard]
        return None if copies else frame

    cluster.edit = hold_copies
    cluster.start(1)
    cluster.pass_ms(200)
    lead(cluster, 0, 1)
    if found_out == "after":
        monkeypatch.setattr(Merges, "_knows_of", lambda *_: True)
    giver = cluster.nodes[2].replicas[1]
    for _ in range(20):
        cluster.members[2].splitting.give(1, 0, giver.state.epoch)
        cluster.pass_ms(10)
    assert Client(cluster, 2).ask("SET", LOWER, "new") == OK
    if found_out == "before":
        assert Client(cluster, 2).ask("SET", UPPER, "new") == OK
    cluster.edit = None
    cluster.disconnect(1, 2)
    cluster.connect(1, 2)
    cluster.pass_ms(300)
    give(cluster, 1, 0)
    cluster.pass_ms(300)
    assert cluster.nodes[1].replicas[0].state.taken == (1,)
    assert Client(cluster, 1).ask("MGET", LOWER, UPPER) == b"*2\r\n$3\r\nnew\r\n$3\r\nnew\r\n"


@pytest.mark.slow
def test_a_node_that_missed_a_split_gets_the_new_shard_however_late_the_old_one_is_copied():
    """Until the copy begins, the old shard's replica there has the slots of the new shard."""
    cluster = Cluster(**SMALL_LOG)
    write(cluster, "old")
    away = cluster.follower()
    cluster.stop(away)
    split(cluster)
    write(cluster, "new")
    write(cluster, "new")
    cluster.pass_ms(100)

    def without_copies(source, target, frame):
        return None if any(isinstance(one, SnapshotChunk) for one in letters(frame)) else frame

    cluster.edit = without_copies
    cluster.start(away)
    cluster.pass_s(6)
    assert set(cluster.nodes[away].replicas) == {0}
    cluster.edit = None
    cluster.pass_s(8)
    assert set(cluster.nodes[away].replicas) == {0, 1}
    lead(cluster, 1, away)
    assert values(cluster, away) == {"new"}
