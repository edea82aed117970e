"""Reads that accept old data: when a node answers them itself, and when they go to the leader."""

import msgspec
import pytest

from quoit.base.slots import slot_of
from quoit.data.commands.keyspace import COUNTS
from quoit.node.services.freshness import Freshness
from quoit.node.session import BY_SETTING
from quoit.quorum.members import Members
from quoit.wire.handshake import PROTOCOL
from tests.known_limits import beyond
from tests.unit.gateways.test_gone_while_blocked import Host
from tests.unit.node.backups.test_feed import Consumer
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_splitting import HALF, split

NIL = b"$-1\r\n"
ONE = b"$1\r\n1\r\n"
TWO = b"$1\r\n2\r\n"


@pytest.fixture
def cluster():
    cluster = Cluster()
    Client(cluster, cluster.leader()).ask("MSET", "a", "1", "b", "1")
    return cluster


def reader(cluster, number=0, age_ms=1000):
    """A client whose node knows how old its data are."""
    client = Client(cluster, number or cluster.follower())
    cluster.members[client.number].old_reads.accept(client.session, age_ms)
    client.ask("GET", "first")
    cluster.pass_ms(350)
    return client


def at_once(client, *words):
    """The reply, or None if the node does not have it without a turn."""
    ticket = client.send(*words)
    reply = client.replies.get(ticket)
    client.cluster.run()
    return reply


def isolate(cluster, number):
    """Frames get lost, but the connections stay."""
    for other in cluster.nodes.keys() - {number}:
        cluster.cut |= {(number, other), (other, number)}


def without_entries_for(number):
    """An `edit` that keeps this node's replicas behind."""

    def edit(source, target, frame):
        if target == number:
            frame.core = [one for one in frame.core if not getattr(one[1], "entries", ())]
        return frame

    return edit


def test_steady_reads_never_wait_for_a_leader_40_ms_away(cluster):
    client, writer = reader(cluster), Client(cluster, cluster.leader())
    far = {
        (one, other)
        for one in cluster.nodes
        for other in cluster.nodes
        if client.number in (one, other)
    }
    cluster.slow = set(far)
    for _ in range(40):
        writer.ask("INCR", "b")
        assert at_once(client, "GET", "a") == ONE
        assert at_once(client, "GET", "b") is not None
        cluster.pass_ms(40, tick_ms=20)
        frames, cluster.waiting = cluster.waiting, []
        for source, target, payload in frames:
            cluster.nodes[target].on_frame(source, payload)


@pytest.mark.slow
@pytest.mark.parametrize("leads", [False, True])
def test_a_node_that_is_cut_off_answers_up_to_the_limit_and_then_refuses_at_once(cluster, leads):
    client = reader(cluster, cluster.leader() if leads else 0)
    patient = reader(cluster, client.number, 3_600_000)
    isolate(cluster, client.number)
    cluster.pass_ms(700)
    assert at_once(client, "GET", "a") == ONE
    # A leader knows for as long as its lease lasts that its data are current.
    cluster.pass_ms(600 if leads else 300)
    assert client.ask("GET", "a").startswith(b"-CLUSTERDOWN this node has no data")
    write = patient.send("SET", "a", "2")
    cluster.pass_s(6)
    assert patient.replies[write].startswith(b"-CLUSTERDOWN")
    assert at_once(patient, "GET", "a") == ONE


@pytest.mark.parametrize("ticks_first", [False, True])
def test_a_node_that_was_busy_does_not_take_itself_for_cut_off(cluster, ticks_first):
    client = reader(cluster)
    del cluster.nodes[client.number]
    cluster.pass_ms(1100, tick_ms=50)
    member = cluster.members[client.number]
    cluster.nodes[client.number] = member.node
    member.long_work.was_away(1_100_000, cluster.clock.us)
    if ticks_first:
        member.node.tick()
    ticket = client.send("GET", "a")
    cluster.turn(client.number)  # It has not read any frame of its peers yet.
    cluster.pass_ms(20)
    assert client.replies[ticket] == ONE


