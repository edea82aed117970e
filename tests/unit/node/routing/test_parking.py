"""What waits on a node: for a leader, for a while, and never more than the bounds."""

import pytest

from quoit.base.slots import slot_of
from quoit.node.numbering import Claim, Counted
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.members.test_membership import move

OK = b"+OK\r\n"
DOWN = b"-CLUSTERDOWN shard 0 has no leader; nothing was changed, try again\r\n"
ALL = {1, 2, 3}


def without_a_leader(**settings):
    """A cluster that cannot elect: every log write is held. Node 1 is asked."""
    cluster = Cluster(**settings)
    cluster.held = set(ALL)
    for number in sorted(ALL):
        cluster.stop(number)
    for number in sorted(ALL):
        cluster.start(number)
    cluster.pass_ms(1_000)
    assert not any(node.serving for node in cluster.nodes.values())
    return cluster, Client(cluster, 1)


def send_one_of_each(client):
    return [
        client.send("SET", "a", "1"),
        client.send("GET", "a"),
        client.send("MGET", "a", "b"),
        client.send("DBSIZE"),
        client.send("RANDOMKEY"),
        client.send("SCAN", "0"),
        client.send("FLUSHALL"),
        client.send_exec("INCR n"),
        client.send_watch("a"),
    ]


@pytest.mark.slow
def test_commands_wait_for_a_leader_and_are_then_run():
    cluster, client = without_a_leader()
    first, second = client.send("INCR", "n"), client.send("GET", "n")
    cluster.pass_ms(4_000)
    assert not client.replies
    assert cluster.nodes[1].pending == 2
    cluster.held = set()
    cluster.pass_ms(900)
    assert (client.replies[first], client.replies[second]) == (b":1\r\n", b"$1\r\n1\r\n")
    assert cluster.idle()


def test_everything_that_waited_for_too_long_is_refused():
    cluster, client = without_a_leader(leader_wait_us=2_000_000)
    tickets = send_one_of_each(client)
    cluster.pass_ms(1_990)
    assert not client.replies
    assert cluster.nodes[1].pending == len(tickets)
    cluster.pass_ms(20)
    assert [client.replies[ticket] for ticket in tickets] == [DOWN] * len(tickets)
    assert cluster.nodes[1].counters["refused"] == len(tickets)
    assert cluster.nodes[1].counters["unknown_outcomes"] == 0
    assert cluster.idle()
    cluster.held = set()
    cluster.settle()
    assert client.ask("DBSIZE") == b":0\r\n", "what was refused is never applied"


def test_only_what_is_overdue_is_refused():
    cluster, client = without_a_leader(leader_wait_us=1_000_000)
    early = client.send("INCR", "n")
    cluster.pass_ms(600)
    late = client.send("INCR", "n")
    cluster.pass_ms(500)
    assert client.replies == {early: DOWN}
    cluster.held = set()
    cluster.settle()
    # The new leader may have refused it before it served.
    cluster.pass_ms(50)
    assert client.replies[late] == b":1\r\n"
    assert cluster.idle()


@pytest.mark.slow
def test_clients_learn_within_two_seconds_that_no_leader_can_be_elected():
    cluster = Cluster()
    client = Client(cluster, cluster.follower())
    assert client.ask("INCR", "n") == b":1\r\n"
    others = ALL - {client.number}
    for number in others:
        cluster.stop(number)
    cluster.pass_ms(600)
    refused = client.send("INCR", "n")
    cluster.pass_ms(1_400)
    assert not client.replies.get(refused), "the nodes may be back in a moment"
    cluster.pass_ms(200)
    assert client.replies[refused] == DOWN
    waits = client.send("INCR", "n")
    cluster.pass_ms(500)
    for number in others:
        cluster.start(number)
    cluster.pass_ms(2_000)
    assert client.replies[waits] == b":2\r\n"
    assert cluster.idle()


