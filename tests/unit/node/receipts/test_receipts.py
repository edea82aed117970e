"""A write that gets no reply is sent again, takes effect once, and is answered as if nothing had happened."""

import pytest

from quoit.base import limits
from quoit.base.slots import slot_of
from quoit.node.frames import Frame, encode_frame
from quoit.node.numbering import Claim, Counted
from quoit.node.services.participant import Granted
from quoit.shard import forgetting
from quoit.shard.receipts import receipts_range
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, another_leaders_shard, key_in
from tests.unit.node.splits.test_splitting import HALF, keys, merge, split

OK = b"+OK\r\n"
NIL = b"$-1\r\n"


def total(cluster, name):
    return sum(node.counters[name] for node in cluster.nodes.values())


def lose_replies(cluster, to):
    """Nothing that clients of node `to` are answered arrives there."""

    def edit(source, target, frame):
        if target == to:
            frame.replies = []
        return frame

    cluster.edit = edit


def count(client, number, **more):
    """The client counts its commands, and the next one has this number."""
    client.session.numbering = Counted(Claim(b"a-client", number, **more), client.ticket + 1)


@pytest.fixture
def cluster():
    return Cluster()


@pytest.mark.parametrize(
    "words",
    [("INCR", "n"), ("GETDEL", "n"), ("EVAL", "return redis.call('INCR', KEYS[1])", "1", "n")],
)
def test_a_write_whose_reply_was_lost_with_its_connection_counts_once(cluster, words):
    client, leader = Client(cluster, cluster.follower()), cluster.leader()
    client.ask("SET", "n", "1")
    lose_replies(cluster, client.number)
    ticket = client.send(*words)
    cluster.run()
    cluster.edit = None
    cluster.disconnect(client.number, leader)
    cluster.connect(client.number, leader)
    cluster.pass_ms(100)
    assert client.replies[ticket] == (b"$1\r\n1\r\n" if words[0] == "GETDEL" else b":2\r\n")
    assert client.ask("GET", "n") == (NIL if words[0] == "GETDEL" else b"$1\r\n2\r\n")
    assert total(cluster, "writes_recognized") == 1
    assert cluster.idle()


@pytest.mark.parametrize(
    ("put", "take"), [("HSET k f", "HGETDEL k FIELDS 1 f"), ("SET k", "GETSET k new")]
)
def test_the_only_copy_of_a_large_value_survives_a_lost_reply(cluster, put, take):
    client, leader = Client(cluster, cluster.follower()), cluster.leader()
    client.ask(*put.split(), "x" * 100_000)
    lose_replies(cluster, client.number)
    ticket = client.send(*take.split())
    cluster.run()
    cluster.edit = None
    cluster.disconnect(client.number, leader)
    cluster.connect(client.number, leader)
    cluster.pass_ms(100)
    assert client.replies[ticket].count(b"x") == 100_000


def test_a_write_survives_its_leader(cluster):
    """It is committed, but the leader ends before it can say so."""
    old = cluster.leader()
    client = Client(cluster, cluster.follower())
    cluster.cut = {(old, client.number)}
    ticket = client.send("INCR", "n")
    cluster.run()
    cluster.stop(old)
    cluster.cut = set()
    cluster.pass_ms(1_500)
    assert client.replies[ticket] == b":1\r\n"
    assert client.ask("INCR", "n") == b":2\r\n"
    assert cluster.idle()


def test_a_write_that_was_never_committed_runs_at_the_next_leader(cluster):
    old = cluster.leader()
    client = Client(cluster, cluster.follower())
    cluster.cut = {(old, other) for other in cluster.followers()}
    ticket = client.send("INCR", "n")
    cluster.run()
    cluster.stop(old)
    cluster.cut = set()
    cluster.pass_ms(1_500)
    assert client.replies[ticket] == b":1\r\n"
    assert total(cluster, "writes_recognized") == 0
    assert cluster.idle()


