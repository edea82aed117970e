"""Other clients get their turn while one client sends many long commands."""

import pytest

from quoit.base import limits
from quoit.node.services import participant
from quoit.shard.borrowed import Borrowed
from tests.unit.node.agreement.test_batches import key_of
from tests.unit.node.harness import Client, Cluster


def slow(cluster, step_us=10_000):
    """Each command whose time is measured takes this long."""
    for node in cluster.nodes.values():
        node.commands.scripts.now_us = iter(range(0, 1 << 60, step_us)).__next__


def send_many(client, *words):
    return [client.send(*words) for _ in range(40)]


@pytest.mark.parametrize("place", ["leader", "follower"])
@pytest.mark.parametrize("command", ["SINTERCARD 1 set", "SINTERSTORE to{set} set"])
def test_long_commands_of_a_pipeline_do_not_run_all_at_once(place, command):
    cluster = Cluster()
    heavy, other = Client(cluster, getattr(cluster, place)()), Client(cluster, cluster.leader())
    heavy.ask("SADD", "set", "a", "b")
    slow(cluster)
    before = len(heavy.replies)
    tickets = send_many(heavy, *command.split())
    done = {}

    def fill(ticket, reply):
        done[ticket] = len(heavy.replies) - before

    other.fill = fill
    last = other.send("INCR", "n")
    cluster.run()
    for _ in range(100):
        cluster.pass_ms(10)
    assert done[last] <= 20
    assert {heavy.replies[ticket] for ticket in tickets} in ({b":2\r\n"}, {b":0\r\n"})
    assert cluster.idle()


@pytest.mark.parametrize("command", ["SINTERCARD 1 set", "SUNIONSTORE to set", "EVAL", "EVAL_RO"])
def test_the_slow_log_has_all_long_commands(command):
    cluster = Cluster(size=1)
    client = Client(cluster, 1)
    words = [*command.split(), "return 1", "0"] if "EVAL" in command else command.split()
    slow(cluster)
    client.ask(*words)
    (entry,) = cluster.nodes[1].commands.slow_log.kept
    assert entry.words == [word.encode() for word in words]


def test_a_shard_with_long_commands_leaves_time_for_the_others():
    cluster = Cluster(size=1, shards=2)
    heavy = [Client(cluster, 1) for _ in range(20)]
    other = Client(cluster, 1)
    first, second = (key_of(cluster, shard) for shard in (0, 1))
    slow(cluster, 40_000)
    for client in heavy:
        client.send("SADD", first, "a")
    ticket = other.send("INCR", second)
    for _ in range(3):
        cluster.turn(1)
        if 1 in cluster.writes:
            cluster.persist(1)
    assert ticket in other.replies
    assert not all(client.replies for client in heavy)


def test_a_transaction_that_takes_too_long_changes_nothing(monkeypatch):
    monkeypatch.setattr(limits, "TRANSACTION_US", 100_000)
    cluster = Cluster()
    client = Client(cluster, cluster.leader())
    slow(cluster)
    assert client.transact(*["SADD set a"] * 5).startswith(b"*5")
    reply = client.transact(*["SADD set b"] * 20)
    assert reply.startswith(b"-EXECABORT the commands of this transaction ran for too long")
    assert client.ask("SCARD", "set") == b":1\r\n"


@pytest.mark.parametrize("shards", [1, 2])
def test_a_transaction_with_too_large_replies_changes_nothing(monkeypatch, shards):
    """A MULTI may read the same large value thousands of times."""
    monkeypatch.setattr(limits, "TRANSACTION_REPLIES_BYTES_MAX", 10_000)
    cluster = Cluster(size=1, shards=shards)
    client = Client(cluster, 1)
    first, last = (key_of(cluster, shard) for shard in (0, shards - 1))
    client.ask("SET", first, "x" * 1000)
    read = [f"GET {first}"]
    assert client.transact(*read * 9).startswith(b"*9")
    for commands in (read * 11, [f"RPUSH {last}2 a", *read * 11], [*read * 11, "INCR n"]):
        reply = client.transact(*commands)
        assert reply.startswith(b"-EXECABORT the replies of this transaction are too large")
    assert client.ask("EXISTS", f"{last}2", "n") == b":0\r\n"