@pytest.mark.slow
def test_after_a_long_time_without_a_leader_commands_wait_less():
    cluster = Cluster()
    client = Client(cluster, cluster.follower())
    assert client.ask("INCR", "n") == b":1\r\n"

    def silence(source, target, frame):
        frame.core = []
        return frame

    cluster.edit = silence
    cluster.pass_ms(1_000)
    first = client.send("INCR", "n")
    cluster.pass_ms(4_000)
    assert first not in client.replies, "all nodes are connected, so an election can succeed"
    cluster.pass_ms(1_100)
    late = client.send("INCR", "n")
    cluster.pass_ms(1_600)
    assert client.replies[first] == client.replies[late] == DOWN


@pytest.mark.slow
def test_a_node_whose_replica_was_moved_during_an_outage_waits_the_whole_time_for_a_leader():
    cluster = Cluster(4, founders=(1, 2, 3))
    away = cluster.follower()
    others = [number for number in cluster.nodes if number != away]
    for number in others:
        cluster.disconnect(away, number)
    cluster.pass_s(1)
    move(cluster, away, 4)
    for number in others:
        cluster.connect(away, number)
    cluster.pass_s(5)
    assert not cluster.nodes[away].replicas
    for number in others:
        cluster.stop(number)
    client = Client(cluster, away)
    ticket = client.send("INCR", "n")
    cluster.pass_s(2)
    for number in others:
        cluster.start(number)
    cluster.pass_s(2)
    assert client.replies[ticket] == b":1\r\n"


@pytest.fixture
def without_shard_2():
    """A cluster of which one shard cannot elect a leader, and a key of each shard."""
    cluster = Cluster(shards=4, leader_wait_us=500_000)
    slots = cluster.nodes[1].commands.router.slot_to_shard
    keys = {}
    for number in range(100):
        keys.setdefault(slots[slot_of(b"k%d" % number)], f"k{number}")

    def silence(source, target, frame):
        frame.core = [pair for pair in frame.core if pair[0] != 2]
        return frame

    cluster.edit = silence
    cluster.pass_ms(1_500)
    return cluster, keys


@pytest.mark.slow
def test_a_fan_out_fails_as_a_whole_where_one_shard_has_no_leader(without_shard_2):
    cluster, keys = without_shard_2
    client = Client(cluster, 1)
    tickets = [client.send("MGET", *keys.values()), client.send("DBSIZE")]
    alive = client.send("MGET", keys[0], keys[1])
    cluster.pass_ms(1_200)
    assert [client.replies[one][:20] for one in tickets] == [b"-CLUSTERDOWN shard 2"] * 2
    assert client.replies[alive] == b"*2\r\n$-1\r\n$-1\r\n"
    assert cluster.idle()


@pytest.mark.slow
def test_a_transaction_changes_nothing_if_one_of_its_shards_has_no_leader(without_shard_2):
    cluster, keys = without_shard_2
    client = Client(cluster, 1)
    client.ask("SET", keys[0], "1")
    tickets = [client.send("FLUSHALL"), client.send("MSET", keys[0], "2", keys[2], "2")]
    cluster.pass_ms(2_500)
    for ticket in tickets:
        assert client.replies[ticket].startswith(b"-CLUSTERDOWN")
        assert client.replies[ticket].endswith(b"nothing was changed, try again\r\n")
    assert client.ask("GET", keys[0]) == b"$1\r\n1\r\n"
    assert cluster.idle()


def test_the_replies_of_a_client_that_left_are_dropped_when_they_come():
    cluster, client = without_a_leader()
    client.send("SET", "a", "1")
    client.node.commands.close_session(client.session)
    cluster.held = set()
    cluster.pass_ms(1_000)
    assert not client.replies
    assert Client(cluster, 2).ask("GET", "a") == b"$1\r\n1\r\n"
    assert cluster.idle()


def give_up(client):
    """What the gateway does with its clients after the process was frozen."""
    client.session.given_up = True
    client.node.commands.close_session(client.session)


def test_commands_that_waited_during_a_freeze_are_not_run():
    cluster, client = without_a_leader()
    client.send("SET", "a", "1")
    give_up(client)
    cluster.held = set()
    cluster.pass_ms(1_000)
    assert Client(cluster, 2).ask("GET", "a") == b"$-1\r\n"
    assert cluster.idle()