def test_a_leader_that_was_frozen_within_a_turn_does_not_take_its_data_for_new(cluster):
    client = Client(cluster, cluster.leader())
    cluster.members[client.number].old_reads.accept(client.session, 500)

    def read_and_freeze():
        del cluster.clock.now_us
        before_us = cluster.clock.us
        node = cluster.nodes.pop(client.number)
        cluster.pass_s(1)
        assert Client(cluster, cluster.leader()).ask("SET", "a", "2") == b"+OK\r\n"
        cluster.pass_s(1)
        cluster.nodes[client.number] = node
        return before_us

    client.send("GET", "first")
    cluster.clock.now_us = read_and_freeze
    cluster.turn(client.number)
    ticket = client.send("GET", "a")
    cluster.pass_ms(200)
    assert client.replies[ticket] == TWO


def test_a_short_election_time_out_does_not_make_a_quiet_peer_count_as_lost():
    """Two followers hear each other only when their failure detectors ask."""
    cluster = Cluster(election_timeout_us=100_000, heartbeat_us=20_000)
    client = Client(cluster, cluster.follower())
    cluster.members[client.number].old_reads.accept(client.session, 1000)
    other = cluster.followers()[1]
    cluster.pass_s(1)
    for _ in range(100):
        if cluster.clock.us - client.node.links.heard_us[other] > 150_000:
            break
        cluster.pass_ms(10)
    else:
        raise AssertionError("the other follower is never quiet")
    cluster.stop(cluster.leader())
    ticket = client.send("GET", "a")
    cluster.pass_ms(600)
    assert client.replies[ticket] == NIL


def test_a_client_reads_what_another_has_written_through_the_same_node(cluster):
    client = reader(cluster)
    Client(cluster, client.number).ask("SET", "a", "2")
    assert at_once(client, "GET", "b") == ONE
    assert client.ask("GET", "a") == TWO


def test_a_key_that_is_read_all_the_time_does_not_stay_with_the_leader(cluster):
    client = reader(cluster)
    client.ask("SET", "a", "2")
    before = client.node.counters["forwards"]
    for _ in range(10):
        tickets = [client.send("GET", "a") for _ in range(3)]
        cluster.run()
        cluster.pass_ms(10)
        assert [client.replies[ticket] for ticket in tickets] == [TWO] * 3
    assert client.node.counters["forwards"] == before + 3
    assert at_once(client, "GET", "a") == TWO
    assert cluster.idle()


@pytest.mark.parametrize(("quorum", "voters"), [("majority", 3), ("majority", 1), ("all", 3)])
def test_a_read_that_waits_for_a_proof_does_not_wait_for_the_next_heartbeat(quorum, voters):
    """Only a leader that needs a majority sends heartbeats to prove a read."""
    protocol = {"consensus": "paxos"} if quorum == "all" else {}
    cluster = Cluster(quorum=quorum, replication_factor=voters, **protocol)
    leader, node = cluster.leader(), cluster.follower()
    if voters == 1:
        core = cluster.nodes[leader].replicas[0].core
        core.change(core.members.with_observers((node,)), cluster.clock.us)
        cluster.pass_ms(500)
    client = reader(cluster, node)
    Client(cluster, leader).ask("SET", "a", "1")
    assert Client(cluster, node).ask("GET", "a") == ONE
    assert client.ask("GET", "a") == ONE


_WAITS_IN_VAIN = pytest.mark.xfail(strict=True, reason="a read waits only 0.5 s for a proof")