def test_forwarded_reads_do_not_go_back_and_forth_while_the_leader_is_busy():
    cluster = Cluster()
    heavy, other = (Client(cluster, number) for number in cluster.followers())
    heavy.ask("SADD", "set", "a")
    slow(cluster, 40_000)
    for _ in range(100):
        other.send("GET", "n")
    for _ in range(20):
        heavy.send("SINTERCARD", "1", "set")
        for number in cluster.nodes:
            cluster.turn(number)
        frames, cluster.frames = cluster.frames, []
        for frame in frames:
            cluster.deliver(*frame)
    assert len(other.replies) == 100
    assert other.node.counters["forwards"] == 100


def test_a_read_that_waits_for_its_turn_does_not_see_newer_data_than_the_next_one():
    cluster = Cluster()
    heavy, writer, reader = (Client(cluster, cluster.leader()) for _ in range(3))
    heavy.ask("SADD", "set", "a")
    writer.ask("SET", "key", "old")
    cluster.held = set(cluster.nodes)
    writer.send("SET", "key", "new")
    cluster.run()
    slow(cluster, 40_000)
    for _ in range(3):
        heavy.send("SINTERCARD", "1", "set")
    first = reader.send("GET", "key")
    cluster.turn(reader.number)
    second = reader.send("GET", "key")
    cluster.run()
    assert [reader.replies[one] for one in (first, second)] == [b"$3\r\nold\r\n"] * 2
    cluster.held = set()
    cluster.run()
    assert cluster.idle()


def grant_shortly(monkeypatch):
    """As nodes up to f19666d do."""
    monkeypatch.setattr(participant, "_GRANT_US", participant.SHORT_GRANT_US)


@pytest.mark.parametrize(
    ("slow_ms", "older", "expected"),
    [
        (4_990, False, b":2"),
        (5_100, False, b"-ERR a command on keys"),
        (990, True, b":2"),
        (1_100, True, b"-ERR a command on keys"),
    ],
)
def test_a_slow_command_on_several_shards_runs_once(slow_ms, older, expected, monkeypatch):
    if older:
        grant_shortly(monkeypatch)
    cluster = Cluster(size=1, shards=2)
    client = Client(cluster, 1)
    keys = [key_of(cluster, shard) for shard in (0, 1)]
    run, begun = Borrowed.run, []

    def run_slowly(borrowed, *args):
        begun.append(cluster.clock.us)
        cluster.clock.us += slow_ms * 1000
        cluster.held = {1}
        return run(borrowed, *args)

    monkeypatch.setattr(Borrowed, "run", run_slowly)
    client.ask("SADD", keys[1], "a", "b")
    ticket = client.send("SUNIONSTORE", *keys)
    cluster.run()
    cluster.members[1].long_work.was_away(slow_ms * 1000, cluster.clock.us)
    cluster.pass_ms(20)
    cluster.held = set()
    cluster.pass_ms(100)
    assert client.replies[ticket].startswith(expected)
    assert len(begun) == 1


@pytest.mark.parametrize(("older", "most_ms"), [(False, 5000), (True, 1000)])
def test_a_transaction_over_several_shards_ends_before_its_locks_do(older, most_ms, monkeypatch):
    if older:
        grant_shortly(monkeypatch)
    cluster = Cluster(shards=2)
    client = Client(cluster, cluster.leader())
    slow(cluster, most_ms * 100)
    reply = client.transact(*[f"SADD {key_of(cluster, shard)} a" for shard in (0, 1)] * 10)
    assert reply.startswith(
        b"-EXECABORT the commands of this transaction ran for too long (at most %d ms" % most_ms
    )


