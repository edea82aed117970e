"""Commands over shards, transactions, expiry, restarts and snapshots."""

import pytest

from quoit.base.slots import slot_of
from quoit.data.tally import EXPIRING, EXPIRY_S
from tests.unit.node.harness import Client, Cluster

OK = b"+OK\r\n"


@pytest.fixture(scope="module")
def cluster():
    return Cluster(shards=4)


@pytest.fixture
def client(cluster):
    client = Client(cluster, 1)
    client.ask("FLUSHALL")
    return client


def keys_of_all_shards(cluster):
    found = {}
    for number in range(100):
        key = f"k{number}"
        found.setdefault(cluster.nodes[1].commands.router.slot_to_shard[slot_of(key.encode())], key)
    return [found[shard] for shard in range(4)]


def test_reads_over_all_shards(cluster, client):
    keys = keys_of_all_shards(cluster)
    for key in keys:
        client.ask("SET", key, key.upper())
    assert client.ask("MGET", *keys, "none") == b"*5\r\n%b$-1\r\n" % b"".join(
        b"$%d\r\n%b\r\n" % (len(key), key.upper().encode()) for key in keys
    )
    assert client.ask("EXISTS", *keys, keys[0]) == b":5\r\n"
    assert client.ask("DBSIZE") == b":4\r\n"
    assert client.ask("KEYS", "*").startswith(b"*4\r\n")
    assert client.ask("RANDOMKEY").split(b"\r\n")[1].decode() in keys


def test_a_scan_visits_every_shard_once(cluster, client):
    keys = keys_of_all_shards(cluster)
    for key in keys:
        client.ask("SET", key, "v")
    cursor, seen = "0", []
    for _ in range(20):
        parts = client.ask("SCAN", cursor, "COUNT", "1").split(b"\r\n")
        cursor = parts[2].decode()
        seen += [part.decode() for part in parts[4:] if part and part[:1] not in b"$*"]
        if cursor == "0":
            break
    assert sorted(seen) == sorted(keys)


def scan(client, cursor, count):
    """(cursor to go on from, keys)."""
    parts = client.ask("SCAN", cursor, "COUNT", str(count)).split(b"\r\n")
    return parts[2].decode(), [part.decode() for part in parts[5:-1:2]]


def test_a_small_database_is_scanned_in_one_call(cluster, client):
    assert scan(client, "0", 10) == ("0", [])
    keys = keys_of_all_shards(cluster)
    for key in keys[1:]:
        client.ask("SET", key, "v")
    cursor, found = scan(client, "0", 10)
    assert (cursor, sorted(found)) == ("0", sorted(keys[1:]))


def test_a_scan_over_shards_stops_when_it_has_enough_keys(cluster, client):
    keys = keys_of_all_shards(cluster)
    for key in keys:
        client.ask("SET", key, "v")
    cursor, found = scan(client, "0", 3)
    assert cursor != "0" and found == keys[:3]
    assert scan(client, cursor, 3) == ("0", keys[3:])


def test_a_scan_keeps_what_it_found_when_the_next_shard_fails(cluster, client, monkeypatch):
    keys = keys_of_all_shards(cluster)
    for key in keys:
        client.ask("SET", key, "v")
    dispatcher = cluster.nodes[1].commands
    dispatch = type(dispatcher).dispatch

    def failing(self, shard, item, after_write):
        if shard == 2:
            item.origin.deliver(item.ticket, b"-CLUSTERDOWN no leader\r\n")
        else:
            dispatch(self, shard, item, after_write)

    monkeypatch.setattr(type(dispatcher), "dispatch", failing)
    cursor, found = scan(client, "0", 10)
    assert found == keys[:2]
    assert client.ask("SCAN", cursor).startswith(b"-CLUSTERDOWN")
    monkeypatch.undo()
    assert scan(client, cursor, 10) == ("0", keys[2:])


def counts(client):
    """What INFO keyspace is made from: the counts of all shards, added up."""
    numbers = [int(line[1:]) for line in client.ask("COUNTS").split(b"\r\n")[1:-1]]
    totals = {}
    for kind, number in zip(numbers[::2], numbers[1::2], strict=True):
        totals[kind] = totals.get(kind, 0) + number
    return {kind: number for kind, number in totals.items() if number}


@pytest.mark.slow
def test_the_counts_of_keys_that_expire_survive_a_power_cut():
    cluster = Cluster(shards=4)
    client = Client(cluster, 1)
    keys = keys_of_all_shards(cluster)
    for key in keys:
        client.ask("SET", key, "v", "EXAT", "4000000000")
    client.ask("PERSIST", keys[0])
    client.ask("DEL", keys[1])
    client.session.db = 3
    client.ask("SET", "pinned", "v", "EXAT", "4000000007")
    expected = {
        0: 3, EXPIRING: 2, EXPIRY_S: 8_000_000_000, 3: 1, EXPIRING + 3: 1, EXPIRY_S + 3: 4_000_000_007,
    }  # fmt: skip
    client.session.db = 0
    assert counts(client) == expected
    for number in (1, 2, 3):
        cluster.power_off(number)
    for number in (1, 2, 3):
        cluster.start(number)
    cluster.settle()
    for number in (1, 2, 3):
        assert counts(Client(cluster, number)) == expected


def test_flushall_empties_all_databases(cluster, client):
    keys = keys_of_all_shards(cluster)
    for key in keys:
        client.ask("SET", key, "v")
    client.session.db = 3
    client.ask("SET", "pinned", "v")
    assert client.ask("FLUSHALL") == OK
    assert client.ask("DBSIZE") == b":0\r\n"
    client.session.db = 0
    assert client.ask("DBSIZE") == b":0\r\n"
    assert cluster.idle()