def test_a_write_that_changed_nothing_keeps_its_reply_if_it_comes_again(cluster):
    """Otherwise its original could still arrive and change something."""
    client, leader = Client(cluster, cluster.follower()), cluster.leader()
    client.ask("SET", "a", "1")
    originals = []

    def delay(source, target, frame):
        if frame.forwards and not originals:
            originals.append(encode_frame(Frame(forwards=frame.forwards)))
            frame.forwards = []
        return frame

    cluster.edit = delay
    ticket = client.send("SET", "a", "2", "NX")
    cluster.run()
    cluster.disconnect(client.number, leader)
    cluster.connect(client.number, leader)
    cluster.pass_ms(100)
    assert client.replies[ticket] == NIL
    Client(cluster, leader).ask("DEL", "a")
    cluster.nodes[leader].on_frame(client.number, originals[0])
    cluster.run()
    assert client.ask("GET", "a") == NIL


def test_a_transaction_over_several_shards_counts_once():
    cluster = Cluster(shards=4)
    far = another_leaders_shard(cluster)
    one, other = key_in(cluster, 0), key_in(cluster, far)
    home, leader = cluster.leader(0), cluster.leader(far)
    client = Client(cluster, next(node for node in cluster.nodes if node not in (home, leader)))
    lose_replies(cluster, client.number)
    ticket = client.send_exec(f"INCR {one}", f"INCR {other}")
    cluster.pass_ms(50)
    cluster.edit = None
    for node in (home, leader):
        cluster.disconnect(client.number, node)
        cluster.connect(client.number, node)
    cluster.pass_ms(500)
    assert client.replies[ticket] == b"*2\r\n:1\r\n:1\r\n"
    assert client.ask("MGET", one, other) == b"*2\r\n$1\r\n1\r\n$1\r\n1\r\n"
    assert cluster.idle()


def test_a_client_sends_a_write_again_through_another_node(cluster):
    first, second = (Client(cluster, number) for number in (cluster.leader(), cluster.follower()))
    count(first, 7)
    assert first.ask("INCR", "n") == b":1\r\n"
    count(second, 7, again=1)
    assert second.ask("INCR", "n") == b":1\r\n"
    assert second.ask("INCR", "n") == b":2\r\n"
    assert cluster.idle()


def test_a_pipeline_comes_again_as_a_whole(cluster):
    """Its reads return what they saw, although later writes of the pipeline have changed it."""
    first, second = (Client(cluster, number) for number in (cluster.leader(), cluster.follower()))
    words = [("GET", "a"), ("SET", "a", "1", "NX"), ("GET", "a"), ("GETDEL", "a"), ("EXISTS", "a")]
    replies = []
    for client, again in ((first, 0), (second, len(words))):
        count(client, 3, depth=len(words), again=again)
        tickets = [client.send(*one) for one in words]
        cluster.run()
        replies.append([client.replies[ticket] for ticket in tickets])
    assert replies == [[NIL, OK, b"$1\r\n1\r\n", b"$1\r\n1\r\n", b":0\r\n"]] * 2
    assert second.ask("GET", "a") == NIL


def test_only_the_rest_of_a_pipeline_runs_when_it_comes_again(cluster):
    first, second = (Client(cluster, number) for number in (cluster.leader(), cluster.follower()))
    count(first, 0, depth=4)
    assert [first.ask("INCR", "n") for _ in range(2)] == [b":1\r\n", b":2\r\n"]
    count(second, 0, depth=4, again=4)
    tickets = [second.send("INCR", "n") for _ in range(4)]
    cluster.run()
    assert [second.replies[ticket] for ticket in tickets] == [b":%d\r\n" % n for n in (1, 2, 3, 4)]


def test_an_original_that_arrives_after_its_repetition_does_not_run(cluster):
    first, second = (Client(cluster, number) for number in (cluster.leader(), cluster.follower()))
    count(second, 1, again=1)
    assert second.ask("INCR", "n") == b":1\r\n"
    count(first, 1)
    assert first.ask("INCR", "n").startswith(b"-UNKNOWN")
    assert first.ask("GET", "n") == b"$1\r\n1\r\n"


@pytest.mark.parametrize("is_far", [False, True])
def test_an_exec_that_comes_again_without_its_watched_keys_finds_its_receipt(is_far):
    """Otherwise it fails, and the program begins its transaction once more."""
    cluster = Cluster(shards=4)
    far = another_leaders_shard(cluster)
    key = key_in(cluster, far)
    watched = key_in(cluster, 0) if is_far else key
    first, second = Client(cluster, cluster.leader(0)), Client(cluster, cluster.leader(far))
    first.watch(watched.encode())
    count(first, 8)
    assert first.transact(f"INCR {key}") == b"*1\r\n:1\r\n"
    count(second, 8, again=1, watched=1)
    assert second.transact(f"INCR {key}") == b"*1\r\n:1\r\n"
    assert second.ask("GET", key) == b"$1\r\n1\r\n"