def test_a_leader_that_was_frozen_does_not_send_old_writes_to_its_successor():
    cluster = Cluster()
    old = cluster.leader()
    for other in cluster.followers():
        cluster.cut |= {(old, other), (other, old)}
    client = Client(cluster, old)
    client.send("INCR", "n")
    cluster.run()
    client.send("INCR", "n")
    cluster.pass_ms(1_500)
    new = next(
        number for number in cluster.nodes if number != old and cluster.nodes[number].serving
    )
    assert Client(cluster, new).ask("INCR", "n") == b":1\r\n"
    give_up(client)
    cluster.cut = set()
    cluster.pass_ms(1_000)
    assert Client(cluster, new).ask("GET", "n") == b"$1\r\n1\r\n"
    assert cluster.idle()


@pytest.mark.slow
def test_a_transaction_whose_watch_failed_is_not_run():
    cluster, client = without_a_leader(leader_wait_us=3_000_000)
    watch = client.send_watch("a")
    cluster.pass_ms(2_000)
    done = client.send_exec("SET a mine")
    cluster.pass_ms(1_020)
    assert client.replies[watch] == DOWN
    cluster.held = set()
    cluster.pass_ms(900)
    assert client.replies[done] == b"*-1\r\n"
    assert client.ask("EXISTS", "a") == b":0\r\n"


# Bounds


def test_every_kind_of_command_is_refused_when_too_much_waits():
    cluster, client = without_a_leader(pending_commands_max=2)
    kept = [client.send("INCR", "n"), client.send("INCR", "n")]
    refused = send_one_of_each(client)
    assert all(client.replies[ticket].startswith(b"-BUSY") for ticket in refused)
    assert cluster.nodes[1].counters["busy"] == len(refused)
    assert cluster.nodes[1].pending == 2
    cluster.held = set()
    cluster.pass_ms(1_000)
    assert [client.replies[ticket] for ticket in kept] == [b":1\r\n", b":2\r\n"]
    assert client.transact("SET a mine") == b"*-1\r\n", "its WATCH was refused"
    assert cluster.idle()


def test_reads_under_the_lease_are_answered_however_much_waits():
    cluster = Cluster(pending_commands_max=1)
    client, other = Client(cluster, cluster.leader()), Client(cluster, cluster.leader())
    cluster.held = set(ALL)
    client.send("SET", "a", "1")
    assert other.ask("GET", "a") == b"$-1\r\n"


def test_the_bound_counts_what_was_sent_to_other_nodes():
    cluster = Cluster(pending_commands_max=2)
    client = Client(cluster, cluster.follower())
    tickets = [client.send("INCR", "n") for _ in range(3)]
    assert client.replies[tickets[2]].startswith(b"-BUSY")
    cluster.run()
    assert client.ask("GET", "n") == b"$1\r\n2\r\n"
    assert cluster.idle()


@pytest.mark.parametrize("kind", ["set", "mset", "exec", "set with options"])
def test_the_bytes_that_wait_are_given_back(kind):
    cluster, client = without_a_leader(pending_bytes_max=1_000)
    value = "v" * 1_000
    if kind == "set":
        client.send("SET", "a", value)
    elif kind == "mset":
        client.send("MSET", "{a}1", value, "{a}2", value)
    elif kind == "exec":
        client.send_exec(f"SET a {value}")
    else:
        client.send("SET", "a", value, "EX", "100")
    for words in (("SET", "b", "1"), ("GET", "b")):
        assert client.replies[client.send(*words)].startswith(b"-BUSY")
    cluster.held = set()
    cluster.pass_ms(1_000)
    assert client.ask("SET", "b", value) == OK
    assert cluster.idle()