@pytest.mark.parametrize("number", [1, 2, 3])
def test_a_transaction_is_atomic_wherever_it_is_sent(cluster, client, number):
    client = Client(cluster, number)
    client.session.db = 2
    client.ask("DEL", "n")
    assert client.transact("SET n 1", "INCR n", "GET n") == b"*3\r\n+OK\r\n:2\r\n$1\r\n2\r\n"


CHANGES = {
    "nothing": ([], True),
    "another key": ([("SET", "other", "1")], True),
    "written": ([("SET", "w", "2")], False),
    "written with the same value": ([("SET", "w", "1")], False),
    "deleted": ([("DEL", "w")], False),
    "deleted and written again": ([("DEL", "w"), ("SET", "w", "1")], False),
    "flushed": ([("FLUSHDB",)], False),
}


@pytest.mark.parametrize("name", CHANGES)
@pytest.mark.parametrize("number", [1, 2, 3])
def test_watch_of_a_key_that_is_there(cluster, name, number):
    steps, holds = CHANGES[name]
    client, other = Client(cluster, number), Client(cluster, 1)
    client.session.db = other.session.db = 5
    other.ask("SET", "w", "1")
    assert client.watch(b"w") == OK
    for step in steps:
        other.ask(*step)
    assert client.transact("SET done 1") == (b"*1\r\n+OK\r\n" if holds else b"*-1\r\n")


@pytest.mark.parametrize(
    ("steps", "holds"),
    [([], True), ([("SET", "w", "1")], False), ([("SET", "w", "1"), ("DEL", "w")], False)],
)
def test_watch_of_a_key_that_is_not_there(cluster, steps, holds):
    client, other = Client(cluster, 2), Client(cluster, 1)
    client.session.db = other.session.db = 6
    other.ask("DEL", "w")
    assert client.watch(b"w") == OK
    for step in steps:
        other.ask(*step)
    assert client.transact("SET done 1") == (b"*1\r\n+OK\r\n" if holds else b"*-1\r\n")


def test_keys_vanish_by_time_on_every_replica_without_being_read(cluster, client):
    client.ask("SET", "a", "1", "PX", "500")
    assert client.ask("GET", "a") == b"$1\r\n1\r\n"
    cluster.pass_ms(1_500)
    assert client.ask("DBSIZE") == b":0\r\n"
    assert not [
        key for engine in cluster.engines.values() for key in engine.data if key[:1] == b"m"
    ]


def test_an_expired_key_is_gone_at_once(cluster, client):
    client.ask("SET", "a", "1", "PX", "100")
    cluster.clock.us += 200_000
    cluster.nodes[1].tick()
    for node in cluster.nodes.values():
        node.tick()
    assert client.ask("GET", "a") == b"$-1\r\n"


def test_a_restarted_node_knows_what_it_knew():
    cluster = Cluster()
    client = Client(cluster, 1)
    for number in range(20):
        client.ask("SET", f"k{number}", str(number))
    for number in (1, 2, 3):
        cluster.stop(number)
    for number in (1, 2, 3):
        cluster.start(number)
    cluster.settle()
    assert Client(cluster, 2).ask("GET", "k7") == b"$1\r\n7\r\n"
    assert Client(cluster, 3).ask("DBSIZE") == b":20\r\n"


def test_a_follower_behind_the_compacted_log_gets_a_snapshot():
    cluster = Cluster(flush_log_bytes=2_000, log_tail_entries=5)
    behind = cluster.follower()
    cluster.stop(behind)
    client = Client(cluster, cluster.leader())
    for number in range(60):
        client.ask("SET", f"k{number}", "v" * 100)
    assert cluster.nodes[cluster.leader()].replicas[0].core.first_index > 30
    cluster.start(behind)
    cluster.pass_ms(2_000)
    assert cluster.nodes[behind].counters["snapshots_installed"] == 1
    user = {key: raw for key, raw in cluster.engines[behind].data.items() if key[:1] == b"m"}
    assert len(user) == 60
    assert client.ask("SET", "after", "1") == OK
    cluster.pass_ms(200)
    raft = cluster.nodes[behind].replicas[0].core
    assert raft.applied_index == cluster.nodes[cluster.leader()].replicas[0].core.applied_index


def test_reads_without_a_lease_ask_a_majority_first():
    cluster = Cluster(lease_enabled=False)
    client = Client(cluster, cluster.leader())
    client.ask("SET", "a", "1")
    others = [number for number in (1, 2, 3) if number != cluster.leader()]
    ticket = client.send("GET", "a")
    for number in others:
        cluster.disconnect(cluster.leader(), number)
    cluster.run()
    assert ticket not in client.replies
    for number in others:
        cluster.connect(cluster.leader(), number)
    cluster.pass_ms(500)
    assert client.replies[ticket] == b"$1\r\n1\r\n"
    assert cluster.nodes[cluster.leader()].counters["reads_local"] == 0


def test_reads_over_several_shards_leave_nothing_behind_at_the_leaders():
    cluster = Cluster(shards=4)
    client = Client(cluster, cluster.follower())
    for _ in range(10):
        assert client.ask("MGET", *"abcdefgh") == b"*8\r\n" + 8 * b"$-1\r\n"
    accounts = [node.commands.receiver.origins for node in cluster.nodes.values()]
    assert max(map(len, accounts)) <= 2


def test_a_later_hello_does_not_change_the_reply_to_randomkey():
    cluster = Cluster(shards=3)
    client = Client(cluster, cluster.follower())
    ticket = client.send("RANDOMKEY")
    client.session.proto = 3
    cluster.run()
    assert client.replies[ticket] == b"$-1\r\n"