@pytest.mark.slow
def test_replicas_forget_receipts_together(cluster, monkeypatch):
    monkeypatch.setattr(forgetting, "FORGET_MS", 1_000)
    client = Client(cluster, cluster.follower())
    client.ask("SET", "a", "1")
    cluster.pass_ms(100)
    kept = [len(list(engine.scan(*receipts_range(0)))) for engine in cluster.engines.values()]
    assert kept == [1, 1, 1]
    cluster.pass_ms(1_100)
    Client(cluster, cluster.leader()).ask("SET", "b", "1")
    cluster.pass_ms(100)
    kept = [len(list(engine.scan(*receipts_range(0)))) for engine in cluster.engines.values()]
    assert kept == [0, 0, 0]


@pytest.mark.slow
def test_a_write_is_recognized_after_its_shard_has_split_and_merged():
    cluster = Cluster()
    key = next(key for key in keys() if slot_of(key.encode()) >= HALF)
    client = Client(cluster, cluster.leader())
    count(client, 5)
    assert client.ask("INCR", key) == b":1\r\n"
    split(cluster)
    for shard in (1, 0):
        again = Client(cluster, cluster.leader(shard))
        count(again, 5, again=1)
        assert again.ask("INCR", key) == b":1\r\n"
        if shard:
            merge(cluster)
    assert client.ask("GET", key) == b"$1\r\n1\r\n"


def test_a_command_that_waited_before_the_client_began_a_pipeline_is_not_a_part_of_it():
    numbering = Counted(Claim(b"a-client", 7, depth=3, again=3), 20)
    before, first = (numbering.once(ticket, write=True) for ticket in (19, 20))
    assert (before.number, before.is_kept, before.is_again) == (6, False, False)
    assert (first.number, first.is_kept, first.is_again) == (7, True, True)


@pytest.mark.slow
def test_a_transaction_whose_only_keys_are_watched_in_several_shards_counts_once():
    cluster = Cluster(shards=4)
    node = min(set(cluster.nodes) - {cluster.leader(1), cluster.leader(2)})
    client = Client(cluster, node)
    client.watch(key_in(cluster, 1).encode(), key_in(cluster, 2).encode())
    lose_replies(cluster, node)
    ticket = client.send_exec(f"EVAL return(redis.call('INCR','{key_in(cluster, 1, 'n')}')) 0")
    cluster.pass_ms(20)
    assert ticket not in client.replies
    cluster.edit = None
    for peer in sorted(set(cluster.nodes) - {node}):
        cluster.disconnect(node, peer)
        cluster.connect(node, peer)
    cluster.pass_ms(200)
    assert client.replies[ticket] == b"*1\r\n:1\r\n"


@pytest.mark.slow
def test_a_transaction_that_begins_with_a_flush_finds_its_home_after_a_change_of_leader(cluster):
    split(cluster)
    first, node = cluster.leader(0), cluster.follower(0)
    cluster.nodes[cluster.leader(1)].replicas[1].core.transfer(node, cluster.clock.us)
    cluster.pass_ms(50)
    client, letters = Client(cluster, node), HeldLetters(cluster, Granted)
    ticket = client.send_exec("FLUSHDB", f"SET {key_in(cluster, 1)} 1")
    cluster.run()
    client.node.replicas[1].core.transfer(first, cluster.clock.us)
    cluster.pass_ms(50)
    assert cluster.leader(1) == first
    letters.release()
    cluster.pass_ms(100)
    assert client.replies[ticket] == b"*2\r\n+OK\r\n+OK\r\n"


@pytest.mark.parametrize("again", [0, 2])
def test_an_error_that_only_begins_like_a_refusal_is_an_ordinary_reply(again):
    cluster = Cluster(shards=2)
    client, create = Client(cluster, 1), ("XGROUP", "CREATE", "s", "g", "$", "MKSTREAM")
    client.ask(*create)
    count(client, 8, depth=2, again=again)
    ticket = client.send(*create)
    assert client.ask("MSET", key_in(cluster, 0), "1", key_in(cluster, 1), "2") == OK
    assert client.replies[ticket].startswith(b"-BUSYGROUP")


