"""The log is cut behind what the engine holds durably, never before, and a tail stays."""

import pytest

from quoit.base import limits
from quoit.base.slots import slot_for
from quoit.cluster.membership import Request
from quoit.node.compaction import Compaction
from quoit.node.config import NodeConfig
from quoit.node.services import snapshots
from quoit.storage import shard_scan
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster

OK = b"+OK\r\n"
ALL = {1, 2, 3}


def fill(cluster, count, first=0):
    client = Client(cluster, cluster.leader())
    for number in range(first, first + count):
        assert client.ask("SET", f"k{number}", "v" * 100) == OK


def raft(cluster, number, shard=0):
    return cluster.nodes[number].replicas[shard].core


@pytest.mark.slow
def test_the_log_is_cut_and_keeps_its_tail():
    cluster = Cluster(flush_log_bytes=3_000, log_tail_entries=5)
    fill(cluster, 100)
    cluster.pass_ms(100)
    for number, node in cluster.nodes.items():
        log = raft(cluster, number)
        assert node.counters["flushes"] > 2
        assert 5 <= log.last_index - log.first_index <= 5 + 60
    assert Client(cluster, 1).ask("DBSIZE") == b":100\r\n"


@pytest.mark.slow
def test_a_large_tail_keeps_everything():
    cluster = Cluster(flush_log_bytes=3_000, log_tail_entries=1_000)
    fill(cluster, 100)
    assert raft(cluster, 1).first_index == 1
    assert cluster.nodes[1].counters["flushes"] > 2


@pytest.mark.slow
def test_the_tail_is_bounded_in_bytes_as_well():
    cluster = Cluster(flush_log_bytes=3_000, log_tail_entries=1_000, log_tail_bytes=2_000)
    fill(cluster, 100)
    assert raft(cluster, cluster.leader()).first_index > 50


def test_nothing_is_forgotten_before_the_flush_has_finished():
    cluster = Cluster(flush_log_bytes=2_000, log_tail_entries=2)
    cluster.still = set(ALL)
    fill(cluster, 40)
    leader = cluster.leader()
    assert set(cluster.flushes) == ALL
    assert [raft(cluster, number).first_index for number in ALL] == [1, 1, 1]
    # The flush under way covers what had been applied when it began, not what came since.
    began = raft(cluster, leader).last_index - 40
    cluster.still = set()
    cluster.run()
    assert raft(cluster, leader).first_index > began
    cluster.still = set(ALL)
    fill(cluster, 40, first=40)
    token, _ = cluster.flushes[leader]
    covered = cluster.nodes[leader].disk.compaction.started[0]
    fill(cluster, 10, first=80)
    assert cluster.flushes[leader][0] == token, "one flush at a time"
    cluster.flush(leader)
    cluster.turn(leader)
    assert raft(cluster, leader).first_index <= covered - 2 + 1


@pytest.mark.slow
def test_segments_go_and_the_cluster_still_restarts_after_a_power_cut():
    cluster = Cluster(flush_log_bytes=200_000, log_tail_entries=5)
    client = Client(cluster, cluster.leader())
    for number in range(60):
        client.ask("SET", f"k{number}", "v" * 60_000)
    leader = cluster.leader()
    assert cluster.nodes[leader].disk.log.segments <= 3
    for number in ALL:
        cluster.power_off(number)
    for number in ALL:
        cluster.start(number)
    cluster.settle()
    for number in ALL:
        assert Client(cluster, number).ask("DBSIZE") == b":60\r\n"
    assert Client(cluster, 1).ask("STRLEN", "k3") == b":60000\r\n"


@pytest.mark.slow
def test_an_idle_shard_does_not_keep_the_segments_of_a_busy_one():
    cluster = Cluster(size=1, shards=4, flush_log_bytes=200_000, log_tail_entries=5)
    client = Client(cluster, 1)
    for number in range(200):
        client.ask("SET", f"{{busy}}{number}", "v" * 60_000)
    client.ask("SET", "x", "1")
    # 12 segments were written; four are kept, one is being written, one may wait for the next flush.
    assert cluster.nodes[1].disk.log.segments <= 6


def test_an_idle_shard_keeps_no_tail_that_is_older_than_the_limit_for_tails():
    cluster = Cluster(size=1, shards=4, flush_log_bytes=200_000, log_tail_bytes=1 << 19)
    client = Client(cluster, 1)
    segments = []
    for number in range(100):
        client.ask("SET", f"{{busy}}{number}", "v" * 60_000)
        segments.append(cluster.nodes[1].disk.log.segments)
    assert max(segments) <= 3


