"""The search for a script's keys reads collections outside any command, to guess further names."""

import pytest

from quoit.runtime.lost import LossyEngine
from quoit.shard import borrowed
from quoit.shard.guesses import Guesses, elements
from tests.known_limits import beyond
from tests.unit.node.damage.test_flush_after_loss import restart_without
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldReads, another_leaders_shard, key_in
from tests.unit.node.transactions.test_spanning import settled


def test_a_lost_key_that_has_just_expired_does_not_stop_the_node(monkeypatch):
    cluster = Cluster(1, shards=2)
    lock = key_in(cluster, 1)
    Client(cluster, 1).ask("SET", lock, "held", "PX", "2000")
    for name in ("begin_flush", "end_flush"):  # The harness expects those of a MemoryEngine.
        monkeypatch.setattr(LossyEngine, name, getattr(cluster.engines[1], name), raising=False)
    restart_without(cluster, 0, [lock])
    client = Client(cluster, 1)
    client.ask("MSET", "next", "job", "job", "found")
    assert client.ask("GET", lock).startswith(b"-LOST")
    cluster.clock.us += 2_000_000
    script = (
        "redis.call('KEYS', 'other:*') "
        "return redis.call('GET', ARGV[1]) or redis.call('GET', redis.call('GET', 'next'))"
    )
    assert client.ask("EVAL", script, "0", lock) == b"$5\r\nfound\r\n"
    assert settled(cluster)


def test_searches_that_guess_for_long_let_the_node_send_heartbeats(monkeypatch):
    cluster = Cluster(shards=3)
    leader, far = cluster.leader(), another_leaders_shard(cluster)
    clients = [Client(cluster, leader) for _ in range(6)]
    queue = key_in(cluster, far, "queue")
    clients[0].ask("RPUSH", queue, "1", "2")
    counts, turn = [0], cluster.turn

    def slowly(view, db, key, *rest):
        if key == queue.encode():
            cluster.clock.us += 40_000
            counts[-1] += 1
        return elements(view, db, key, *rest)

    def counted_turn(number):
        turn(number)
        if number == leader:
            counts.append(0)

    monkeypatch.setattr(borrowed, "elements", slowly)
    monkeypatch.setattr(cluster, "turn", counted_turn)
    script = (
        "redis.call('GET', ARGV[1]) "
        "return redis.call('EXISTS', 'job:' .. redis.call('LINDEX', ARGV[2], 0))"
    )
    reads = HeldReads(cluster, b"SHOW")
    for client in clients:
        client.ask("EVAL", script, "1", key_in(cluster, 0), key_in(cluster, far), queue)
    reads.release()
    cluster.pass_ms(200)
    assert {client.replies[client.ticket] for client in clients} == {b":0\r\n"}
    assert sum(counts) == len(clients)
    assert max(counts) == 1


QUEUES = [f"queue:{number}" for number in range(10)]
COUNT = "local n = 0 for _, key in ipairs(KEYS) do n = n + redis.call('LLEN', key) end "


@pytest.fixture
def client():
    made = Client(Cluster(1, shards=2), 1)
    for queue in QUEUES:
        made.ask("RPUSH", queue, *jobs(queue))
    return made


def jobs(queue):
    return [f"{queue}:{number * 7919}" for number in range(200)]


@pytest.fixture
def rounds(monkeypatch):
    """How many elements each round of a search has read, with limits that make the queues large."""
    monkeypatch.setattr(borrowed, "_ROUND_ELEMENTS", 400)
    monkeypatch.setattr(borrowed, "_FIRST_ELEMENTS", 20)
    counts, search, learn = [], borrowed.Borrowed.search, Guesses.learn

    def counting(guesses, found):
        counts[-1] += len(found)
        learn(guesses, found)

    monkeypatch.setattr(
        borrowed.Borrowed, "search", lambda *args: counts.append(0) or search(*args)
    )
    monkeypatch.setattr(Guesses, "learn", counting)
    return counts


def test_one_unnamed_key_does_not_make_the_node_read_all_long_queues(client, rounds):
    script = COUNT + "return redis.call('INCRBY', 'total', n)"
    assert client.ask("EVAL", script, "10", *QUEUES) == b":2000\r\n"
    assert sum(rounds) < 600


@pytest.mark.parametrize(("needed", "rounds_max"), [(20, 2), (200, 6)])
def test_the_jobs_of_the_last_queue_are_still_guessed(client, rounds, needed, rounds_max):
    client.ask("MSET", *[word for job in jobs(QUEUES[-1]) for word in (job, "1")])
    script = COUNT + (
        f"for _, job in ipairs(redis.call('LRANGE', KEYS[10], 0, {needed - 1})) do "
        "n = n + redis.call('GET', job) end return n"
    )
    assert client.ask("EVAL", script, "10", *QUEUES) == b":%d\r\n" % (2000 + needed)
    assert len(rounds) <= rounds_max
    assert max(rounds) < 600


@pytest.mark.parametrize(
    ("queue", "workers", "guesses"), [("q", 1, False), ("q", 4, True), ("{q}", 4, False)]
)
def test_workers_fetch_the_following_jobs_whatever_their_size(queue, workers, guesses, monkeypatch):
    """This limit is in docs/reference/limits.md."""
    cluster = Cluster(1, shards=2)
    clients = [Client(cluster, 1) for _ in range(workers)]
    ids, job = [str(number) for number in range(100, 150)], bytes(100_000)
    clients[0].ask("MSET", *[word for one in ids for word in (f"{queue}:{one}", job)])
    clients[0].ask("RPUSH", queue, *ids)
    sizes, add = [], borrowed.Borrowed.add

    def counting(self, keys, lent, *rest):
        sizes.append(sum(len(raw) for _, raw in lent.records))
        add(self, keys, lent, *rest)

    monkeypatch.setattr(borrowed.Borrowed, "add", counting)
    script = "return #redis.call('GET', KEYS[1] .. ':' .. redis.call('LPOP', KEYS[1]))"
    for _ in range(2):
        tickets = {one: one.send("EVAL", script, "1", queue) for one in clients}
        cluster.pass_ms(100)
        assert {one.replies[ticket] for one, ticket in tickets.items()} == {b":100000\r\n"}
    assert (sum(sizes) > len(ids) * len(job)) == guesses


@pytest.mark.parametrize(
    ("prefix", "width"),
    [
        ("p:", 8),
        beyond("the longest known part of a name is taken for its ID", "a-long-prefix:", 8),
        beyond("long elements have no relatives", "", 140),
    ],
)
def test_the_keys_of_a_list_are_found_in_a_few_rounds(rounds, prefix, width):
    cluster = Cluster(shards=3)
    cluster.turns_max = 20_000
    client = Client(cluster, cluster.leader())
    ids = [f"{number * 7919 % 1000}u".rjust(width, "x") for number in range(40)]
    client.ask("RPUSH", "ids", *ids)
    client.ask("MSET", *(word for one in ids for word in (prefix + one, "1")))
    script = (
        "local sum = 0 for _, id in ipairs(redis.call('LRANGE', KEYS[1], 0, -1)) do "
        "sum = sum + redis.call('GET', ARGV[1] .. id) end return sum"
    )
    assert client.ask("EVAL", script, "1", "ids", prefix) == b":40\r\n"
    assert len(rounds) < 10
