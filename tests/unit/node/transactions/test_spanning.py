"""Transactions whose keys are in several shards, without faults."""

import pytest

from quoit.base import limits
from quoit.base.slots import slot_of
from quoit.node.services import coordinator
from quoit.node.services.participant import Vote
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, another_leaders_shard

OK = b"+OK\r\n"
NIL = b"$-1\r\n"


@pytest.fixture(scope="module")
def cluster():
    return Cluster(shards=4)


@pytest.fixture(params=["leader", "follower"])
def client(cluster, request):
    """A client of a node that leads the first shard, or of one that does not."""
    client = Client(cluster, cluster.leader() if request.param == "leader" else cluster.follower())
    assert client.ask("FLUSHALL") == OK
    return client


def key_in(cluster, shard, name="k"):
    """A key that the shard keeps."""
    router = cluster.nodes[1].commands.router
    keys = (f"{name}{number}" for number in range(1000))
    return next(key for key in keys if router.slot_to_shard[slot_of(key.encode())] == shard)


def settled(cluster):
    """Whether no transaction has left anything behind."""
    cluster.pass_ms(300)
    for node in cluster.nodes.values():
        for replica in node.replicas.values():
            locks = replica.locks
            if locks.intents or locks.decisions or locks.grants or locks.waiting:
                return False
            if list(replica.engine.scan(b"t", b"u")):
                return False
    return cluster.idle()


def test_a_command_writes_keys_of_several_shards(cluster, client):
    a, b, c = (key_in(cluster, shard) for shard in (0, 1, 3))
    assert client.ask("MSET", a, "1", b, "2", c, "3") == OK
    assert [client.ask("GET", key) for key in (a, b, c)] == [b"$1\r\n%d\r\n" % n for n in (1, 2, 3)]
    assert client.ask("DEL", a, b, "none") == b":2\r\n"
    assert client.ask("MSETNX", a, "x", c, "y") == b":0\r\n"
    assert client.ask("RENAME", c, a) == OK
    assert client.ask("GET", a) == b"$1\r\n3\r\n"
    assert client.ask("DBSIZE") == b":1\r\n"
    assert settled(cluster)


def test_exec_runs_on_keys_of_several_shards(cluster, client):
    a, b = key_in(cluster, 0), key_in(cluster, 2)
    client.ask("SET", a, "10")
    lines = (f"DECRBY {a} 3", f"INCRBY {b} 3", f"GET {a}", "DBSIZE")
    assert client.transact(*lines) == b"*4\r\n:7\r\n:3\r\n$1\r\n7\r\n:2\r\n"
    assert client.transact(f"LPUSH {a} x", f"INCR {b}").startswith(b"*2\r\n-WRONGTYPE")
    assert client.ask("GET", b) == b"$1\r\n4\r\n"
    assert settled(cluster)


def test_a_watched_key_in_another_shard_makes_exec_fail(cluster, client):
    a, b, c = (key_in(cluster, shard) for shard in (0, 1, 2))
    other = Client(cluster, 1)
    assert client.watch(a.encode(), b.encode()) == OK
    assert client.transact(f"SET {c} 1") == b"*1\r\n+OK\r\n"
    assert client.watch(a.encode(), b.encode()) == OK
    other.ask("SET", b, "theirs")
    assert client.transact(f"SET {c} 2") == b"*-1\r\n"
    assert client.ask("GET", c) == b"$1\r\n1\r\n"
    assert settled(cluster)


def test_collections_travel_between_shards(cluster, client):
    a, b, c = (key_in(cluster, shard) for shard in (0, 1, 2))
    members = [f"member-{number:04}" for number in range(500)]
    client.ask("SADD", a, *members[:300])
    client.ask("SADD", b, *members[200:])
    assert client.ask("SINTERSTORE", c, a, b) == b":100\r\n"
    assert client.ask("SCARD", c) == b":100\r\n"
    # The set moves with its pages. Later changes of both keys do not disturb each other.
    assert client.ask("RENAME", a, b) == OK
    assert client.ask("SADD", a, "new") == b":1\r\n"
    assert client.ask("SREM", b, *members[:299]) == b":299\r\n"
    assert client.ask("SMEMBERS", b) == b"*1\r\n$11\r\nmember-0299\r\n"
    client.ask("RPUSH", c + "{l}", *members)
    assert client.ask("LMOVE", c + "{l}", a + "{m}", "LEFT", "RIGHT") == b"$11\r\nmember-0000\r\n"
    assert settled(cluster)