def test_a_reply_that_does_not_fit_beside_its_changes_is_not_kept(monkeypatch):
    cluster = Cluster()
    first, second = Client(cluster, 1), Client(cluster, 2)
    first.ask("SET", "key", "a" * 5000)
    monkeypatch.setattr(limits, "ENTRY_BYTES_MAX", 13_000)
    count(first, 1)
    count(second, 1, again=1)
    assert b"a" * 5000 in first.ask("GETSET", "key", "b" * 9000)
    assert second.ask("GETSET", "key", "b" * 9000).startswith(b"-UNKNOWN this was applied")


@pytest.mark.parametrize("spans", [False, True])
def test_a_write_that_returns_a_set_in_resp3_counts_once(spans):
    cluster = Cluster(shards=4)
    key, far = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    script = "redis.setresp(3) return redis.call('SPOP', KEYS[1], 2)"
    words = ("EVAL", script, "2", key, far) if spans else ("SPOP", key, "2")
    Client(cluster, 1).ask("SADD", key, *"abcdef")
    replies = []
    for again in (0, 1):
        client = Client(cluster, 1 + again)
        client.session.proto = 3
        count(client, 1, again=again)
        replies.append(client.ask(*words))
    assert replies[0].startswith(b"~2\r\n")
    assert replies[1] == replies[0]
    assert Client(cluster, 1).ask("SCARD", key) == b":4\r\n"


def test_a_repeated_pipeline_gets_the_set_that_it_has_read_and_deleted(cluster):
    Client(cluster, 1).ask("SADD", "set", "a")
    for again in (0, 2):
        client = Client(cluster, 1)
        client.session.proto = 3
        count(client, 1, depth=2, again=again)
        client.send("SMEMBERS", "set")
        client.ask("DEL", "set")
        assert client.replies == {1: b"~1\r\n$1\r\na\r\n", 2: b":1\r\n"}


def test_a_long_pipeline_displaces_no_job_of_a_client_that_has_sent_a_pipeline_earlier(
    cluster, monkeypatch
):
    monkeypatch.setattr("quoit.shard.forgetting.LARGE_BYTES_MAX", 20_000)
    worker, reader = Client(cluster, cluster.follower()), Client(cluster, cluster.leader())
    worker.send("RPUSH", "q", "job" * 700)
    worker.ask("SET", "large", "x" * 2000)
    lose_replies(cluster, worker.number)
    ticket = worker.send("LPOP", "q")
    count(reader, 1, depth=30)
    for _ in range(30):
        reader.ask("GET", "large")
    cluster.edit = None
    cluster.disconnect(worker.number, reader.number)
    cluster.connect(worker.number, reader.number)
    cluster.pass_s(1)
    assert b"job" in worker.replies[ticket]


@pytest.mark.parametrize("level", [8, 9])
def test_nothing_remains_of_a_client_whose_element_has_gone_back(cluster, monkeypatch, level):
    """At level 8, the push lowers the number in the pop's receipt."""
    monkeypatch.setattr(forgetting, "FORGET_MS", 1_000)
    monkeypatch.setattr(forgetting, "LASTING_MS", 0)
    for node in cluster.nodes.values():
        node.commands.level = node.replicas[0].runner.context.level = level
    producer, worker = Client(cluster, cluster.leader()), Client(cluster, cluster.follower())
    producer.ask("RPUSH", "queue", "job")
    count(worker, 5)
    worker.send("BLPOP", "queue", "0")
    cluster.slow.add((producer.number, worker.number))
    cluster.run()
    assert producer.ask("LLEN", "queue") == b":0\r\n"
    worker.node.commands.close_session(worker.session)
    cluster.release()
    for length in (2, 3):
        cluster.pass_ms(1_100, tick_ms=50)
        assert producer.ask("RPUSH", "queue", "another") == b":%d\r\n" % length
    cluster.pass_ms(100)
    for number, node in cluster.nodes.items():
        assert not list(cluster.engines[number].scan(*receipts_range(0)))
        assert not node.replicas[0].receipts._newest
