"""Commands on all keys of a database reach every shard, although shards split and merge meanwhile."""

import pytest

from quoit.base.slots import home_slot
from quoit.data.errors import KeyElsewhere
from quoit.data.table import COMMANDS
from quoit.node.router import UNHEARD
from quoit.node.services.participant import COORDINATOR, PARTICIPANT
from quoit.node.services.splitting import PROPOSED, Splitting
from quoit.shard.batch import EXEC, Transaction
from quoit.shard.items import Item
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_splitting import HALF, keys, merge, split
from tests.unit.node.transactions.test_spanning_merges import send_with_home

CODE = (
    "#!lua name=l\n"
    "redis.register_function('f', function(keys) return redis.call('GET', keys[1]) end)"
)


@pytest.fixture
def cluster():
    cluster = Cluster()
    client = Client(cluster, cluster.leader())
    for key in keys():
        client.ask("SET", key, "v")
    return cluster


def begin_split(cluster, at=HALF, child=1):
    """The leader proposes a split, but no log write finishes until the test empties `held`."""
    leader = cluster.leader()
    splitting = cluster.members[leader].splitting
    assert splitting.begin(0, at, child, 0) == ""
    while not cluster.nodes[leader].replicas[0].splitting:
        cluster.held = set(cluster.nodes) if splitting.splits[0].phase else set()
        cluster.pass_ms(10)
    assert splitting.splits[0].phase == PROPOSED
    return leader


@pytest.mark.parametrize("flush", ["FLUSHDB", "FLUSHALL"])
def test_a_flush_that_waits_for_a_split_deletes_all_keys(cluster, flush):
    client = Client(cluster, begin_split(cluster))
    counted = client.send_exec("DBSIZE")
    flushed = client.send(flush)
    cluster.run()
    assert not client.replies
    cluster.held = set()
    cluster.pass_ms(1_000)
    assert client.replies == {counted: b"*1\r\n:40\r\n", flushed: b"+OK\r\n"}
    assert client.ask("DBSIZE") == b":0\r\n"


