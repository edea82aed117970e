"""Keys whose time has come are deleted by their shard's leader, as an effect, and by nobody else."""

import pytest

from quoit.node.services import expiry
from quoit.node.services.expiry import Expiry
from tests.unit.node.harness import Client, Cluster

OK = b"+OK\r\n"
NIL = b"$-1\r\n"
ALL = {1, 2, 3}


def held(cluster, prefix=b"m"):
    """node -> how many pairs its engine holds under the prefix."""
    return {
        number: sum(1 for key in engine.data if key.startswith(prefix))
        for number, engine in cluster.engines.items()
    }


@pytest.mark.parametrize("db", [0, 4])
def test_due_keys_are_deleted_everywhere_and_others_stay(db):
    cluster = Cluster(shards=4)
    client = Client(cluster, 2)
    client.session.db = db
    for number in range(20):
        client.ask("SET", f"soon{number}", "v", "PX", "300")
        client.ask("SET", f"later{number}", "v", "PX", "60000")
        client.ask("SET", f"ever{number}", "v")
    cluster.pass_ms(200)
    assert client.ask("DBSIZE") == b":60\r\n"
    cluster.pass_ms(500)
    assert client.ask("DBSIZE") == b":40\r\n"
    assert held(cluster) == dict.fromkeys(ALL, 40)
    assert cluster.idle()


def test_many_due_keys_go_in_bounded_steps():
    cluster = Cluster(size=1)
    client = Client(cluster, 1)
    for number in range(1_200):
        client.send("SET", f"k{number}", "v", "PX", "100")
    cluster.run()
    cluster.pass_ms(90)
    sizes = [1_200]
    for _ in range(20):
        cluster.pass_ms(10)
        sizes.append(held(cluster)[1])
        assert sizes[-2] - sizes[-1] <= 500
    assert sizes[-1] == 0
    assert held(cluster, b"x")[1] == 0
    assert cluster.members[1].expiry.waiting == 0


@pytest.mark.slow
def test_keys_are_deleted_as_fast_as_clients_write_them():
    cluster = Cluster(size=1)
    client = Client(cluster, 1)
    for number in range(30):
        for key in range(300):
            client.send("SET", f"k{number}-{key}", "v", "PX", "10")
        cluster.pass_ms(10)
    assert held(cluster)[1] <= 4_000
    assert held(cluster, b"x")[1] <= 4_000


@pytest.mark.slow
def test_keys_are_deleted_as_fast_as_a_busy_node_accepts_them():
    """Each turn takes 50 ms, because clients send as much as the node can do."""
    cluster = Cluster(size=1)
    client = Client(cluster, 1)
    for number in range(20):
        for key in range(450):
            client.send("SET", f"k{number}-{key}", "v", "PX", "50")
        cluster.clock.us += 50_000
        cluster.nodes[1].tick()
        cluster.run()
    assert held(cluster)[1] <= 1_500


@pytest.mark.slow
@pytest.mark.only("paxos")
def test_keys_expire_although_another_shard_cannot_commit():
    """Node 1 leads two shards of a cluster that needs all replicas. One of them has lost a replica."""
    cluster = Cluster(4, shards=4, consensus="paxos", quorum="all", pipelined_commands_min=4)
    voters = {
        shard: set(node.replicas[shard].core.members.voters)
        for node in cluster.nodes.values()
        for shard in node.replicas
    }
    leader, stuck, fine, away = next(
        (leader, stuck, fine, away)
        for stuck in voters
        for fine in voters
        for leader in sorted(voters[stuck] & voters[fine])
        for away in sorted(voters[stuck] - voters[fine])
    )
    for shard in (stuck, fine):
        if cluster.leader(shard) != leader:
            cluster.nodes[cluster.leader(shard)].replicas[shard].core.transfer(
                leader, cluster.clock.us
            )
            cluster.pass_ms(500)
        assert cluster.leader(shard) == leader
    router = cluster.nodes[leader].commands.router
    client = Client(cluster, leader)
    for number in range(80):
        shard = router.shard(0, b"k%d" % number)
        if shard in (stuck, fine):
            life_ms = "1000" if shard == stuck else "2000"
            assert client.ask("SET", f"k{number}", "v", "PX", life_ms) == OK
    cluster.stop(away)
    replicas = cluster.nodes[leader].replicas
    assert replicas[fine].state.counts[0] > 5
    cluster.pass_ms(3_500)
    assert replicas[stuck].state.counts[0] > 5
    assert replicas[fine].state.counts == {}