@pytest.mark.slow
def test_entries_that_a_new_leader_has_replaced_keep_no_segments():
    cluster = Cluster(shards=2, flush_log_bytes=60_000, log_tail_entries=5, segment_bytes=1 << 17)
    old = cluster.leader(0)
    node = cluster.nodes[old]
    place = node.replicas[0].range
    keys = {
        place.slot_low <= slot_for(0, b"k%d" % number) <= place.slot_high: f"k{number}"
        for number in range(20)
    }
    for other in ALL - {old}:
        cluster.disconnect(old, other)
    for _ in range(3):
        Client(cluster, old).ask("SET", keys[True], "v")
    reached = node.replicas[0].core.last_index
    cluster.stop(old)
    cluster.settle()
    cluster.start(old)
    cluster.pass_ms(500)
    node = cluster.nodes[old]
    assert node.replicas[0].core.last_index < reached
    client = Client(cluster, cluster.leader(1))
    for _ in range(50):
        assert client.ask("SET", keys[False], "v" * 30_000) == OK
    assert node.disk.log.segments <= 6


@pytest.mark.slow
def test_a_shard_without_a_quorum_does_not_keep_the_segments_of_the_others():
    cluster = Cluster(
        size=5, shards=8, flush_log_bytes=60_000, log_tail_entries=5, segment_bytes=1 << 18
    )
    for number in (1, 2):
        cluster.stop(number)
    cluster.pass_ms(1000)
    node = cluster.nodes[4]
    places = [replica.range for replica in node.serving.values()]
    stuck = [replica.core for replica in node.replicas.values() if not replica.core.leader]
    assert any(core.last_index > core.commit_index for core in stuck)
    names = (f"k{number}" for number in range(1000))
    key = next(
        name
        for name in names
        if any(place.slot_low <= slot_for(0, name.encode()) <= place.slot_high for place in places)
    )
    client = Client(cluster, 4)
    for _ in range(70):
        assert client.ask("SET", key, "v" * 30_000) == OK
    assert node.disk.log.segments <= 6
    logs = [(core.last_index, core.log.last_term) for core in stuck]
    stuck_shards = [one.id for one in node.replicas.values() if one.core in stuck]
    cluster.power_off(4)
    cluster.start(4)
    cores = [cluster.nodes[4].replicas[shard].core for shard in stuck_shards]
    assert [(core.last_index, core.log.last_term) for core in cores] == logs
    assert not any(core.damaged for core in cores)
    for number in (1, 2):
        cluster.start(number)
    cluster.settle()


# The rules of flushing, by themselves


class Engine:
    """Settles in so many steps."""

    def __init__(self, steps=0):
        self.steps = steps
        self.full = False
        self.asked = []

    def settle(self, records):
        self.asked.append(records)
        self.steps -= 1
        return self.steps < 0


@pytest.fixture
def compaction():
    config = NodeConfig(
        node_id=1, cluster_id="c", nodes=(), flush_log_bytes=1_000, settle_records=7
    )
    return Compaction(config, lambda replica: [])


def test_a_flush_begins_when_enough_was_logged(compaction):
    engine = Engine()
    compaction.logged(999)
    assert compaction.next_flush({}, engine) == 0
    compaction.logged(1)
    assert compaction.next_flush({}, engine) == 1
    compaction.logged(5_000)
    assert compaction.next_flush({}, engine) == 0, "one at a time"
    compaction.flushed()
    assert compaction.next_flush({}, engine) == 2
    compaction.flushed()
    assert compaction.next_flush({}, engine) == 0


def test_a_flush_begins_when_the_engine_has_buffered_enough(compaction):
    engine = Engine()
    engine.full = True
    assert compaction.next_flush({}, engine) == 1


def test_what_is_buffered_is_settled_piece_by_piece_first(compaction):
    engine = Engine(steps=2)
    compaction.want_flush()
    assert [compaction.next_flush({}, engine) for _ in range(4)] == [0, 0, 1, 0]
    assert engine.asked == [7, 7, 7]


@pytest.mark.parametrize("state", ["settling", "flushing"])
def test_a_flush_that_began_before_the_wish_does_not_fulfil_it(compaction, state):
    engine = Engine(steps=1 if state == "settling" else 0)
    compaction.logged(1_000)
    assert compaction.next_flush({}, engine) == (0 if state == "settling" else 1)
    assert compaction.want_flush() == 2
    if state == "settling":
        assert compaction.next_flush({}, engine) == 1
    compaction.flushed()
    assert compaction.next_flush({}, engine) == 2