@pytest.mark.slow
def test_a_storm_leaves_nothing_behind():
    """Leaders come and go under load: every command is answered once, and all counters return to 0."""
    cluster = Cluster(shards=4, leader_wait_us=700_000, outcome_wait_us=600_000)
    clients = [Client(cluster, number) for number in (1, 2, 3, 1, 2, 3)]
    sent = [[] for _ in clients]
    for step in range(60):
        for client, tickets in zip(clients, sent, strict=True):
            key = f"k{(step * 7 + client.ticket) % 23}"
            tickets.append(client.send("INCR", key))
            tickets.append(client.send("MGET", key, "other"))
            if step % 3 == 0:
                tickets.append(client.send_watch(key))
                tickets.append(client.send_exec(f"INCR {key}"))
            if step % 10 == 0:
                tickets.append(client.send("DBSIZE"))
                tickets.append(client.send("DEL", "k1", "k2", "k3"))
        one, other = (step % 3) + 1, ((step + 1) % 3) + 1
        if step % 6 == 1:
            cluster.disconnect(one, other)
        elif step % 6 == 4:
            cluster.connect(one, other)
            cluster.connect(1, 3)
            cluster.connect(1, 2)
            cluster.connect(2, 3)
        if step % 7 == 2:
            cluster.nodes[one].begin_stop()
        cluster.held = {other} if step % 5 < 2 else set()
        cluster.pass_ms(10 if step % 4 else 150)
    cluster.held = set()
    for one, other in ((1, 2), (1, 3), (2, 3)):
        cluster.connect(one, other)
    cluster.pass_ms(3_000)
    for client, tickets in zip(clients, sent, strict=True):
        assert sorted(client.replies) == tickets
        assert not client.session.waiting
    assert cluster.idle()
    assert sum(node.counters["writes_repeated"] for node in cluster.nodes.values()) > 0


@pytest.mark.parametrize("command", ["SCAN 0", "RANDOMKEY"])
def test_the_later_parts_of_a_command_do_not_wait_for_ever_for_a_leader(command):
    """The writes behind it would run whenever the leader returns, long after their client has given up."""
    cluster = Cluster(shards=12, replication_factor=1, leader_wait_us=300_000)
    cluster.pass_ms(300)
    client = Client(cluster, cluster.leader(0))
    lost = next(shard for shard in range(12) if shard not in client.node.serving)
    key = key_in(cluster, lost)
    cluster.stop(cluster.leader(lost))
    client.send("GET", key)
    for _ in range(3):
        client.send(*command.split())
    write = client.send("SET", key, "old")
    cluster.pass_ms(1_500)
    assert len(client.replies) == 5 and client.replies[write].startswith(b"-CLUSTERDOWN")
    assert cluster.idle()


def test_a_refusal_names_no_shard_while_the_owner_of_the_slots_is_unknown():
    cluster = Cluster(leader_wait_us=100_000)
    client = Client(cluster, cluster.follower())
    client.node.commands.router.learn(0, 1, 0, 8)  # The shard has given its slots away.
    tickets = send_one_of_each(client)
    cluster.pass_ms(300)
    assert {client.replies[ticket] for ticket in tickets} == {
        b"-CLUSTERDOWN a shard has no leader after a split or merge; nothing was changed, try again\r\n"
    }


def write_all(follower=0):
    """A write-all cluster, and a client of a follower."""
    cluster = Cluster(quorum="all")
    client = Client(cluster, cluster.followers()[follower])
    client.ask("SET", "a", "1")
    cluster.pass_ms(500)
    return cluster, client


@pytest.mark.only("paxos")
@pytest.mark.parametrize("follower", [0, 1])
def test_with_write_all_a_busy_connection_reads_again_after_a_refused_write(follower):
    cluster, client = write_all(follower)
    cluster.stop(cluster.leader())
    write = client.send("SET", "a", "2")
    reads = []
    for _ in range(7):
        reads.append(client.send("GET", "a"))
        cluster.pass_s(1)
    assert client.replies[write].startswith(b"-CLUSTERDOWN")
    assert {client.replies.get(read) for read in reads[1:]} == {b"$1\r\n1\r\n"}
    assert cluster.idle()


@pytest.mark.only("paxos")
def test_with_write_all_a_read_after_a_long_command_needs_no_leader():
    cluster, client = write_all()
    cluster.stop(cluster.leader())
    client.node.commands.scripts.spent_us = 1_000_000
    assert client.ask("GET", "a") == b"$1\r\n1\r\n"


@pytest.mark.only("paxos")
def test_with_write_all_a_parked_read_misses_no_write_that_the_lost_leader_has_acknowledged():
    cluster, client = write_all()
    leader = cluster.leader()
    writer = Client(cluster, leader)
    cluster.held.add(client.number)
    write = writer.send("SET", "a", "2")
    cluster.run()
    cluster.slow.add((leader, client.number))
    cluster.held.clear()
    cluster.run()
    assert writer.replies[write] == b"+OK\r\n"
    cluster.stop(leader)
    assert client.ask("GET", "a") != b"$1\r\n1\r\n"