_WAITS_FOR_THE_PASS = pytest.mark.xfail(
    strict=True, reason="a key that cannot be deleted when it expires waits for the next pass"
)


@pytest.mark.slow
@pytest.mark.parametrize("late", [False, pytest.param(True, marks=_WAITS_FOR_THE_PASS)])
def test_many_overdue_keys_of_a_shard_without_a_quorum_delay_no_other_shard(monkeypatch, late):
    cluster = Cluster(5, shards=5)
    node, client = cluster.nodes[1], Client(cluster, 1)
    fine = next(iter(node.serving.values()))
    voters = set(fine.core.members.voters)
    stuck = next(one for one in node.replicas.values() if set(one.core.members.voters) != voters)
    tags = {node.commands.router.shard(0, b"%d" % tag): f"{{{tag}}}" for tag in range(50)}
    for number in range(400):
        client.send("SET", f"{tags[stuck.id]}{number}", "v", "PX", "500")
    cluster.pass_ms(200)
    for voter in sorted(set(stuck.core.members.voters) - {1}):
        cluster.stop(voter)
    monkeypatch.setattr(expiry, "_READS_MIN", 5)
    monkeypatch.setattr(expiry, "_READS_MAX", 5)
    cluster.pass_s(1)
    steps = []
    step = Expiry._step
    monkeypatch.setattr(Expiry, "_step", lambda own, us: steps.append(own) or step(own, us))
    for _ in range(3):
        cluster.held = set(voters) if late else set()
        client.send("SET", tags[fine.id], "v", "PX", "10")
        cluster.run()
        assert late or fine.state.counts[0] == 1
        cluster.pass_ms(200)
        cluster.held = set()
        cluster.pass_ms(300)
        assert fine.state.counts == {}
    # The overdue keys do not keep the node busy.
    assert steps.count(cluster.members[1].expiry) <= 30


def test_a_follower_deletes_nothing_by_itself():
    cluster = Cluster()
    leader, cut_off = cluster.leader(), cluster.follower()
    client = Client(cluster, leader)
    client.ask("SET", "a", "1", "PX", "300")
    cluster.pass_ms(60)
    for other in ALL - {cut_off}:
        cluster.disconnect(cut_off, other)
    cluster.pass_ms(1_000)
    assert held(cluster) == {**dict.fromkeys(ALL, 0), cut_off: 1}
    for other in ALL - {cut_off}:
        cluster.connect(cut_off, other)
    cluster.pass_ms(500)
    assert held(cluster) == dict.fromkeys(ALL, 0)


def test_nothing_expires_while_the_leader_cannot_agree_with_anyone():
    cluster = Cluster()
    leader = cluster.leader()
    client = Client(cluster, leader)
    client.ask("SET", "a", "1", "PX", "100")
    cluster.held = set(ALL)
    cluster.pass_ms(400)
    read = client.send("GET", "a")
    cluster.run()
    assert read not in client.replies
    assert held(cluster) == dict.fromkeys(ALL, 1)
    cluster.held = set()
    cluster.run()
    assert client.replies[read] == NIL
    # Followers learn with the next heartbeat what is agreed on.
    cluster.pass_ms(70)
    assert held(cluster) == dict.fromkeys(ALL, 0)


@pytest.mark.parametrize(
    ("change", "stays"),
    [
        (("PERSIST", "a"), True),
        (("SET", "a", "2"), True),
        (("PEXPIRE", "a", "60000"), True),
        (("PEXPIRE", "a", "400"), False),
        (("DEL", "a"), False),
        (("RENAME", "a", "b"), False),
    ],
)
def test_the_last_expiry_time_counts_and_old_index_entries_are_cleaned(change, stays):
    cluster = Cluster()
    client = Client(cluster, cluster.leader())
    client.ask("SET", "a", "1", "PX", "300")
    client.ask(*change)
    cluster.pass_ms(1_000)
    assert client.ask("DBSIZE") == (b":1\r\n" if stays else b":0\r\n")
    assert held(cluster) == dict.fromkeys(ALL, int(stays))
    expected = 1 if change[0] == "PEXPIRE" and stays else 0
    assert held(cluster, b"x") == dict.fromkeys(ALL, expected)