def catching_up(log_tail_bytes):
    """A cluster whose follower needs a snapshot and is slow to take it, while writes go on."""
    cluster = Cluster(
        flush_log_bytes=2_000, log_tail_entries=5, log_tail_bytes=log_tail_bytes, shards=1
    )
    node = cluster.followers()[1]
    client = Client(cluster, cluster.leader())
    for number in range(20):
        client.ask("SET", f"k{number}", "v" * 100)
    cluster.pass_ms(100)
    cluster.stop(node)
    leader = cluster.leader()
    client = Client(cluster, leader)
    for number in range(60):
        client.ask("SET", f"k{number}", "v" * 100)
    cluster.slow = {(node, leader)}
    cluster.start(node)
    cluster.pass_ms(100)
    core = cluster.nodes[leader].replicas[0].core
    begun = core.last_index
    for number in range(120):
        client.ask("SET", f"k{number % 60}", "w" * 100)
    cluster.pass_ms(100)
    return cluster, node, core, begun


@pytest.mark.slow
def test_the_log_is_kept_for_a_follower_that_is_catching_up():
    cluster, node, core, begun = catching_up(1 << 20)
    assert core.first_index <= begun + 1
    cluster.release()
    cluster.pass_s(8)
    assert cluster.nodes[node].replicas[0].state.applied_index == core.last_index
    assert sum(one.counters["snapshots_sent"] for one in cluster.nodes.values()) == 1
    fill(cluster, 40)
    assert core.last_index - core.first_index < 40


@pytest.mark.slow
def test_no_more_of_it_is_kept_than_the_limit_allows():
    _, _, core, begun = catching_up(4_000)
    assert core.first_index > begun + 20


def test_for_a_follower_that_is_away_nothing_is_kept():
    cluster = Cluster(flush_log_bytes=2_000, log_tail_entries=5, shards=1)
    cluster.stop(cluster.followers()[1])
    client = Client(cluster, cluster.leader())
    for number in range(100):
        client.ask("SET", f"k{number}", "v" * 100)
    core = cluster.nodes[cluster.leader()].replicas[0].core
    assert core.last_index - core.first_index < 40


# A copy takes longer than the usual tail of the log lasts. The proportions are those of a shard of 2 GiB
# whose clients write some thousand values of 1 KB per second.


def copied_under_writes(
    monkeypatch, how, segment_bytes=1 << 20, writes=1, snapshot_bytes_per_s=40_000
):
    """A node gets a snapshot of 40 KB within 1.4 s, and meanwhile clients write 28 KB, or `writes` times as
    much. (cluster, node)"""
    monkeypatch.setattr(limits, "SNAPSHOT_CHUNK_BYTES", 1_000)
    monkeypatch.setattr(limits, "APPEND_BYTES_MAX", 2_000)
    cluster = Cluster(
        4,
        founders=(1, 2, 3),
        flush_log_bytes=4_000,
        log_tail_entries=1,
        log_tail_bytes=4_000,
        snapshot_bytes_per_s=snapshot_bytes_per_s,
        segment_bytes=segment_bytes,
    )
    leader = cluster.leader()
    node = 4 if how == "joins" else next(one for one in (1, 2, 3) if one != leader)
    if how == "returns":
        cluster.stop(node)
    client = Client(cluster, leader)
    for number in range(40):
        client.ask("SET", f"k{number}", "v" * 1_000)
    if how == "returns":
        cluster.start(node)
    else:
        request = Request(kind="add-replica", shard=0, node=node)
        cluster.members[leader].membership.begin(request)
    for number in range(40):
        cluster.pass_ms(50)
        for _ in range(writes):
            client.ask("SET", f"k{number}", "w" * 1_000)
    return cluster, node


@pytest.mark.slow
@pytest.mark.parametrize("how", ["returns", "joins"])
@pytest.mark.parametrize("segment_bytes", [1 << 20, 4_096])
def test_a_follower_catches_up_while_clients_write(monkeypatch, how, segment_bytes):
    cluster, node = copied_under_writes(monkeypatch, how, segment_bytes)
    leader, follower = raft(cluster, cluster.leader()), raft(cluster, node)
    assert cluster.nodes[node].counters["snapshots_installed"] == 1
    assert not follower.incomplete
    assert leader.last_index - follower.last_index <= 1
    # Afterwards the log becomes short again.
    fill(cluster, 40)
    cluster.pass_ms(100)
    assert leader.last_index - leader.first_index < 40
    assert not cluster.nodes[cluster.leader()].replicas[0].pending_snapshots