@pytest.mark.slow
def test_a_flush_whose_coordinator_does_not_know_of_the_split_deletes_all_keys():
    cluster = Cluster(shards=2)
    coordinator = cluster.leader(1)
    assert coordinator != cluster.leader(0)
    client = Client(cluster, coordinator)
    for key in keys():
        client.ask("SET", key, "v")
    begin_split(cluster, HALF // 2, 2)
    flushed = send_with_home(client, 1, "FLUSHALL")
    cluster.run()

    def keep_ignorant(source, target, frame):
        if target == coordinator:
            frame.core = []
            frame.services = [one for one in frame.services if one[0] in (PARTICIPANT, COORDINATOR)]
        return frame

    cluster.edit = keep_ignorant
    cluster.held = set()
    cluster.pass_ms(200)
    assert 2 not in client.node.commands.router.all_shards
    cluster.edit = None
    cluster.pass_ms(1_000)
    assert client.replies[flushed] == b"*1\r\n+OK\r\n"
    assert client.ask("DBSIZE") == b":0\r\n"


def test_a_flush_through_a_node_with_an_old_map_deletes_all_keys(cluster):
    split(cluster)
    client = Client(cluster, cluster.follower())
    client.node.commands.router.learn(0, 0, 16_383, 9)
    ticket = client.send("FLUSHDB")
    cluster.pass_ms(500)
    assert client.replies[ticket] == b"+OK\r\n"
    assert Client(cluster, cluster.leader()).ask("DBSIZE") == b":0\r\n"


@pytest.mark.parametrize(
    ("words", "reply"),
    [
        (["DBSIZE"], b":40\r\n"),
        (["SCAN", "0", "COUNT", "100"], b"*2\r\n$1\r\n0\r\n*40\r\n"),
        (["FUNCTION", "LOAD", CODE], b"$1\r\nl\r\n"),
        (["EVAL", "return 7", "0"], b":7\r\n"),
    ],
)
def test_commands_wait_until_the_owner_of_all_slots_is_known(cluster, words, reply):
    split(cluster, 0, HALF, 1)
    client = Client(cluster, cluster.follower())
    router = client.node.commands.router
    router.learn(1, 1, 0, 8)  # it has given its slots away
    router.learn(0, 1, 0, 8)
    assert router.all_shards == [UNHEARD]
    ticket = client.send(*words)
    cluster.pass_ms(20)
    assert ticket not in client.replies
    router.learn(0, 0, HALF - 1, 9)
    router.learn(1, HALF, 16_383, 9)
    cluster.pass_ms(100)
    assert client.replies[ticket].startswith(reply)


@pytest.mark.slow
@pytest.mark.parametrize("leads", [False, True])
def test_a_library_is_loaded_once_although_a_shard_splits_meanwhile(cluster, leads):
    split(cluster)
    split(cluster, 1, 12_000, 2)
    client = Client(cluster, cluster.leader(0) if leads else cluster.follower(0))
    router = client.node.commands.router
    router.learn(1, HALF, 16_383, 9)
    ticket = client.send("FUNCTION", "LOAD", CODE)
    cluster.run()
    assert (ticket in client.replies) != leads, "the coordinator does not know shard 2"
    router.learn(2, 12_000, 16_383, 10)
    cluster.pass_ms(50)
    assert client.replies[ticket] == b"$1\r\nl\r\n"
    assert {client.ask("FCALL", "f", "1", key) for key in keys()} == {b"$1\r\nv\r\n"}


@pytest.mark.slow
def test_transactions_on_a_database_follow_it_to_another_shard(cluster):
    split(cluster)
    client = Client(cluster, cluster.follower())
    router = client.node.commands.router
    for db in (1, 2, 3, 4):
        client.session.db = db
        client.ask("SET", "k", "v")
    homes = {db: router.home[db] for db in (1, 2, 3, 4)}
    moved = next(db for db, home in homes.items() if home == 1)
    merge(cluster)
    client.session.db = moved
    known = router.home
    router.home = [1] * len(known)
    ticket = client.send("FLUSHDB")
    router.home = known
    cluster.pass_ms(500)
    assert client.replies[ticket] == b"+OK\r\n"
    assert client.ask("GET", "k") == b"$-1\r\n"


@pytest.mark.slow
def test_a_shard_does_not_flush_a_database_of_which_it_has_only_a_part(cluster):
    split(cluster)
    runner = cluster.nodes[cluster.leader()].replicas[0].runner
    flush = Transaction({}, [(0, COMMANDS[b"FLUSHDB"], [b"FLUSHDB"])], alone=True)
    with pytest.raises(KeyElsewhere):
        runner.batch([Item(None, 0, EXEC, flush, 0, 2)], 1, 1, {})


def test_a_transaction_loads_a_library_on_all_shards(cluster):
    client = Client(cluster, cluster.leader())
    assert client.transact("FUNCTION LIST") == b"*1\r\n*0\r\n"
    assert client.ask("FUNCTION", "LOAD", CODE) == b"$1\r\nl\r\n"
    split(cluster)
    assert client.transact("SET k1 w", "FUNCTION FLUSH") == b"*2\r\n+OK\r\n+OK\r\n"
    assert client.ask("GET", "k1") == b"$1\r\nw\r\n"
    assert {client.ask("FCALL", "f", "1", key) for key in keys()} == {
        b"-ERR Function not found\r\n"
    }
    assert client.transact("FUNCTION LIST") == b"*1\r\n*0\r\n"


@pytest.mark.slow
def test_a_database_never_looks_empty_because_it_has_moved(cluster):
    client = Client(cluster, cluster.follower())
    client.session.db = next(db for db in range(1, 16) if home_slot(db) >= HALF)
    client.ask("SET", "k", "v")
    split(cluster)
    if cluster.leader() == client.number:
        cluster.move_leader()
    script = "return redis.call('DBSIZE')"
    router = client.node.commands.router
    router.learn(0, 0, 16_383, 9)
    tickets = [client.send("SCAN", "0"), client.send("RANDOMKEY"), client.send("EVAL", script, "0")]
    cluster.run()
    router.learn(1, HALF, 16_383, 10)
    cluster.pass_ms(100)
    scanned, drawn, counted = [client.replies[ticket] for ticket in tickets]
    assert scanned == b"*2\r\n$1\r\n0\r\n*1\r\n$1\r\nk\r\n"
    assert drawn == b"$1\r\nk\r\n"
    assert counted == b":1\r\n"
    router.learn(0, 0, 16_383, 11)
    ticket = client.send("SCAN", "0")
    cluster.pass_ms(client.node.config.leader_wait_us // 1000 + 50)
    assert client.replies[ticket].startswith(b"-TRYAGAIN")
    assert client.node.pending == 0


def test_a_script_counts_and_flushes_a_database_that_is_in_another_shard(cluster):
    split(cluster)
    client = Client(cluster, cluster.leader())
    for db in (1, 2):
        client.session.db = db
        client.ask("SET", "k", "v")
        client.session.db = 0
        script = f"redis.call('SELECT', {db}) return redis.call(ARGV[1])"
        assert client.ask("EVAL", script, "0", "DBSIZE") == b":1\r\n"
        assert client.ask("EVAL", script, "2", "k1", "k2", "DBSIZE") == b":1\r\n"
        assert client.ask("EVAL", script, "0", "FLUSHDB") == b"+OK\r\n"
        assert client.ask("EVAL_RO", script, "0", "DBSIZE") == b":0\r\n"
    assert {client.node.commands.router.home[db] for db in (1, 2)} == {0, 1}
    assert client.ask("DBSIZE") == b":40\r\n"


@pytest.mark.slow
def test_a_random_key_never_comes_from_a_shard_that_gives_its_slots_away(cluster, monkeypatch):
    split(cluster)
    leader = cluster.leader(1)
    monkeypatch.setattr(Splitting, "_take", lambda self, offer: None)
    cluster.members[leader].splitting.give(1, 0, 1)
    cluster.pass_ms(100)
    client = Client(cluster, next(number for number in cluster.nodes if number != leader))
    router = client.node.commands.router
    router.learn(1, HALF, 16_383, 9)  # an old map
    tickets = [client.send("RANDOMKEY") for _ in range(10)]
    cluster.run()
    monkeypatch.undo()
    cluster.pass_ms(500)
    router.learn(0, 0, 16_383, 10)
    cluster.pass_ms(100)
    assert {client.replies[ticket][:2] for ticket in tickets} == {b"$2", b"$3"}


def test_a_transaction_does_not_count_an_expired_key_that_it_has_replaced():
    cluster = Cluster(size=1, shards=2)
    client = Client(cluster, 1)
    client.ask("SET", "key", "old", "PX", "5")
    cluster.clock.us += 6_000
    assert client.transact("SET key new", "DBSIZE") == b"*2\r\n+OK\r\n:1\r\n"