@pytest.mark.parametrize(
    "renew",
    [
        ("EXPIRE", "a", "{0}"),
        ("SET", "a", "v", "EX", "{0}"),
        ("GETEX", "a", "EX", "{0}"),
        ("HEXPIRE", "h", "{0}", "FIELDS", "1", "f"),
    ],
)
def test_a_renewed_key_has_one_index_entry_and_a_deleted_one_has_none(renew):
    cluster = Cluster()
    client = Client(cluster, cluster.leader())
    client.ask("SET", "a", "v")
    client.ask("HSET", "h", "f", "v")
    for seconds in range(1_000, 1_020):
        # Some of these are committed together, so a replica applies several renewals at once.
        client.send(*[word.format(seconds) for word in renew])
        if seconds % 3 == 0:
            cluster.run()
    cluster.pass_ms(70)
    assert held(cluster, b"x") == dict.fromkeys(ALL, 1)
    client.ask("DEL", "a", "h")
    cluster.pass_ms(70)
    assert held(cluster, b"x") == dict.fromkeys(ALL, 0)


def test_a_new_leader_goes_on_expiring():
    cluster = Cluster()
    client = Client(cluster, cluster.leader())
    client.ask("SET", "a", "1", "PX", "500")
    cluster.move_leader()
    cluster.pass_ms(800)
    assert held(cluster) == dict.fromkeys(ALL, 0)
    assert cluster.idle()


def test_a_restarted_cluster_goes_on_expiring():
    cluster = Cluster()
    Client(cluster, cluster.leader()).ask("SET", "a", "1", "PX", "60000")
    for number in ALL:
        cluster.power_off(number)
    for number in ALL:
        cluster.start(number)
    cluster.settle()
    assert Client(cluster, 1).ask("PTTL", "a")[:1] == b":"
    cluster.pass_ms(70)
    assert held(cluster) == dict.fromkeys(ALL, 1)
    cluster.clock.wall_shift_ms += 60_000
    cluster.pass_ms(500)
    assert held(cluster) == dict.fromkeys(ALL, 0)


def test_a_clock_that_jumps_back_brings_nothing_back():
    cluster = Cluster()
    client = Client(cluster, cluster.leader())
    client.ask("SET", "a", "1", "PX", "100")
    client.ask("SET", "b", "1", "PX", "1000")
    cluster.pass_ms(200)
    assert client.ask("GET", "a") == NIL
    cluster.clock.wall_shift_ms = -3_600_000
    cluster.pass_ms(50)
    assert client.ask("GET", "a") == NIL
    assert client.ask("GET", "b") == b"$1\r\n1\r\n"
    assert client.ask("SET", "c", "1", "PX", "50") == OK
    assert client.ask("GET", "c") == b"$1\r\n1\r\n"


def test_expiry_is_exact_to_the_millisecond():
    cluster = Cluster(size=1)
    client = Client(cluster, 1)
    # The node has ticked last some milliseconds ago.
    cluster.clock.us += 7_000
    due = cluster.clock.wall_ms() + 100
    assert client.ask("SET", "a", "1", "PXAT", str(due)) == OK
    assert client.ask("PTTL", "a") == b":100\r\n"
    cluster.clock.us += 3_000
    assert client.ask("PTTL", "a") == b":97\r\n"
    cluster.clock.us += 97_000
    assert client.ask("GET", "a") == b"$1\r\n1\r\n"
    cluster.clock.us += 1_000
    assert client.ask("GET", "a") == NIL


@pytest.mark.parametrize("moves", [False, True])
def test_keys_expire_after_a_write_under_a_clock_that_was_ahead(moves):
    cluster = Cluster()
    leader = cluster.leader()
    cluster.clock.wall_shift_ms = 3_600_000
    cluster.pass_ms(10)
    Client(cluster, leader).ask("SET", "a", "1")
    cluster.clock.wall_shift_ms = 0
    cluster.pass_ms(10)
    client = Client(cluster, cluster.move_leader() if moves else leader)
    client.ask("SET", "lock", "me", "PX", "300")
    cluster.pass_ms(290)
    assert client.ask("GET", "lock") == b"$2\r\nme\r\n"
    # Nobody reads the key: the node itself finds that it is due.
    cluster.pass_ms(200)
    assert client.ask("DBSIZE") == b":1\r\n"