@pytest.mark.slow
def test_clients_may_write_faster_than_a_snapshot_is_sent(monkeypatch):
    """The log is then larger than the copy, and another copy would take just as long."""
    cluster, node = copied_under_writes(monkeypatch, "joins", writes=4)
    assert raft(cluster, cluster.leader()).last_index - raft(cluster, node).last_index <= 4
    assert sum(one.counters["snapshots_sent"] for one in cluster.nodes.values()) == 1


@pytest.mark.slow
def test_a_leader_that_is_elected_again_goes_on_with_its_snapshot(monkeypatch):
    """On a busy machine, a leader may lose its leadership for a moment more often than a large shard can be
    copied."""
    monkeypatch.setattr(limits, "SNAPSHOT_CHUNK_BYTES", 1_000)
    cluster = Cluster(
        4,
        founders=(1, 2, 3),
        flush_log_bytes=4_000,
        log_tail_entries=1,
        snapshot_bytes_per_s=40_000,
    )
    leader = cluster.leader()
    client = Client(cluster, leader)
    for number in range(40):
        client.ask("SET", f"k{number}", "v" * 1_000)
    cluster.members[leader].membership.begin(Request(kind="add-replica", shard=0, node=4))
    cluster.pass_ms(500)
    core = raft(cluster, leader)
    before = core.term
    assert raft(cluster, 4).incomplete
    core.become_follower(core.term, 0, cluster.clock.us)
    core.campaign_soon(cluster.clock.us)
    for number in ALL - {leader}:
        raft(cluster, number).election_us += 1_000_000
    cluster.pass_ms(1_500)
    assert cluster.leader() == leader
    assert core.term > before
    assert raft(cluster, 4).last_index == core.last_index
    assert sum(node.counters["snapshots_sent"] for node in cluster.nodes.values()) == 1


@pytest.mark.slow
def test_not_all_small_entries_are_kept_for_a_copy(monkeypatch):
    """A restart reads them all, and needs time and memory for each."""
    monkeypatch.setattr(limits, "LOG_FOR_COPY_BYTES_MAX", 20_000)
    config = NodeConfig(node_id=1, cluster_id="c", nodes=(), log_tail_entries=1, log_tail_bytes=100)
    compaction = Compaction(config, lambda replica: [(1, True)])
    cluster = Cluster(flush_log_bytes=1 << 30)
    fill(cluster, 100)
    replica = cluster.nodes[cluster.leader()].replicas[0]
    compaction.durable = {0: replica.state.applied_index}
    compaction.compact(replica)
    assert 10 < replica.core.last_index - replica.core.first_index < 20


@pytest.mark.slow
def test_the_log_for_a_copy_has_a_limit_on_the_disk(monkeypatch):
    monkeypatch.setattr(limits, "LOG_SEGMENTS_MAX", 6)
    cluster, _ = copied_under_writes(monkeypatch, "returns", segment_bytes=4_096)
    assert cluster.nodes[cluster.leader()].disk.log.segments <= 6 + 3
    assert sum(node.counters["snapshots_sent"] for node in cluster.nodes.values()) > 1


@pytest.mark.slow
def test_a_full_disk_gets_back_what_the_log_keeps_for_a_copy(monkeypatch):
    cluster, _ = copied_under_writes(monkeypatch, "returns", 4_096, 3, 10_000)
    leader = cluster.leader()
    log = cluster.nodes[leader].disk.log
    assert log.segments > 8
    cluster.disks[leader].full()
    client = Client(cluster, leader)
    while log.has_room:
        client.ask("SET", "k", "x")
    cluster.pass_ms(1_500)
    assert log.segments <= 8


@pytest.mark.slow
@pytest.mark.parametrize(
    "disk", ["full", beyond("the log is kept while the disk of a copy's receiver hangs", "hanging")]
)
def test_the_log_is_not_kept_for_ever_for_a_follower_that_stalls_after_a_copy(monkeypatch, disk):
    """It stays connected, but never catches up. No round of erasure could end at the leader."""
    monkeypatch.setattr(snapshots, "KEEP_US", 2_000_000)
    cluster = Cluster(
        flush_log_bytes=4_000, log_tail_entries=1, log_tail_bytes=4_000, segment_bytes=16_384
    )
    leader, node = cluster.leader(), cluster.follower()
    cluster.stop(node)
    fill(cluster, 60)
    cluster.still.add(node)
    cluster.start(node)
    cluster.pass_ms(300)
    client = Client(cluster, leader)
    for number in range(60):
        assert client.ask("SET", f"k{number}", "w" * 1_000) == OK
    if disk == "full":
        cluster.disks[node].full()
    else:
        cluster.held.add(node)
    cluster.still.clear()
    cluster.pass_s(4)
    core = raft(cluster, leader)
    assert cluster.nodes[node].counters["snapshots_installed"] == 1
    assert core.reached(node) < core.last_index
    fill(cluster, 60)
    one = cluster.nodes[leader]
    reach = one.disk.compaction.durable[0]
    one.disk.forget_entries(one.replicas, {0: reach}, waits=False)
    assert core.first_index > reach
    cluster.disks[node].full(False)
    cluster.held.clear()
    cluster.pass_s(3)
    assert raft(cluster, node).last_index == core.last_index