def test_large_collections_replace_each_other_in_one_transaction(cluster, client):
    a, b = key_in(cluster, 0), key_in(cluster, 1)
    client.ask("RPUSH", a, *[f"a{number:04}" for number in range(1000)])
    client.ask("RPUSH", b, *[f"b{number:04}" for number in range(1000)])
    swap = (f"RENAME {a} {a}x", f"RENAME {b} {a}", f"RENAME {a}x {b}", f"LPUSH {a} first")
    assert client.transact(*swap).startswith(b"*4\r\n+OK\r\n+OK\r\n+OK\r\n:1001")
    assert client.ask("LRANGE", a, "0", "1") == b"*2\r\n$5\r\nfirst\r\n$5\r\nb0000\r\n"
    assert client.ask("LRANGE", b, "-1", "-1") == b"*1\r\n$5\r\na0999\r\n"
    assert client.ask("DEL", a, b) == b":2\r\n"
    assert settled(cluster)
    for node in cluster.nodes.values():
        assert not list(node.disk.engine.scan(b"s", b"t"))


@pytest.mark.slow
def test_expiry_times_and_counts_are_kept(cluster, client):
    a, b = key_in(cluster, 0), key_in(cluster, 1)
    client.ask("SET", a, "v", "PX", "5000")
    assert client.ask("RENAME", a, b) == OK
    assert 0 < int(client.ask("PTTL", b)[1:]) <= 5000
    cluster.pass_ms(6000)
    assert client.ask("DBSIZE") == b":0\r\n"
    assert settled(cluster)


def test_flushall_is_one_transaction(cluster, client):
    client.ask("MSET", *[word for number in range(50) for word in (f"k{number}", "v")])
    assert client.transact("FLUSHDB", "DBSIZE", "SET k1 new", "DBSIZE") == (
        b"*4\r\n+OK\r\n:0\r\n+OK\r\n:1\r\n"
    )
    assert client.ask("DBSIZE") == b":1\r\n"
    assert client.ask("FLUSHALL") == OK
    assert client.ask("DBSIZE") == b":0\r\n"
    assert settled(cluster)


def test_a_script_uses_declared_keys_of_several_shards(cluster, client):
    a, b = key_in(cluster, 0), key_in(cluster, 1)
    source = "redis.call('SET', KEYS[2], ARGV[1]); return redis.call('INCR', KEYS[1])"
    assert client.ask("EVAL", source, "2", a, b, "5") == b":1\r\n"
    assert client.ask("GET", b) == b"$1\r\n5\r\n"
    assert settled(cluster)


def test_a_script_over_several_shards_counts_and_flushes_all_keys(cluster, client):
    a, b = key_in(cluster, 0), key_in(cluster, 1)
    source = (
        "redis.call('SET', KEYS[1], 4); redis.call('SET', KEYS[2], 5); return redis.call(ARGV[1])"
    )
    for name, reply, left in (("DBSIZE", b":4\r\n", 4), ("FLUSHDB", OK, 0), ("FLUSHALL", OK, 0)):
        client.ask("MSET", key_in(cluster, 2), "3", key_in(cluster, 3), "3")
        assert client.ask("EVAL", source, "2", a, b, name) == reply
        assert client.ask("DBSIZE") == b":%d\r\n" % left
    count = f"EVAL return(redis.call('DBSIZE')) 2 {a} {b}"
    assert client.transact("DBSIZE", count) == b"*2\r\n:0\r\n:0\r\n"
    assert settled(cluster)


def test_commands_may_use_keys_that_they_do_not_name(cluster, client):
    a, b, c = (key_in(cluster, shard) for shard in (0, 1, 2))
    client.ask("MSET", a, b, b, "value")
    source = "return redis.call('GET', redis.call('GET', KEYS[1]))"
    assert client.ask("EVAL", source, "1", a) == b"$5\r\nvalue\r\n"
    assert client.ask("EVAL_RO", source, "1", a) == b"$5\r\nvalue\r\n"
    source = f"redis.call('INCR', '{c}'); return redis.call('SET', '{b}', 1)"
    assert client.ask("EVAL", source, "1", a) == OK
    assert client.ask("MGET", b, c) == b"*2\r\n$1\r\n1\r\n$1\r\n1\r\n"
    client.ask("RPUSH", "list", "3", "1", "2")
    client.ask("MSET", "w1", "30", "w2", "20", "w3", "10", "name1", "one", "name2", "two")
    expected = b"*3\r\n$-1\r\n$3\r\ntwo\r\n$3\r\none\r\n"
    assert client.ask("SORT", "list", "BY", "w*", "GET", "name*") == expected
    assert client.ask("SORT_RO", "list", "BY", "w*", "GET", "name*") == expected
    assert settled(cluster)


def test_keys_move_between_databases(cluster, client):
    for number in range(8):
        key = f"k{number}"
        client.ask("SET", key, "v")
        assert client.ask("COPY", key, key, "DB", str(number + 1)) == b":1\r\n"
        assert client.ask("MOVE", key, str(number + 2)) == b":1\r\n"
        client.session.db = number + 2
        assert client.ask("GET", key) == b"$1\r\nv\r\n"
        client.session.db = 0
    assert client.ask("DBSIZE") == b":0\r\n"
    assert settled(cluster)