@pytest.mark.slow
def test_keys_that_live_on_cost_little_although_another_shards_time_is_ahead(monkeypatch):
    cluster = Cluster(size=1, shards=2)
    client = Client(cluster, 1)
    router = cluster.nodes[1].commands.router
    ahead = router.shard(0, b"ahead")
    names = [
        name
        for name in (f"k{number}" for number in range(6_000))
        if router.shard(0, name.encode()) != ahead
    ]
    for name in names:
        client.send("SET", name, "v", "EX", "1800")
    cluster.run()
    cluster.clock.wall_shift_ms = 3_600_000
    client.ask("SET", "ahead", "v")
    cluster.clock.wall_shift_ms = 0
    steps = []
    step = Expiry._step
    monkeypatch.setattr(Expiry, "_step", lambda *args: steps.append(1) or step(*args))
    cluster.pass_ms(500)
    assert len(steps) <= 6
    with monkeypatch.context() as slow:
        slow.setattr(expiry, "_READS_MAX", 5)
        cluster.pass_ms(200)
        client.ask("PEXPIRE", names.pop(), "10")
        cluster.pass_ms(200)
        assert held(cluster)[1] == len(names) + 1
    # The shard whose time is ahead still deletes its keys.
    client.ask("SET", "ahead", "v", "PX", "50")
    cluster.pass_ms(2_000)
    assert client.ask("DBSIZE") == b":%d\r\n" % len(names)


@pytest.mark.slow
def test_due_fields_are_deleted_everywhere_though_nobody_reads_them():
    cluster = Cluster()
    client = Client(cluster, cluster.leader())
    names = [f"field:{number}" for number in range(2_500)]
    client.ask("HSET", "large", "stays", "1", *(part for name in names for part in (name, "1")))
    client.ask("HPEXPIRE", "large", "300", "FIELDS", str(len(names)), *names)
    client.ask("HSETEX", "small", "PX", "300", "FIELDS", "2", "a", "1", "b", "1")
    client.ask("PEXPIRE", "small", "60000")
    cluster.pass_ms(200)
    assert client.ask("HLEN", "large") == b":2501\r\n"
    pages = held(cluster, b"s")[1]
    cluster.pass_ms(700)
    # A thousand fields go at a time. The hash without fields is gone, the other has hardly any pages left.
    assert held(cluster) == dict.fromkeys(ALL, 1)
    assert held(cluster, b"s")[1] < pages // 20
    assert len(set(held(cluster, b"s").values())) == 1
    assert client.ask("HGETALL", "large") == b"*2\r\n$5\r\nstays\r\n$1\r\n1\r\n"
    cluster.pass_ms(200)
    assert cluster.idle()


def test_a_field_that_was_gone_does_not_come_back_with_another_leader():
    cluster = Cluster()
    client = Client(cluster, cluster.leader())
    client.ask("HSETEX", "h", "PX", "100", "FIELDS", "1", "a", "1")
    client.ask("HSET", "h", "b", "2")
    cluster.clock.us += 101_000
    assert client.ask("HGET", "h", "a") == NIL
    cluster.clock.wall_shift_ms = -3_600_000
    client = Client(cluster, cluster.move_leader())
    assert client.ask("HGET", "h", "a") == NIL
    assert client.ask("HGETALL", "h") == b"*2\r\n$1\r\nb\r\n$1\r\n2\r\n"


@pytest.mark.parametrize(
    ("write", "failing", "read"),
    [
        ("SET k v PX 5000", "RENAME k other", "GET k"),
        ("SET k v PX 5000", "XINFO STREAM k", "GET k"),
        ("SET k v PX 5000", "EVAL assert(redis.call('GET',KEYS[1])) 1 k", "GET k"),
        (
            "HSETEX k PX 5000 FIELDS 1 a 1",
            "EVAL_RO assert(redis.call('HGET',KEYS[1],'a')) 1 k",
            "HGET k a",
        ),
    ],
)
def test_what_an_error_has_reported_as_gone_does_not_come_back_with_another_leader(
    write, failing, read
):
    cluster = Cluster()
    client = Client(cluster, cluster.leader())
    client.ask(*write.split())
    cluster.clock.wall_shift_ms = 6_000
    assert client.ask(*failing.split()).startswith(b"-ERR")
    cluster.clock.wall_shift_ms = 0
    cluster.stop(cluster.leader())
    cluster.settle()
    assert Client(cluster, cluster.leader()).ask(*read.split()) == NIL