@pytest.mark.slow
def test_the_log_survives_a_short_disconnection_during_a_copy(monkeypatch):
    """The transfer goes on where it was, so the entries after it are still needed."""
    cluster, node = copied_under_writes(monkeypatch, "joins")
    leader = cluster.leader()
    cluster.stop(node)
    client = Client(cluster, leader)
    for number in range(40):
        client.ask("SET", f"k{number}", "x" * 1_000)
    cluster.start(node)
    cluster.pass_ms(300)
    assert raft(cluster, node).incomplete
    cluster.disconnect(leader, node)
    for number in range(20):
        client.ask("SET", f"k{number}", "y" * 1_000)
    cluster.pass_ms(100)
    cluster.connect(leader, node)
    sent = cluster.nodes[leader].counters["snapshots_sent"]
    cluster.pass_ms(3_000)
    assert raft(cluster, node).last_index == raft(cluster, leader).last_index
    assert cluster.nodes[leader].counters["snapshots_sent"] == sent


@pytest.mark.slow
def test_a_restart_does_not_load_a_long_log_into_memory(monkeypatch):
    """The log may be larger than memory. Entries that are not in memory are read when somebody needs them."""
    monkeypatch.setattr(shard_scan, "_LOADED_BYTES", 2_000)
    cluster = Cluster(flush_log_bytes=1 << 30)
    fill(cluster, 20)
    leader = cluster.leader()
    away = cluster.followers()[1]
    cluster.stop(away)
    fill(cluster, 100, first=20)
    for number in (leader, cluster.follower()):
        cluster.power_off(number)
    for number in {1, 2, 3} - {away}:
        cluster.start(number)
        log = raft(cluster, number).log
        assert (log.compacted_index, log.last_index) == (0, 121)
        assert log.cache_first > 70 and log.cache_bytes <= 4_000
    cluster.settle()
    # The engines were never flushed, so everything has to be applied again.
    assert Client(cluster, cluster.leader()).ask("DBSIZE") == b":120\r\n"
    cluster.start(away)
    cluster.pass_ms(200)
    assert raft(cluster, away).last_index == raft(cluster, cluster.leader()).last_index
    assert cluster.nodes[away].counters["snapshots_installed"] == 0


def test_the_engine_is_flushed_soon_after_much_was_deleted_but_not_all_the_time(monkeypatch):
    cluster = Cluster(1)
    fill(cluster, 1)
    counters = cluster.nodes[1].counters
    cluster.pass_s(11)
    before = counters["flushes"]
    monkeypatch.setattr(type(cluster.engines[1]), "wants_compaction", True)
    cluster.pass_ms(50)
    assert counters["flushes"] == before + 1
    cluster.pass_s(9)
    assert counters["flushes"] == before + 1
    cluster.pass_ms(2_000)
    assert counters["flushes"] == before + 2


@pytest.mark.parametrize("is_replaced", [False, True])
def test_erasure_removes_a_segment_whose_last_entry_was_committed_after_the_flush(is_replaced):
    """Between distant nodes, a commit can take longer than a round needs for the tables of a small store."""
    cluster = Cluster()
    leader = cluster.leader()
    node = cluster.nodes[leader]
    disk, old = node.disk, node.disk.log.segment
    links = {(leader, follower) for follower in cluster.followers()}
    (cluster.cut if is_replaced else cluster.slow).update(links)
    for number in range(3):
        Client(cluster, leader).ask("SET", f"k{number}", "v")
    disk.end_segment()
    disk.compaction.want_flush()
    cluster.run()
    reach = {0: disk.log.reach(0)}
    assert disk.compaction.durable[0] < reach[0]
    if is_replaced:
        cluster.stop(leader)
        cluster.settle()
        cluster.cut.clear()
        cluster.start(leader)
        node = cluster.nodes[leader]
        disk = node.disk
    cluster.release()
    cluster.pass_ms(300)
    flushes = node.counters["flushes"]
    for _ in range(5):
        disk.forget_entries(node.replicas, reach, waits=True)
        cluster.pass_ms(20)
    assert not disk.log.has_segment(old)
    assert node.counters["flushes"] == flushes + 1