@pytest.mark.only("paxos")
def test_with_write_all_a_follower_leaves_a_loaded_script_to_the_leader():
    cluster, client = write_all()
    name = client.ask("SCRIPT", "LOAD", "return 7").split()[1]
    client.send("DBSIZE")
    assert client.ask("EVALSHA_RO", name, "1", "a") == b":7\r\n"
    assert client.ask("EVALSHA_RO", name, "1", "a") == b":7\r\n"
    assert cluster.idle()


@pytest.mark.only("paxos")
@pytest.mark.parametrize("follower", [0, 1])
def test_with_write_all_scripts_that_only_read_need_no_leader(follower):
    cluster, client = write_all(follower)
    cluster.stop(cluster.leader())
    for _ in range(8):
        unknown = client.send("EVALSHA_RO", "0" * 40, "1", "a")
        known = client.send("EVAL_RO", "return 7", "1", "a")
        cluster.pass_ms(50)
        assert client.replies[unknown].startswith(b"-NOSCRIPT")
        assert client.replies[known] == b":7\r\n"
        cluster.pass_s(1)


@pytest.mark.only("paxos")
def test_with_write_all_a_slow_client_does_not_use_up_its_time_to_wait_for_a_leader():
    cluster, client = write_all()
    client.ask("SET", "large", "x" * 1_100_000)
    cluster.pass_ms(500)
    client.send("DBSIZE")
    large, _, write = client.send("GET", "large"), client.send("GET", "a"), client.send("INCR", "a")

    def fill(ticket, reply):
        client.replies[ticket] = reply
        client.session.blocked = ticket == large

    client.fill = fill
    cluster.pass_s(8)
    core = cluster.nodes[cluster.leader()].replicas[0].core
    core.transfer(cluster.followers()[1], cluster.clock.now_us())
    client.session.blocked = False
    cluster.pass_s(1)
    assert client.replies[write] == b":2\r\n"