def test_what_follows_a_command_with_unexpected_keys_waits_for_it(cluster, client):
    a, b = key_in(cluster, 0), key_in(cluster, 1)
    source = f"redis.call('SET', '{b}', 1); return redis.call('INCR', KEYS[1])"
    tickets = [client.send("INCR", a), client.send("EVAL", source, "1", a)]
    tickets += [client.send("GET", a), client.send("INCR", a)]
    cluster.run()
    assert [client.replies[ticket] for ticket in tickets] == [
        b":1\r\n", b":2\r\n", b"$1\r\n2\r\n", b":3\r\n",
    ]  # fmt: skip
    assert client.ask("GET", b) == b"$1\r\n1\r\n"
    assert settled(cluster)


def test_a_pipeline_keeps_its_order_around_a_transaction(cluster, client):
    a, b = key_in(cluster, 0), key_in(cluster, 1)
    tickets = [client.send("SET", a, "1")]
    tickets.append(client.send("GET", a))
    tickets.append(client.send_exec(f"INCR {a}", f"SET {b} x"))
    tickets.append(client.send("GET", a))
    tickets.append(client.send("APPEND", b, "y"))
    tickets.append(client.send("GET", b))
    cluster.run()
    assert [client.replies[ticket] for ticket in tickets] == [
        OK, b"$1\r\n1\r\n", b"*2\r\n:2\r\n+OK\r\n", b"$1\r\n2\r\n", b":2\r\n", b"$2\r\nxy\r\n",
    ]  # fmt: skip
    assert settled(cluster)


@pytest.mark.slow
def test_many_transactions_on_the_same_keys_all_succeed(cluster):
    a, b, c = (key_in(cluster, shard) for shard in (0, 1, 2))
    clients = [Client(cluster, number % 3 + 1) for number in range(12)]
    clients[0].ask("FLUSHALL")
    for turn in range(5):
        orders = ((a, b), (b, a), (c, a), (b, c))
        tickets = [
            one.send_exec(*(f"INCR {key}" for key in orders[(number + turn) % 4]))
            for number, one in enumerate(clients)
        ]
        tickets.append(clients[0].send("INCR", a))
        cluster.run()
        assert all(
            one.replies[ticket][:1] == b"*" for one, ticket in zip(clients, tickets, strict=False)
        )
    total = sum(int(clients[0].ask("GET", key).split(b"\r\n")[1]) for key in (a, b, c))
    assert total == 5 * 12 * 2 + 5
    assert settled(cluster)


def test_a_transaction_does_not_wait_for_its_own_lock_if_its_batch_was_full(cluster):
    a, b = key_in(cluster, 0), key_in(cluster, 1)
    writer, reader = (Client(cluster, cluster.leader(0)) for _ in range(2))
    large = key_in(cluster, 0, "large")
    reader.ask("SET", large, "x" * 1_500_000)
    # The large reply ends the batch in which the transaction asks for its first lock.
    reader.send("SET", key_in(cluster, 0, "other"), "v")
    reader.send("GET", large)
    assert writer.transact(f"SET {a} 1", f"SET {b} 2") == b"*2\r\n+OK\r\n+OK\r\n"
    assert settled(cluster)


def test_a_script_that_uses_other_keys_each_time_it_runs_is_refused(monkeypatch):
    monkeypatch.setattr(coordinator, "_SEARCH_US", 0)
    cluster = Cluster(shards=4, leader_wait_us=100_000)
    client = Client(cluster, cluster.leader())
    source = "local t = redis.call('TIME'); return redis.call('INCR', 'job' .. t[1] .. t[2])"
    ticket = client.send("EVAL", source, "0")
    for _ in range(2_000):
        cluster.clock.us += 1_000
        cluster.turn(client.number)
        for number in cluster.followers():
            cluster.turn(number)
        frames, cluster.frames = cluster.frames, []
        for frame in frames:
            cluster.deliver(*frame)
        for number in list(cluster.writes):
            cluster.persist(number)
        if ticket in client.replies:
            break
    assert client.replies[ticket].startswith(
        b"-ERR the keys of this script or command are in several"
    )
    assert client.ask("DBSIZE") == b":0\r\n"
    assert settled(cluster)