def test_nobody_gets_a_dump_of_a_hash_whose_last_field_has_expired():
    cluster = Cluster(1)
    client = Client(cluster, 1)
    client.ask("HSETEX", "h", "PX", "50", "FIELDS", "1", "a", "1")
    cluster.clock.us += 51_000
    assert client.ask("DUMP", "h") == NIL


@pytest.mark.slow
def test_no_index_entry_stays_for_long_after_a_flush(monkeypatch):
    monkeypatch.setattr(expiry, "_REST_US", 100_000)
    cluster = Cluster()
    client = Client(cluster, cluster.leader())
    for number in range(1_500):
        client.send("SET", f"k{number}", "v", "EX", "2592000")
    cluster.run()
    client.ask("FLUSHALL")
    client.ask("SET", "later", "v", "EX", "2592000")
    assert min(held(cluster, b"x").values()) >= 1_500
    cluster.pass_ms(1_000)
    assert held(cluster, b"x") == dict.fromkeys(ALL, 1)


def stay_idle(cluster, seconds):
    """The only node gets just the ticks that it asks for. Returns their number."""
    node, end_us = cluster.nodes[1], cluster.clock.us + seconds * 1_000_000
    ticks = 0
    while cluster.clock.us < end_us:
        cluster.clock.us = max(node.next_tick_us, cluster.clock.us + 1_000)
        node.tick()
        cluster.run()
        ticks += 1
    return ticks


def set_expiring(cluster, db, count, seconds):
    client = Client(cluster, 1)
    client.session.db = db
    for number in range(count):
        client.send("SET", f"k{number}", "v", "EX", str(seconds))
        if not (count - 1 - number) % 500:
            cluster.run()
    return client


@pytest.mark.slow
def test_an_idle_node_soon_deletes_the_index_entries_of_flushed_keys():
    cluster = Cluster(size=1, idle_tick_us=60_000, heartbeat_us=60_000)
    client = set_expiring(cluster, 0, 12_000, 2_000)
    stay_idle(cluster, 1)
    set_expiring(cluster, 1, 1, 3_000)
    client.ask("FLUSHDB")
    assert held(cluster, b"x") == {1: 12_001}
    stay_idle(cluster, 12)
    assert held(cluster, b"x") == {1: 1}
    assert cluster.members[1].expiry.may_rest


def test_an_idle_node_passes_the_index_entries_of_living_keys_slowly():
    """docs/explanation/storage-and-damage.md states this limit."""
    cluster = Cluster(size=1, idle_tick_us=60_000, heartbeat_us=60_000)
    set_expiring(cluster, 0, 1_000, 1_000)
    set_expiring(cluster, 1, 500, 2_000).ask("FLUSHDB")
    assert stay_idle(cluster, 15) < 300
    assert held(cluster, b"x") == {1: 1_500}
    stay_idle(cluster, 25)
    assert held(cluster, b"x") == {1: 1_000}


def test_the_sweep_rests_at_the_end_of_a_short_index(monkeypatch):
    cluster = Cluster(size=1)
    client = Client(cluster, 1)
    client.ask("SET", "later", "v", "EX", "2592000")
    cluster.pass_s(10)
    begun = []
    engine = cluster.members[1].expiry.engine
    scan = engine.scan
    monkeypatch.setattr(engine, "scan", lambda low, high: begun.append(high) or scan(low, high))
    cluster.pass_s(20)
    assert begun.count(b"y") == 4


@pytest.mark.slow
def test_the_name_of_a_flushed_key_stays_in_the_index_until_the_sweep_gets_there():
    cluster = Cluster(1)
    living, flushing = Client(cluster, 1), Client(cluster, 1)
    for number in range(400):
        living.send("SET", f"k{number}", "v", "EX", "1000")
    flushing.session.db = 1
    flushing.ask("SET", "secret", "v", "EX", "2000")
    flushing.ask("FLUSHDB")
    for _ in range(3):
        cluster.stop(1)
        cluster.start(1)
        cluster.pass_ms(1_000)
        assert held(cluster, b"x") == {1: 401}
    cluster.pass_s(10)
    assert held(cluster, b"x") == {1: 400}