@pytest.mark.slow
def test_the_wait_of_a_blocking_command_does_not_count_as_waiting_for_a_leader():
    cluster = Cluster()
    client, leader = Client(cluster, cluster.follower()), cluster.leader()
    cluster.stop(leader)
    client.send("INCR", "a")
    client.send("BLPOP", "jobs", "6")
    end_us = cluster.clock.us + 6_000_000
    write = client.send("INCR", "a")
    cluster.pass_s(2)
    cluster.start(leader)
    cluster.pass_s(3)
    if cluster.leader() == client.number:
        cluster.move_leader()
    cluster.pass_ms((end_us - cluster.clock.us) // 1000 - 10)
    cluster.stop(cluster.leader())
    cluster.pass_s(2)
    assert client.replies[write] == b":2\r\n"


@pytest.mark.only("paxos")
@pytest.mark.parametrize("follower", [0, 1])
def test_with_write_all_a_loaded_script_runs_while_the_leader_is_away(follower):
    cluster, client = write_all(follower)
    flushed = client.ask("SCRIPT", "LOAD", "return 6").split()[1]
    client.ask("SCRIPT", "FLUSH")
    loaded = client.ask("SCRIPT", "LOAD", "return 7").split()[1]
    cluster.stop(cluster.leader())
    old, new = (client.send("EVALSHA_RO", name.upper(), "1", "a") for name in (flushed, loaded))
    cluster.pass_ms(50)
    assert client.replies[old].startswith(b"-NOSCRIPT")
    assert client.replies[new] == b":7\r\n"


def resending_in_an_election(cluster, count):
    """Clients of both followers, whose next commands are a repeated pipeline. The leader has just died."""
    clients = [Client(cluster, number) for number in cluster.followers()]
    cluster.stop(cluster.leader())
    for client in clients:
        client.session.numbering = Counted(Claim(b"%08d" % client.number, 1, count, count), 1)
    return clients


def pass_with_delays(cluster, milliseconds):
    """Time passes, and each frame takes a tick."""
    for _ in range(milliseconds // 10):
        arriving, cluster.waiting, cluster.slow = cluster.waiting, [], set()
        for frame in arriving:
            cluster.deliver(*frame)
        cluster.slow = {(one, other) for one in ALL for other in ALL}
        cluster.pass_ms(10)


@pytest.mark.slow
def test_the_time_in_which_earlier_commands_run_does_not_count_as_waiting_for_a_leader():
    cluster = Cluster(shards=2, leader_wait_us=1_000_000)
    clients = resending_in_an_election(cluster, 25)
    for client in clients * 25:
        client.send("MSET", f"{{a}}{client.number}", "1", f"{{b}}{client.number}", "1")
    cluster.pass_ms(10)
    pass_with_delays(cluster, 4_000)
    for client in clients:
        assert list(client.replies.values()) == [OK] * 25


def test_the_time_in_which_a_client_does_not_read_does_not_count_as_waiting_for_a_leader():
    cluster = Cluster(leader_wait_us=1_000_000)
    clients = resending_in_an_election(cluster, 2)
    for client in clients * 2:
        client.send("SET", "a", "1")
    cluster.pass_ms(10)
    for is_blocked in (True, False):
        for client in clients:
            client.session.blocked = is_blocked
        pass_with_delays(cluster, 1_200)
    for client in clients:
        assert list(client.replies.values()) == [OK] * 2


@pytest.mark.slow
def test_the_time_of_refused_attempts_counts_for_the_whole_pipeline(without_shard_2):
    cluster, keys = without_shard_2
    client = Client(cluster, cluster.follower(0))
    client.session.numbering = Counted(Claim(b"12345678", 1), 1)
    for _ in range(10):
        client.send("MSET", keys[0], "1", keys[2], "1")
    pass_with_delays(cluster, 650)
    assert [reply[:12] for reply in client.replies.values()] == [b"-CLUSTERDOWN"] * 10


@pytest.mark.parametrize("number", sorted(ALL))
def test_a_transaction_waits_for_a_leader_only_as_long_as_its_client_wants(without_shard_2, number):
    """Otherwise the client times out, and cannot know that nothing was changed."""
    cluster, keys = without_shard_2
    client = Client(cluster, number)
    client.session.wait_us = 100_000
    ticket = client.send("MSET", keys[0], "1", keys[2], "1")
    cluster.pass_ms(130)
    assert client.replies[ticket].startswith(b"-CLUSTERDOWN")


@pytest.mark.slow
@pytest.mark.parametrize("number", sorted(ALL))
@pytest.mark.parametrize("command", ["MGET", "DEL"])
def test_commands_on_several_shards_wait_for_a_leader_together(without_shard_2, number, command):
    """Otherwise the last ones could run minutes after their client has given up."""
    cluster, keys = without_shard_2
    client = Client(cluster, number)
    tickets = [client.send(command, keys[0], keys[2]) for _ in range(5)]
    cluster.pass_ms(450)
    assert not client.replies
    cluster.pass_ms(200)
    assert all(client.replies[ticket].startswith(b"-CLUSTERDOWN") for ticket in tickets)


def test_a_read_of_several_shards_waits_only_as_long_as_its_client_wants(without_shard_2):
    cluster, keys = without_shard_2
    client = Client(cluster, 1)
    client.session.wait_us = 100_000
    ticket = client.send("MGET", keys[0], keys[2])
    cluster.pass_ms(130)
    assert client.replies[ticket].startswith(b"-CLUSTERDOWN shard 2 has no leader")


def send_for_shard_2(client, keys, kind):
    """Send a command that needs shard 2, although it does not simply go there."""
    if kind == "watched":
        client.session.watched = {(0, keys[2].encode()): 1}
        return client.send_exec(f"INCR {keys[0]}")
    words = {
        "keys": ("KEYS", "*"),
        "flush": ("FLUSHDB",),
        "script": ("EVAL", "return redis.call('get', ARGV[1])", "1", keys[0], keys[2]),
        "counting script": ("EVAL", "return redis.call('dbsize')", "1", keys[0]),
        "library": ("FUNCTION", "FLUSH"),
        "pop": ("BLPOP", keys[2], "0"),
        "pop of two": ("BLPOP", keys[0], keys[2], "0"),
    }
    return client.send(*words[kind])


@pytest.mark.parametrize(("is_home", "wait_ms"), [(True, 500), (True, 200), (False, 200)])
@pytest.mark.parametrize(
    "kind",
    ["keys", "flush", "library", "watched", "script", "counting script", "pop", "pop of two"],
)
def test_a_pipeline_waits_only_once_for_a_leader(without_shard_2, kind, is_home, wait_ms):
    cluster, keys = without_shard_2
    client = Client(cluster, cluster.leader(0) if is_home else cluster.follower(0))
    client.session.wait_us = wait_ms * 1000
    tickets = [send_for_shard_2(client, keys, kind) for _ in range(6)]
    # The client's limit does not include the time for which a command is told to wait.
    cluster.pass_ms((500 if kind.startswith("pop") else wait_ms) - 20)
    assert not client.replies
    cluster.pass_ms(120)
    assert [client.replies.get(one, b"")[:12] for one in tickets] == [b"-CLUSTERDOWN"] * 6
    assert cluster.idle()


@pytest.mark.parametrize("seconds", ["0", "3", "30"])
def test_a_blocking_command_outlasts_an_election_although_its_client_is_in_a_hurry(seconds):
    cluster = Cluster()
    client = Client(cluster, cluster.follower())
    client.ask("RPUSH", "q", "x")
    client.session.wait_us = 20_000
    cluster.stop(cluster.leader())
    ticket = client.send("BLPOP", "q", seconds)
    cluster.pass_ms(1_000)
    assert client.replies[ticket] == b"*2\r\n$1\r\nq\r\n$1\r\nx\r\n"


def test_blocking_commands_whose_time_is_over_wait_only_once_and_get_null(without_shard_2):
    cluster, keys = without_shard_2
    client = Client(cluster, 1)
    client.session.wait_us = 100_000
    for _ in range(10):
        client.send("BLPOP", keys[2], "0.3")
    cluster.pass_ms(450)
    assert list(client.replies.values()) == [b"*-1\r\n"] * 10


@pytest.mark.slow
def test_a_later_command_behind_a_blocking_one_gets_its_whole_time(without_shard_2):
    cluster, keys = without_shard_2
    client = Client(cluster, 1)
    first = client.send("BLPOP", keys[2], "0")
    cluster.pass_ms(400)
    second = client.send("BLPOP", keys[2], "0")
    cluster.pass_ms(450)
    assert list(client.replies) == [first]
    cluster.pass_ms(100)
    assert client.replies[second].startswith(b"-CLUSTERDOWN shard 2")


def test_a_transaction_that_lacks_a_leader_does_not_delay_other_clients(without_shard_2):
    cluster, keys = without_shard_2
    client, other = Client(cluster, cluster.follower(0)), Client(cluster, cluster.follower(0))
    client.session.numbering = Counted(Claim(b"12345678", 1), 1)
    client.send("MSET", keys[0], "1", keys[2], "1")
    for _ in range(10):
        cluster.pass_ms(10)
        ticket = other.send("SET", keys[0], "2")
        cluster.run()
        assert other.replies.get(ticket) == OK
    assert client.node.counters["forwards"] < 20, "the transaction itself pauses"


@pytest.mark.parametrize("wait_ms", [100, 110])
@pytest.mark.parametrize("kind", ["flush", "watched", "script", "pop of two"])
def test_a_refusal_does_not_blame_the_home_of_a_forwarded_transaction(
    without_shard_2, kind, wait_ms
):
    cluster, keys = without_shard_2
    client = Client(cluster, cluster.follower(0))
    client.session.numbering = Counted(Claim(b"12345678", 1), 1)
    client.session.wait_us = wait_ms * 1000
    tickets = [send_for_shard_2(client, keys, kind) for _ in range(2)]
    behind = client.send("SET", keys[0], "1")
    cluster.pass_ms(600)
    # Only the home knows which keys a script uses without naming them.
    blamed = b"shard 0 did not answer" if kind == "script" else b"shard 2 has no leader"
    assert all(blamed in client.replies[ticket] for ticket in tickets), client.replies
    assert b"shard 0 has no leader" not in client.replies[behind]