def test_a_command_that_waits_for_a_lock_does_not_overtake_a_script_of_its_connection():
    cluster = Cluster(shards=4, inflight_batches_max=1)
    here = cluster.leader()
    client, other, third = (Client(cluster, here) for _ in range(3))
    key, far = key_in(cluster, 0), key_in(cluster, 1)
    # While a batch is under way, the next one gets the script, the lock and the write.
    cluster.held = {1, 2, 3}
    third.send("SET", key_in(cluster, 0, "other"), "v")
    cluster.run()
    source = f"redis.call('GET', '{far}'); return redis.call('SET', '{key}', 'first')"
    script = client.send("EVAL", source, "0")
    other.send_exec(f"APPEND {key} x", f"SET {far} x")
    cluster.turn(here)
    write = client.send("SET", key, "second")
    cluster.turn(here)
    assert [item.spec.name for item in cluster.nodes[here].replicas[0].queue] == [
        "EVAL", "LEND", "SET",
    ]  # fmt: skip
    cluster.held = set()
    cluster.run()
    cluster.pass_ms(100)
    assert client.replies[script] == client.replies[write] == OK
    assert client.ask("GET", key).startswith(b"$6\r\nsecond")
    assert settled(cluster)


def test_a_write_does_not_overtake_one_of_its_connection_that_waits_for_a_lock():
    """Who sees the later write must also see the earlier one."""
    cluster = Cluster(shards=4)
    locked, free = key_in(cluster, 0), key_in(cluster, 0, "free")
    far = key_in(cluster, another_leaders_shard(cluster))
    writer, client, reader = (Client(cluster, cluster.leader(0)) for _ in range(3))
    letters = HeldLetters(cluster, Vote)
    writer.send_exec(f"SET {locked} 1", f"SET {far} 1")
    cluster.run()
    assert letters.held
    writes = [client.send("SET", locked, "2"), client.send("SET", free, "3")]
    cluster.run()
    assert reader.ask("GET", free) == NIL
    letters.release()
    cluster.pass_ms(100)
    assert [client.replies[write] for write in writes] == [OK, OK]
    assert reader.ask("MGET", locked, free) == b"*2\r\n$1\r\n2\r\n$1\r\n3\r\n"
    assert settled(cluster)


def test_a_lock_that_comes_after_its_transaction_has_given_up_ends_at_once(monkeypatch):
    """The request for it waited in a queue, behind a slow write."""
    monkeypatch.setattr(limits, "PREPARE_US", 200_000)
    cluster = Cluster(shards=2, pipelined_commands_min=4)
    a, b = key_in(cluster, 0), key_in(cluster, 1)
    client = Client(cluster, cluster.leader(1))
    cluster.held = set(cluster.followers(1))
    client.ask("SET", b, "slow")
    Client(cluster, cluster.leader(0)).send("MSET", a, "1", b, "2")
    cluster.pass_ms(300)
    assert cluster.nodes[client.number].replicas[1].queue
    cluster.held = set()
    cluster.pass_ms(100)
    assert client.ask("GET", b) == b"$1\r\n2\r\n"
    assert settled(cluster)


@pytest.mark.parametrize("has_changed", [False, True])
def test_an_empty_transaction_may_watch_keys_of_several_shards(cluster, client, has_changed):
    a, b = key_in(cluster, 1), key_in(cluster, 2)
    assert client.watch(a.encode(), b.encode()) == OK
    if has_changed:
        Client(cluster, 1).ask("SET", b, "theirs")
    assert client.transact() == (b"*-1\r\n" if has_changed else b"*0\r\n")
    assert cluster.idle()


def test_a_leader_goes_on_if_a_lock_ends_but_its_waiting_commands_are_overdue():
    """The leader could propose nothing in between."""
    cluster = Cluster(shards=2)
    far = another_leaders_shard(cluster)
    keys = [key_in(cluster, 0), key_in(cluster, far)]
    letters = HeldLetters(cluster, Vote)
    Client(cluster, cluster.leader()).send("MSET", keys[0], "1", keys[1], "1")
    cluster.run()
    client = Client(cluster, cluster.leader())
    ticket = client.send("SET", keys[0], "2")
    cluster.run()
    replica = client.node.replicas[0]
    (transaction,) = replica.locks.grants
    replica.locks.give_back(transaction)
    for later_us in (10_000_000, 10_010_000):
        replica.expire_batches(cluster.clock.us + later_us)
    replica.wake()
    cluster.run()
    assert client.replies[ticket].startswith(b"-BUSY")
    letters.release()
    assert settled(cluster)
    assert client.ask("MGET", *keys) == b"*2\r\n$1\r\n1\r\n$1\r\n1\r\n"


def test_reads_of_several_shards_draw_different_members_within_one_millisecond():
    cluster = Cluster(1, shards=2)
    client, near, far = Client(cluster, 1), key_in(cluster, 0), key_in(cluster, 1)
    client.ask("SADD", near, *map(str, range(1000)))
    replies = {client.transact(f"SRANDMEMBER {near}", f"GET {far}") for _ in range(20)}
    assert len(replies) > 15
