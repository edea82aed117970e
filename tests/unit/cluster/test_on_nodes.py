"""The rebalancer on real nodes with a real record: their shards' leaders do what it asks for, and report."""

import pytest
from msgspec.structs import replace

from quoit.base import limits
from quoit.base.slots import META_SHARD
from quoit.cluster import record as record_module
from quoit.cluster import reports as reports_module
from quoit.cluster.changes import STALE, BeginSplit, Guarded, Join, SetSettings, SetState
from quoit.cluster.jobs import job_view
from quoit.cluster.messages import NodeReport
from quoit.cluster.state import NodeRecord, Settings
from quoit.gateways.admin.answers import Wrong
from quoit.gateways.admin.leaving import check_remove
from quoit.node.services.snapshot_sending import SnapshotChunk
from quoit.node.services.splitting import Splitting
from tests.unit.node import harness
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.letters import letters

OK = b"+OK\r\n"


class Record:
    """The cluster's record, as node 1 knows it."""

    def __init__(self, cluster, **settings):
        self.cluster = cluster
        self.until(lambda: self.state.nodes, 5_000)
        if settings:
            self.change(SetSettings(Settings(**settings)))

    @property
    def state(self):
        return self.cluster.members[1].cluster.state

    def change(self, change):
        """From node 1, wherever the meta shard is led."""
        outcomes = []
        self.cluster.members[1].cluster.propose(change, outcomes.append)
        for _ in range(100):
            if outcomes:
                break
            self.cluster.pass_ms(10)
        assert outcomes == [""]

    def until(self, true, ms=120_000):
        for _ in range(ms // 100):
            if true():
                return
            self.cluster.pass_ms(100)
        raise AssertionError([one.rebalancer.why for one in self.cluster.members.values()])

    def ended(self):
        return bool(self.state.jobs) and self.state.running() is None


@pytest.fixture(params=["raft", "paxos"])
def cluster(request, monkeypatch):
    """Nodes 1 to 3 keep four shards; node 4 has not been started."""
    monkeypatch.setattr(harness, "CONSENSUS", request.param)
    return Cluster(
        4, shards=4, absent=(4,), founders=(1, 2, 3), give_back_after_us=500_000, meta_shard=True
    )


def fill(cluster, count=200):
    client = Client(cluster, 1)
    for number in range(count):
        assert client.ask("SET", f"key{number}", "x" * 100) == OK
    return client


def join(record, number=4):
    record.cluster.start(number)
    record.until(lambda: record.state.node(number) is not None)


def move_record(cluster):
    """Another node leads the meta shard."""
    old = cluster.leader(META_SHARD)
    core = cluster.nodes[old].replicas[META_SHARD].core
    heir = next(one for one in core.members.voters if one != old)
    core.transfer(heir, cluster.clock.us)
    cluster.pass_ms(100)
    assert cluster.leader(META_SHARD) == heir


def sent(cluster):
    """Bytes that left in snapshots."""
    return sum(node.counters["snapshot_bytes"] for node in cluster.nodes.values())


def voters(cluster, number=1):
    return {shard: cluster.members[number].announcements.members_of(shard).voters
            for shard in cluster.nodes[number].shards.router.all_shards}  # fmt: skip


@pytest.mark.slow
def test_a_node_that_joins_gets_replicas_and_no_command_is_lost(cluster):
    client = fill(cluster)
    record = Record(cluster)
    cluster.pass_s(15)
    assert not record.state.jobs and record.state.placed_for
    join(record)
    for count in range(1, 401):
        if record.ended():
            break
        assert client.ask("INCR", "counter") == b":%d\r\n" % count
        cluster.pass_ms(100)
    (job,) = record.state.jobs
    assert (job.state, job.copies) == ("done", 3)
    assert sum(4 in held for held in voters(cluster).values()) == 3
    assert all(len(held) == 3 for held in voters(cluster).values())
    # Nothing but counters was written meanwhile, and nothing was sent twice.
    assert 200 * 100 * 3 // 4 < job.bytes_min <= job.moved < job.bytes_min + 1_000
    for number in range(200):
        assert Client(cluster, 4).ask("GET", f"key{number}") == b"$100\r\n" + b"x" * 100 + b"\r\n"
    view = job_view(record.state, job, cluster.clock.wall_ms())
    assert (view.done, view.steps, view.state) == (3, 3, "done")
    # Leaders are where the record wants them.
    cluster.pass_s(15)
    assert {one.id: cluster.leader(one.id) for one in record.state.shards} == {
        one.id: one.replicas[0] for one in record.state.shards
    }


@pytest.mark.slow
def test_another_leader_of_the_record_goes_on(cluster):
    fill(cluster)
    record = Record(cluster)
    cluster.pass_s(12)
    join(record)
    for _ in range(4):
        record.until(lambda: record.state.running() is not None or record.ended())
        cluster.pass_ms(370)
        move_record(cluster)
    record.until(record.ended)
    (job,) = record.state.jobs
    assert job.state == "done"
    assert sum(node.counters["snapshots_sent"] for node in cluster.nodes.values()) <= job.copies
    assert 0 < job.bytes_min == sent(cluster) <= job.moved < job.bytes_min + 1_000
    assert sum(4 in held for held in voters(cluster).values()) == 3


@pytest.mark.slow
def test_what_an_interrupted_copy_has_sent_is_counted(cluster, monkeypatch):
    monkeypatch.setattr(limits, "SNAPSHOT_CHUNK_BYTES", 1_000)
    fill(cluster)
    record = Record(cluster)
    cluster.pass_s(12)
    interrupted = []

    def interrupt(source, target, frame):
        """Another node leads the first shard of which the third chunk is sent."""
        for one in letters(frame):
            if isinstance(one, SnapshotChunk) and one.number == 2 and not interrupted:
                interrupted.append(one.shard)
                core = cluster.nodes[source].replicas[one.shard].core
                heir = next(node for node in core.members.voters if node != source)
                core.transfer(heir, cluster.clock.us)
        return frame

    cluster.edit = interrupt
    join(record)
    record.until(record.ended)
    (job,) = record.state.jobs
    assert interrupted and (job.state, job.copies) == ("done", 3)
    assert sum(node.counters["snapshots_sent"] for node in cluster.nodes.values()) == 4
    assert job.bytes_min + 2_000 < sent(cluster) <= job.moved < sent(cluster) + 1_000


@pytest.mark.slow
def test_a_node_that_joins_and_is_never_there_does_not_stay_in_the_record(cluster):
    record = Record(cluster, dead_after_s=30)
    record.change(Join(NodeRecord(id=4, name="n4", peer_port=1)))
    cluster.pass_s(20)
    assert record.state.node(4).state == "joining"
    record.until(lambda: record.state.node(4).state == "removed", 30_000)


@pytest.mark.long
def test_a_dead_node_is_rebuilt_elsewhere(cluster):
    client = fill(cluster)
    record = Record(cluster, dead_after_s=30)
    join(record)
    record.until(record.ended)
    cluster.stop(3)
    cluster.pass_s(20)
    assert record.state.node(3).state == "live"
    record.until(lambda: record.state.node(3).state == "dead")
    record.until(lambda: len(record.state.jobs) == 2 and record.ended())
    assert record.state.jobs[-1].kind == "rebuild"
    cluster.pass_ms(1_000)
    assert {tuple(sorted(held)) for held in voters(cluster).values()} == {(1, 2, 4)}
    assert client.ask("GET", "key7") is not None


@pytest.mark.slow
def test_a_drained_node_keeps_its_replicas_and_leads_nothing(cluster):
    record = Record(cluster)
    cluster.pass_s(12)
    before = voters(cluster)
    assert any(cluster.leader(shard) == 2 for shard in before)
    record.change(SetState(2, "draining"))
    cluster.pass_ms(3_000)
    assert voters(cluster) == before
    assert all(cluster.leader(shard) != 2 for shard in before)
    record.change(SetState(2, "live"))
    cluster.pass_s(40)
    assert any(cluster.leader(shard) == 2 for shard in before)


@pytest.mark.parametrize("fault", ["hangs", "silent"])
def test_a_drained_node_tries_another_successor_if_the_best_one_cannot_take_over(fault):
    cluster = Cluster(shards=1, meta_shard=True)
    record = Record(cluster)
    cluster.pass_ms(300)
    leader = cluster.leader()
    best, other = (node for node in record.state.shards[0].replicas if node != leader)
    record.change(SetState(leader, "draining"))
    if fault == "hangs":
        cluster.held = {best}
    else:
        cluster.cut = {(best, leader), (best, other)}
    assert Client(cluster, leader).ask("SET", "k", "v") == OK
    cluster.pass_s(4)
    assert cluster.leader() == other


@pytest.mark.slow
@pytest.mark.parametrize("third", ["full", "down"])
def test_a_drained_node_keeps_leading_while_it_alone_has_room(third):
    """A full node would refuse writes, and pass the shard back within a second."""
    cluster = Cluster(shards=1, meta_shard=True)
    record = Record(cluster)
    leader = cluster.leader()
    full, other = cluster.followers()
    for node in (full, other) if third == "full" else (full,):
        cluster.disks[node].free_bytes = lambda: limits.DISK_RESERVE_BYTES - 1
    cluster.pass_s(2)
    record.change(SetState(leader, "draining"))
    if third == "down":
        cluster.stop(other)
    cluster.pass_s(3)
    for _ in range(25):
        cluster.pass_ms(100, tick_ms=50)
        assert cluster.leader() == leader
    assert Client(cluster, full).ask("SET", "k", "v") == OK
    del cluster.disks[full].free_bytes
    cluster.pass_s(3)
    assert cluster.leader() == full


def test_a_dead_node_that_leads_the_meta_shard_takes_itself_in_again():
    """It has won an election before anybody recorded its return, and no live node could take over."""
    cluster = Cluster(shards=1, meta_shard=True)
    record = Record(cluster)
    leader = cluster.leader(META_SHARD)
    for other in cluster.followers(META_SHARD):
        record.change(SetState(other, "draining"))
    record.change(SetState(leader, "dead"))
    cluster.pass_s(2)
    assert record.state.node(leader).state == "live"


def test_a_new_rate_for_moves_is_in_force_as_soon_as_a_node_shows_it(cluster):
    record = Record(cluster)
    for rate in (1234, 99):
        record.change(SetSettings(Settings(rebalance_bytes_per_s=rate)))
        for member in cluster.members.values():
            shown = member.cluster.state.settings.rebalance_bytes_per_s
            assert member.snapshots.budget.bytes_per_s == shown
        assert record.state.settings.rebalance_bytes_per_s == rate


@pytest.mark.slow
def test_a_slow_disk_and_a_late_loop_are_reported(cluster):
    Record(cluster)
    cluster.pass_ms(2_000)
    cluster.held = {2}
    Client(cluster, 1).send("SET", "a", "1")
    cluster.pass_ms(700)
    cluster.held = set()
    cluster.pass_ms(400)
    worst = 0
    for _ in range(10):
        seen = cluster.members[cluster.leader(META_SHARD)].rebalancer.observed(cluster.clock.us)
        worst = max(worst, seen.loads[2].sync_us)
        cluster.pass_ms(100)
    assert 300_000 < worst < 1_000_000


def test_the_record_has_the_version_that_each_node_says_it_runs():
    record = Record(Cluster(3, founders=(1, 2, 3), meta_shard=True, version="1.2"))
    record.until(lambda: [node.version for node in record.state.nodes] == ["1.2"] * 3)


@pytest.mark.slow
def test_a_removed_node_can_be_taken_back_with_the_data_that_a_shard_needs(small):
    client = fill(small, 5)
    record = Record(small, split=False, replication_factor=2)
    gone = max(set(voters(small)[0]))
    small.stop(gone)
    small.pass_ms(500)
    record.change(SetState(gone, "dead"))
    record.change(SetState(gone, "removed"))
    small.pass_ms(1_000)
    member = small.members[1]
    assert member.cluster.refuses(gone) and gone not in member.peers.nodes
    assert 0 not in {shard for node in small.nodes.values() for shard in node.serving}
    record.change(SetState(gone, "dead"))
    assert not member.cluster.refuses(gone) and gone in member.peers.nodes
    small.start(gone)
    record.until(lambda: record.state.node(gone).state == "live", 5_000)
    small.pass_ms(2_000)
    assert client.ask("GET", "key1") == b"$100\r\n" + b"x" * 100 + b"\r\n"


@pytest.mark.slow
def test_nodes_that_return_are_live_for_everybody_even_if_the_record_never_called_them_dead(small):
    record = Record(small, dead_after_s=5)
    keepers = small.nodes[1].replicas[META_SHARD].core.members.voters
    for node in keepers:
        small.stop(node)
    small.pass_s(12)
    watching = [member.liveness for member in small.members.values()]
    assert [one.dead() for one in watching] == [sorted(keepers)] * 3
    for node in keepers:
        small.start(node)
    small.pass_ms(3_000)
    assert [one.dead() for one in watching] == [[]] * 3
    assert {node.state for node in record.state.nodes} == {"live"}


@pytest.mark.slow
def test_a_restarted_node_does_not_let_a_dead_one_go_before_it_knows_who_has_the_data(small):
    record = Record(small, split=False, replication_factor=2)
    first = set(voters(small)[0])
    record.change(SetState(max(first), "decommissioning"))
    record.until(lambda: record.state.node(max(first)).state == "removed", 30_000)
    held = set(voters(small)[0])
    (heir,) = held - first
    asked = next(one for one in small.nodes if one not in first | held)
    for node in held:
        small.stop(node)
    small.stop(asked)
    small.start(asked)
    small.pass_ms(3_000)
    member = small.members[asked]
    state = small.members[asked].cluster.state
    with pytest.raises(Wrong) as refused:
        check_remove(member, state, replace(state.node(heir), state="dead"))
    assert "shard 0 has no leader" in refused.value.answer.text


@pytest.fixture
def small():
    """Nodes 1 to 5 keep two copies of one shard."""
    return Cluster(
        5, founders=(1, 2, 3, 4, 5), replication_factor=2, give_back_after_us=500_000,
        meta_shard=True,
    )  # fmt: skip


def forget_new_fields(cluster, number, monkeypatch):
    """The node reports as release 6bffdb3 does."""
    reports = cluster.members[number].rebalancer.reports
    report = reports.report

    def old(version):
        full = report(version)
        return NodeReport(full.load, full.shards, full.job, full.copies)

    monkeypatch.setattr(reports, "report", old)


@pytest.mark.slow
@pytest.mark.parametrize("old", [False, True], ids=["new", "old-release"])
def test_a_node_that_leaves_during_a_split_is_not_removed_with_the_new_shard(
    small, monkeypatch, old
):
    """The new shard has no leader until its replicas are durable, so nobody reports it meanwhile."""
    client = fill(small, 40)
    record = Record(small, split=False, replication_factor=2)
    held = set(voters(small)[0])
    leaver = max(held)
    if old:
        forget_new_fields(small, leaver, monkeypatch)
    entry = Splitting._entry

    def slowly(self, replica, split):
        small.still = held
        return entry(self, replica, split)

    monkeypatch.setattr(Splitting, "_entry", slowly)
    record.change(BeginSplit(0))
    record.change(SetState(leaver, "decommissioning"))
    small.pass_ms(4_000)
    assert record.state.running() is None and record.state.jobs[-1].state == "done"
    small.still = set()
    record.until(lambda: record.state.node(leaver).state == "removed", 30_000)
    small.stop(leaver)
    small.pass_ms(1_000)
    found = all_voters(small)
    assert set(found) == {0, 1, META_SHARD} and not any(leaver in one for one in found.values())
    for number in range(40):
        assert client.ask("GET", f"key{number}") == b"$100\r\n" + b"x" * 100 + b"\r\n"


def all_voters(cluster):
    """The voters of every shard, the cluster's record included, as the shards' leaders know them."""
    return {
        shard: set(replica.core.members.voters)
        for node in cluster.nodes.values()
        for shard, replica in node.serving.items()
    }


def bury(record, number):
    """The node dies, is declared dead, and is removed by hand."""
    record.cluster.stop(number)
    record.until(lambda: record.state.node(number).state == "dead")
    record.change(SetState(number, "removed"))


@pytest.mark.slow
def test_a_dead_node_that_was_removed_by_hand_is_replaced(cluster):
    record = Record(cluster, dead_after_s=20)
    bury(record, 3)
    join(record)
    record.until(lambda: all(held == {1, 2, 4} for held in all_voters(cluster).values()), 30_000)


def test_a_node_without_the_record_can_change_a_large_one_that_changes_all_the_time(monkeypatch):
    """It needs the present version for that. A large record is sent to all nodes only once a second."""
    monkeypatch.setattr(record_module, "_LARGE_BYTES", 0)
    cluster = Cluster(4, meta_shard=True, idle_tick_us=60_000)
    record, far = Record(cluster), cluster.members[4].cluster
    assert META_SHARD not in cluster.nodes[4].replicas
    record.until(lambda: far.state.nodes)
    for factor in (2, 3, 2):
        record.change(SetSettings(Settings(replication_factor=factor)))
    outcomes = []
    far.propose(Guarded(far.state.version, SetSettings(Settings())), outcomes.append)
    cluster.pass_ms(50)
    assert outcomes[0].startswith(STALE)
    for split_ops in (1_000, 2_000):
        change = SetSettings(Settings(split_ops=split_ops))
        far.propose(Guarded(far.state.version, change), outcomes.append)
        cluster.pass_ms(50)
        assert outcomes[-1] == ""
        assert far.state.settings.split_ops == split_ops


def test_a_sample_of_records_leaves_the_engines_buffer_alone(cluster, monkeypatch):
    """A scan moves the whole buffer at once, and clients wait for that."""
    fill(cluster, 20)
    member = cluster.members[cluster.leader()]
    engine, reports = member.disk.engine, member.rebalancer.reports
    monkeypatch.setattr(engine, "walk", engine.scan)
    monkeypatch.setattr(engine, "scan", None)
    reports.samples.clear()
    reports.measure(cluster.clock.now_us())
    assert 100 < reports.samples[0].mean < 200


def sizes(cluster):
    """How many bytes the only shard has, and how many its leader reports."""
    member = cluster.members[1]
    replica, reports = member.shards.replicas[0], member.rebalancer.reports
    reports.samples.clear()
    reports.measure(cluster.clock.now_us())
    return sum(len(key) + len(raw) for key, raw in replica.records()), reports.shard(replica).bytes


@pytest.mark.slow
def test_the_size_of_a_shard_includes_the_pages_of_its_collections():
    cluster = Cluster(1)
    client = Client(cluster, 1)
    for number in range(250):
        client.send("RPUSH", f"list{number}", *["x" * 2000] * 10)
    cluster.run()
    stored, reported = sizes(cluster)
    assert reported == pytest.approx(stored, rel=0.1)


def test_one_large_value_in_the_sample_does_not_stand_for_many():
    cluster = Cluster(1)
    client = Client(cluster, 1)
    client.send("MSET", *[word for number in range(3000) for word in (f"key{number}", "x" * 50)])
    client.ask("RPUSH", "{06S}list", *["x" * 2000] * 500)  # This is the first slot.
    stored, reported = sizes(cluster)
    assert reported == pytest.approx(stored, rel=0.1)


@pytest.mark.slow
def test_a_shard_is_not_split_again_for_a_large_value_that_it_has_given_away():
    cluster = Cluster(3, meta_shard=True)
    client = fill(cluster, 150)
    assert client.ask("SET", "foo", "x" * 300_000) == OK
    record = Record(cluster)
    cluster.pass_s(2)
    record.change(SetSettings(Settings(split_bytes=200_000)))
    cluster.pass_s(25)
    # The large value ends up alone in its slot, with one shard on each side.
    assert len(record.state.shards) == 3


@pytest.mark.slow
def test_a_growing_cluster_does_not_take_new_halves_for_empty():
    cluster = Cluster(6, absent=(4, 5, 6), founders=(1, 2, 3), meta_shard=True)
    fill(cluster, 300)
    record = Record(cluster)
    cluster.pass_s(3)
    for number in (4, 5, 6):
        cluster.start(number)
    record.until(lambda: len(record.state.shards) == 6)
    widths = [shard.slot_high - shard.slot_low for shard in record.state.shards]
    assert max(widths) < 3 * min(widths)


def store(cluster, db, keys, size):
    client = Client(cluster, 1)
    client.session.db = db
    words = [word for number in range(keys) for word in (f"k{number}", bytes(size))]
    assert client.ask("MSET", *words) == OK


def test_new_small_keys_do_not_count_like_the_large_ones_of_a_later_database():
    cluster = Cluster(1, meta_shard=True)
    store(cluster, 0, 200, 1)
    store(cluster, 1, 300, 1_000)
    record = Record(cluster, split_bytes=1_000_000)
    cluster.pass_s(3)
    store(cluster, 0, 3_000, 1)
    cluster.pass_s(10)
    assert len(record.state.shards) == 1


@pytest.mark.slow
@pytest.mark.parametrize("db", [1, 2, 15])
def test_the_splits_end_when_a_large_database_has_its_own_shard(db):
    cluster = Cluster(1, meta_shard=True)
    store(cluster, 0, 1_000, 1)
    store(cluster, db, 300, 1_000)
    record = Record(cluster, split_bytes=200_000)
    cluster.pass_s(25)
    assert [one.slot_low == one.slot_high for one in record.state.shards] == [False, True, False]


@pytest.mark.slow
def test_a_node_that_leads_many_shards_samples_all_of_them(monkeypatch):
    """Samples become old faster than it can take them, as with more than 240 shards."""
    monkeypatch.setattr(reports_module, "_SAMPLE_US", 2_000_000)
    cluster = Cluster(1, shards=16, meta_shard=True)
    cluster.pass_s(5)
    fill(cluster, 100)
    cluster.pass_s(12)
    seen = cluster.members[1].rebalancer.shards
    assert [shard for shard in range(16) if not seen[shard].bytes] == []


@pytest.mark.slow
def test_a_shard_does_not_count_as_empty_after_a_change_of_its_leader():
    """A job that is planned in this moment keeps its estimate, as for a node that was just drained."""
    cluster = Cluster(3, meta_shard=True)
    fill(cluster, 20)
    cluster.pass_s(3)
    for _ in range(3):
        cluster.move_leader()
        cluster.pass_ms(50)
        seen = cluster.members[cluster.leader(META_SHARD)].rebalancer.shards[0]
        assert seen.leader == cluster.leader()
        assert seen.bytes > 2000


@pytest.mark.slow
@pytest.mark.parametrize("leads_record", [False, True])
def test_a_job_counts_the_bytes_of_many_shards_that_have_just_changed_their_leader(leads_record):
    """Their new leaders need several reports to sample them all."""
    cluster = Cluster(4, shards=48, meta_shard=True)
    client = Client(cluster, 1)
    for number in range(2_000):
        client.send("SET", f"key{number}", "x" * 100)
    record = Record(cluster)
    cluster.pass_s(4)
    leader = cluster.leader(META_SHARD)
    node = leader if leads_record else cluster.follower(META_SHARD)
    reports = cluster.members[leader].rebalancer.shards
    held = sum(reports[one.id].bytes for one in record.state.shards if node in one.replicas)
    record.change(SetState(node, "draining"))
    record.until(lambda: not cluster.nodes[node].serving)
    record.change(SetState(node, "decommissioning"))
    record.until(lambda: record.state.jobs)
    planned = sum(step.bytes for step in record.state.jobs[0].steps if step.remove == node)
    assert planned == pytest.approx(held, rel=0.05)