def test_long_commands_are_logged(monkeypatch):
    cluster = Cluster()
    cluster.pass_ms(50)
    commands = cluster.nodes[cluster.leader()].commands
    scripts = commands.scripts

    def slow():
        cluster.clock.us += 6_000
        return cluster.clock.us

    monkeypatch.setattr(scripts, "now_us", slow)
    commands.slow_log.than_us = 5_000
    client = Client(cluster, cluster.leader())
    client.ask("RPUSH", "list", "a", "b")
    client.ask("LRANGE", "list", "0", "-1")
    client.ask("GET", "list")
    names = [command.words[0] for command in commands.slow_log.kept]
    assert names[:2] == [b"LRANGE", b"RPUSH"]


@pytest.mark.parametrize("reason", ["too large", "too slow"])
def test_commands_that_are_refused_after_long_work_leave_time_for_others(reason, monkeypatch):
    cluster = Cluster(size=1)
    heavy, other = Client(cluster, 1), Client(cluster, 1)
    heavy.ask("SET", "text", "x" * 20_000)
    slow(cluster, 40_000)
    if reason == "too large":
        monkeypatch.setattr(limits, "ENTRY_BYTES_MAX", 10_000)
        tickets = send_many(heavy, "COPY", "text", "to")
    else:
        heavy.node.replicas[0].runner.transaction_us = 1_000
        tickets = [heavy.send_exec("SET to a", "SET to b") for _ in range(40)]
    last = other.send("INCR", "n")
    cluster.turn(1)
    assert sum(ticket in heavy.replies for ticket in tickets) == 1
    while last not in other.replies:
        cluster.turn(1)
        if 1 in cluster.writes:
            cluster.persist(1)
    assert sum(ticket in heavy.replies for ticket in tickets) <= 5
    cluster.pass_ms(500)
    assert all(b"nothing was changed" in heavy.replies[ticket] for ticket in tickets)
    assert cluster.idle()


LARGE = "x" * 100_000
ELEMENTS = [f"element:{number}" for number in range(200)]


@pytest.mark.parametrize(
    ("before", "command"),
    [
        (["SET", "key", LARGE], "EXPIRE key 1000"),
        (["SET", "key", LARGE], "GETBIT key 7"),
        (["SET", "key", LARGE], "SETNX key other"),
        (["SETBIT", "key", "800000", "1"], "INCR key"),
        (["HSET", "key", "a", LARGE, "b", LARGE], "HEXISTS key a"),
        (["RPUSH", "key", LARGE], "LLEN key"),
        (["RPUSH", "key", *ELEMENTS], "MEMORY USAGE key"),
        (["RPUSH", "key", *ELEMENTS], "OBJECT ENCODING key"),
        (["RPUSH", "key", *ELEMENTS], "RENAME key other"),
        (["RPUSH", "key", *ELEMENTS], "RENAMENX key other"),
        (["RPUSH", "key", *ELEMENTS], "MOVE key 1"),
    ],
    ids=lambda words: words.split()[0] if isinstance(words, str) else words[0],
)
def test_short_commands_on_a_large_value_do_not_run_all_at_once(before, command):
    """Each of them copies the value, or reads all its pages."""
    cluster = Cluster(size=1)
    client = Client(cluster, 1)
    client.ask(*before)
    slow(cluster, 40_000)
    replica = client.node.replicas[0]
    ran = replica.ops
    tickets = send_many(client, *command.split())
    cluster.turn(1)
    assert replica.ops - ran <= 3
    cluster.pass_ms(500)
    assert all(ticket in client.replies for ticket in tickets)
    assert cluster.idle()


def test_a_read_of_an_expired_key_deletes_it_although_an_earlier_command_was_overdue():
    cluster = Cluster(size=1)
    client = Client(cluster, 1)
    client.ask("SET", "large", LARGE)
    client.ask("SET", "key", "value", "PX", "10")
    slow(cluster, 6_000_000)
    assert client.ask("MGET", *["large"] * 20).startswith(b"-ERR the command ran for too long")
    assert client.ask("STRLEN", "large") == b":100000\r\n"
    cluster.clock.us += 20_000
    assert client.ask("GET", "key") == b"$-1\r\n"
    assert client.node.replicas[0].state.counts == {0: 1}