@pytest.mark.slow
@pytest.mark.parametrize("trip_ms", [300, pytest.param(600, marks=_WAITS_IN_VAIN)])
def test_a_key_that_is_read_all_the_time_does_not_stay_with_a_far_leader(cluster, trip_ms):
    client = reader(cluster, age_ms=3_600_000)
    cluster.slow = {(client.number, cluster.leader())}
    on_the_way = [[] for _ in range(trip_ms // 50)]
    client.send("SET", "a", "2")
    for _ in range(120):
        if client.ticket in client.replies:
            client.send("GET", "a")
        cluster.pass_ms(50, tick_ms=50)
        on_the_way.append(cluster.waiting)
        cluster.waiting = []
        for source, target, payload in on_the_way.pop(0):
            cluster.nodes[target].on_frame(source, payload)
    assert at_once(client, "GET", "a") == TWO


def test_a_pipeline_keeps_its_order(cluster):
    client = reader(cluster)
    lines = ["GET a", "SET a 2", "GET a", "DEL a", "GET a"]
    tickets = [client.send(*line.split()) for line in lines]
    cluster.run()
    assert [client.replies[ticket] for ticket in tickets[::2]] == [ONE, TWO, NIL]


def test_the_limit_of_a_read_behind_a_blocking_command_counts_from_the_end_of_the_wait(cluster):
    worker, writer = reader(cluster), Client(cluster, cluster.leader())
    pop, read = worker.send("BLPOP", "jobs", "0"), worker.send("GET", "a")
    cluster.run()
    cluster.edit = without_entries_for(worker.number)
    writer.ask("SET", "a", "2")
    cluster.pass_ms(1100, tick_ms=50)
    writer.ask("RPUSH", "jobs", "job")
    assert worker.replies[pop].endswith(b"job\r\n")
    assert worker.replies[read] == TWO


@pytest.mark.parametrize(("age_ms", "reply"), [(1000, b"-CLUSTERDOWN"), (60_000, ONE)])
def test_a_node_that_is_cut_off_keeps_the_limit_of_a_read_behind_a_wait(cluster, age_ms, reply):
    worker = reader(cluster, age_ms=age_ms)
    worker.send("BLPOP", "jobs", "1.5")
    read = worker.send("GET", "a")
    cluster.run()
    isolate(cluster, worker.number)
    cluster.pass_s(2)
    assert worker.replies[read].startswith(reply)


@pytest.mark.parametrize("line", ["BLPOP jobs 0", "XREAD BLOCK 0 STREAMS __keyspace@0__:* $"])
@pytest.mark.parametrize(("age_ms", "reply"), [(1000, b"-CLUSTERDOWN"), (60_000, ONE)])
def test_the_limit_also_counts_from_the_refusal_of_a_blocking_command(cluster, line, age_ms, reply):
    worker = reader(cluster, age_ms=age_ms)
    for other in cluster.nodes.keys() - {worker.number}:
        cluster.disconnect(worker.number, other)
    wait, read = worker.send(*line.split()), worker.send("GET", "a")
    cluster.pass_ms(1100, tick_ms=50)
    assert wait not in worker.replies
    cluster.pass_s(1)
    assert worker.replies[wait].startswith(b"-CLUSTERDOWN")
    assert worker.replies[read].startswith(reply)


def test_reads_go_to_a_leader_that_never_answers_questions(cluster):
    def without_questions(source, target, frame):
        frame.services = [one for one in frame.services if one[0] != Freshness.number]
        return frame

    cluster.edit = without_questions
    client = reader(cluster)
    assert [client.ask("GET", "a") for _ in range(3)] == [ONE] * 3
    assert client.node.counters["reads_old"] == 0


@pytest.mark.parametrize(
    "words",
    [
        ("EVAL_RO", "return redis.call('GET', KEYS[1])", "1", "a"),
        ("XREAD", "STREAMS", "s", "0"),
        ("SORT_RO", "list"),
        ("DBSIZE",),
    ],
    ids=lambda words: words[0],
)
def test_commands_that_only_the_leader_answers(cluster, words):
    client = reader(cluster)
    assert client.ask(*words)[:1] != b"-"
    assert client.node.counters["reads_old"] == 0


def test_reads_after_watch_are_current(cluster):
    client = reader(cluster)
    Client(cluster, cluster.leader()).ask("SET", "b", "2")
    client.watch(b"a")
    assert client.ask("GET", "b") == TWO
    assert client.node.counters["reads_old"] == 0


def test_keys_expire_by_the_time_of_the_shard_and_not_by_that_of_the_node(cluster):
    Client(cluster, cluster.leader()).ask("SET", "a", "1", "PX", "2000")
    client = reader(cluster, age_ms=60_000)
    isolate(cluster, client.number)
    cluster.clock.wall_shift_ms = -3_600_000
    assert at_once(client, "PTTL", "a") == b":1650\r\n"
    cluster.pass_ms(1700, tick_ms=50)
    assert client.ask("GET", "a").startswith(b"-CLUSTERDOWN")
    assert at_once(client, "GET", "b") == ONE


@pytest.mark.parametrize("flaw", ["damaged", "incomplete"])
def test_a_replica_with_a_flaw_answers_nothing(cluster, flaw):
    client = reader(cluster)
    setattr(client.node.replicas[0].core, flaw, True)
    assert client.send("GET", "a") not in client.replies


def test_a_plain_readonly_follows_the_setting(cluster):
    client = reader(cluster, age_ms=BY_SETTING)
    assert at_once(client, "GET", "a") is None
    record = cluster.members[client.number].cluster
    settings = msgspec.structs.replace(record.state.settings, readonly_max_age_ms=1000)
    record.state = msgspec.structs.replace(record.state, settings=settings)
    client.ask("GET", "a")
    cluster.pass_ms(300)
    assert at_once(client, "GET", "a") == ONE


def test_a_node_stops_asking_when_nobody_reads(cluster):
    client = reader(cluster)
    freshness = cluster.members[client.number].freshness
    freshness.tick(freshness.until_us)
    assert not freshness.ages
    assert client.node.commands.note_answer is None
    client.ask("SET", "a", "2")
    assert client.ask("GET", "a") == TWO


def test_a_field_that_expires_during_a_cut_ends_the_reads_of_its_whole_hash(cluster):
    """A documented limit."""
    writer = Client(cluster, cluster.leader())
    writer.ask("HSET", "h", "brief", "1", "lasting", "2")
    writer.ask("HPEXPIRE", "h", "1500", "FIELDS", "1", "brief")
    client = reader(cluster, age_ms=3_600_000)
    isolate(cluster, client.number)
    assert at_once(client, "HGET", "h", "lasting") == TWO
    cluster.pass_ms(1500)
    assert client.ask("HGET", "h", "lasting").startswith(b"-CLUSTERDOWN")
    assert at_once(client, "GET", "a") == ONE


def test_a_learner_answers_too():
    cluster = Cluster(4, founders=(1, 2, 3))
    leader = cluster.leader()
    Client(cluster, leader).ask("SET", "a", "1")
    core = cluster.nodes[leader].replicas[0].core
    core.change(Members(core.members.voters, (4,)), cluster.clock.us)
    cluster.pass_ms(1000)
    client = reader(cluster, 4)
    assert client.node.replicas[0].core.members.learners == (4,)
    assert at_once(client, "GET", "a") == ONE
    isolate(cluster, 4)
    cluster.pass_ms(600)
    assert at_once(client, "GET", "a") == ONE
    cluster.pass_ms(400)
    assert client.ask("GET", "a").startswith(b"-CLUSTERDOWN this node has no data")


@pytest.mark.slow
def test_a_node_that_has_missed_a_split_does_not_take_the_parent_for_current(cluster):
    assert slot_of(b"a") >= HALF > slot_of(b"b")
    client, leader = reader(cluster, age_ms=500), cluster.leader()
    cluster.edit = without_entries_for(client.number)
    split(cluster)
    Client(cluster, leader).ask("SET", "a", "2")
    cluster.pass_ms(500)
    assert client.ask("GET", "a") == TWO
    cluster.edit = None
    cluster.pass_ms(1500)
    assert [at_once(client, "GET", key) for key in "ab"] == [TWO, ONE]


def test_a_client_that_tracks_prefixes_reads_the_change_of_which_it_was_told(cluster):
    class Cache:
        def forget(self, keys):
            if keys:
                tickets.append(client.send("GET", "a"))

    client, tickets = reader(cluster), []
    cluster.members[client.number].tracking.begin(Cache(), [b"a"])
    cluster.pass_ms(400)
    Client(cluster, cluster.leader()).ask("SET", "a", "2")
    cluster.pass_ms(20)
    assert [client.replies[ticket] for ticket in tickets] == [TWO]


def test_questions_take_no_room_of_commands():
    cluster = Cluster(lease_enabled=False)
    leader = cluster.nodes[cluster.leader()]
    reader(cluster, cluster.leader(), 50)
    isolate(cluster, cluster.leader())
    cluster.pass_ms(100)
    assert leader.replicas[0].unproven_reads
    assert leader.pending == 0
    cluster.pass_ms(700)
    assert not leader.serving
    assert (leader.pending, leader.commands.pending_bytes) == (0, 0)


def test_a_node_that_does_nothing_but_old_reads_keeps_its_data_fresh():
    """It would rest otherwise, and ask only twice a second."""
    cluster = Cluster(idle_tick_us=60_000)
    client = reader(cluster)
    freshness = cluster.members[client.number].freshness
    for _ in range(40):
        cluster.pass_ms(60, tick_ms=60)
        assert at_once(client, "GET", "a") == NIL
        assert cluster.clock.us - freshness.age_of(0).current_us <= 300_000


@pytest.mark.parametrize("words", [("DBSIZE",), ("KEYS", "c"), ("KEYS", "c*"), ("SCAN", "0")])
def test_a_client_reads_a_key_that_a_command_on_all_keys_has_shown(cluster, words):
    client = reader(cluster)
    Client(cluster, cluster.leader()).send("SET", "c", "1")
    cluster.edit = without_entries_for(client.number)
    cluster.run()
    shown = client.ask(*words)
    assert shown == b":3\r\n" or b"\r\nc\r\n" in shown
    ticket = client.send("GET", "c")
    cluster.edit = None
    cluster.pass_ms(600)
    assert client.replies[ticket] == ONE


def test_counting_the_keys_for_info_holds_up_no_read(cluster):
    client = reader(cluster)
    client.node.commands.submit(client.session, 0, COUNTS, [b"COUNTS"])
    cluster.run()
    assert client.replies[0][:1] == b"*"
    assert at_once(client, "GET", "a") == ONE


def with_changes():
    """A cluster that has the stream of changes."""
    cluster = Cluster(meta_shard=True, sealed=PROTOCOL)
    while any(member.cluster.state.level < PROTOCOL for member in cluster.members.values()):
        cluster.pass_s(1)
    return cluster


@pytest.mark.parametrize(("pattern", "has_news"), [("*", False), ("*", True), ("{a}*", False)])
def test_a_consumer_of_changes_holds_up_no_read(pattern, has_news):
    cluster = with_changes()
    writer = Client(cluster, cluster.leader())
    writer.ask("SET", "a", "1")
    client = reader(cluster, age_ms=3_600_000)
    consumer = Consumer(cluster, client.number, "$", f"__keyspace@0__:{pattern}")
    consumer.read()
    consumer.send("BLOCK", "1000")
    if has_news:
        cluster.pass_ms(100)
        writer.ask("SET", "b", "2")
        assert consumer.take()
    isolate(cluster, client.number)
    consumer.take()
    cluster.pass_s(2)
    assert at_once(client, "GET", "a") == ONE


@pytest.mark.parametrize(("change", "value"), [("SET a 1", ONE), ("FLUSHDB", NIL)])
def test_a_client_reads_a_change_that_its_node_has_delivered(change, value):
    cluster = with_changes()
    writer = Client(cluster, cluster.leader())
    writer.ask("SET", "a", "0")
    client = reader(cluster, age_ms=3_600_000)
    consumer = Consumer(cluster, client.number, "$")
    consumer.send("BLOCK", "7000")
    cluster.pass_ms(100)
    cluster.edit = without_entries_for(client.number)
    writer.ask(*change.split())
    assert consumer.take()
    ticket = client.send("GET", "a")
    cluster.edit = None
    cluster.pass_ms(600)
    assert client.replies[ticket] == value


def test_a_client_reads_all_changes_before_the_present_id():
    cluster = with_changes()
    client = reader(cluster, age_ms=3_600_000)
    cluster.edit = without_entries_for(client.number)
    Client(cluster, cluster.leader()).ask("SET", "a", "1")
    assert Consumer(cluster, client.number, "+").read()
    ticket = client.send("GET", "a")
    cluster.edit = None
    cluster.pass_ms(600)
    assert client.replies[ticket] == ONE


def test_a_report_of_progress_holds_up_no_read():
    cluster = with_changes()
    writer = Client(cluster, cluster.leader())
    consumer = Consumer(cluster, cluster.follower(), "+", "__keyspace@0__:b")
    consumer.read()
    writer.ask("SET", "a", "1")
    cluster.clock.wall_shift_ms += 61_000
    client = reader(cluster, consumer.node)
    assert consumer.read() == [{"progress": "1"}]
    assert at_once(client, "GET", "a") == ONE


def test_a_client_reads_what_xread_has_shown_of_streams_that_are_named_like_changes(cluster):
    names = ["__keyspace@0__:{s}1", "__keyspace@0__:{t}2"]
    client, writer = reader(cluster), Client(cluster, cluster.leader())
    cluster.edit = without_entries_for(client.number)
    for name in names:
        writer.ask("XADD", name, "1", "field", "value")
    assert client.ask("XREAD", "STREAMS", *names, "0", "0").startswith(b"*2")
    ticket = client.send("XLEN", names[1])
    cluster.edit = None
    cluster.pass_ms(600)
    assert client.replies[ticket] == b":1\r\n"


def test_a_read_at_the_leader_does_not_wait_for_a_tick(cluster):
    client = reader(cluster, cluster.leader())
    client.ask("SET", "a", "2")
    client.ask("GET", "a")
    ticket = client.send("GET", "a")
    replies = []
    while True:
        effects = client.node.end_turn()
        replies += effects.replies
        if not effects.more:
            break
    assert replies == [(client.session, ticket, TWO)]


@pytest.mark.parametrize("wait", ["BLPOP {a}jobs 1", "XREAD BLOCK 1000 STREAMS {a}news $"])
def test_a_wait_that_times_out_at_a_node_that_is_cut_off_holds_up_no_read(cluster, wait):
    client = reader(cluster, age_ms=3_600_000)
    worker = Client(cluster, client.number)
    for _ in range(2):
        ticket = worker.send(*wait.split())
        cluster.pass_ms(500)
        isolate(cluster, client.number)
        cluster.pass_s(2)
        assert worker.replies[ticket] == b"*-1\r\n"
        assert at_once(client, "GET", "a") == ONE


_ENDS_LIKE_A_WRITE = "a wait that ends with an error counts as a write to its keys"


@pytest.mark.parametrize(
    "end",
    [
        "hangs up",
        beyond(_ENDS_LIKE_A_WRITE, "counts and hangs up"),
        beyond(_ENDS_LIKE_A_WRITE, "is unblocked with an error"),
    ],
)
def test_a_wait_that_ends_early_at_a_node_that_is_cut_off_holds_up_no_read(cluster, end):
    if cluster.leader() == 1:
        cluster.move_leader()
    client, host = reader(cluster, 1, 3_600_000), Host(cluster)
    worker = host.client()
    if end == "counts and hangs up":
        worker.run("CLIENT", "ONCE", "a worker", 1)
    worker.run("BLPOP", "{a}jobs", 0)
    cluster.pass_ms(500)
    isolate(cluster, 1)
    cluster.pass_s(1)
    if end == "is unblocked with an error":
        host.client().run("CLIENT", "UNBLOCK", worker.connection.session.id, "ERROR")
    else:
        worker.connection.eof_received()
    host.turn()
    assert at_once(client, "GET", "a") == ONE


@pytest.mark.parametrize("keys", [["a"], ["b", "a"]])
def test_a_client_reads_no_element_of_a_list_that_its_wait_has_found_empty(keys):
    cluster = Cluster(shards=2)
    shard = cluster.nodes[1].commands.router.shard(0, b"a")
    (behind, *_) = sorted(cluster.nodes.keys() - {cluster.leader(0), cluster.leader(1)})
    writer = Client(cluster, cluster.leader(shard))
    writer.ask("RPUSH", "a", "1")
    client = reader(cluster, behind, 3_600_000)
    cluster.edit = without_entries_for(behind)
    writer.ask("LPOP", "a")
    wait = client.send("BLPOP", *keys, "0.05")
    cluster.pass_ms(100)
    assert client.replies[wait] == b"*-1\r\n"
    ticket = client.send("LLEN", "a")
    cluster.edit = None
    cluster.pass_ms(600)
    assert client.replies[ticket] == b":0\r\n"
