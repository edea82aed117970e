"""Documented limits of blocking commands and repeated reads: what still holds, and that the remedies work."""

from collections import Counter

import pytest

from quoit.base import limits
from quoit.node.leaders import Leaders
from quoit.node.services.participant import End, Lock
from tests.unit.node.blocking.test_waiting import pair
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, another_leaders_shard, key_in
from tests.unit.node.receipts.test_receipts import count


@pytest.mark.parametrize("after", ["$", "1-1"])
def test_only_a_reader_that_names_an_id_gets_what_is_added_before_it_has_its_locks(after):
    cluster = Cluster(shards=4)
    near, far = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    reader, writer = Client(cluster, cluster.leader(0)), Client(cluster, 1)
    writer.ask("XADD", far, "1-1", "field", "old")
    locks = HeldLetters(cluster, Lock)
    reader.ask("XREAD", "BLOCK", "0", "STREAMS", near, far, after, after)
    assert writer.ask("XADD", far, "2-1", "field", "early")
    locks.release()
    writer.ask("XADD", far, "3-1", "field", "late")
    cluster.pass_ms(50)
    got = [value for value in (b"old", b"early", b"late") if value in reader.replies[1]]
    assert got == [b"late" if after == "$" else b"early"]


@pytest.mark.parametrize("line", ["DEL q", "RENAME q r"])
def test_a_pop_waits_on_if_its_key_is_removed_right_after_a_push(line):
    cluster = Cluster()
    worker, other = Client(cluster, cluster.follower()), Client(cluster, cluster.leader())
    worker.ask("BLPOP", "q", "0")
    other.send("RPUSH", "q", "first")
    assert other.ask(*line.split()) in (b":1\r\n", b"+OK\r\n")
    assert not worker.replies
    assert (b"first" in other.ask("LRANGE", "r", "0", "-1")) == line.startswith("RENAME")
    other.ask("RPUSH", "q", "second")
    assert worker.replies == {1: pair("q", "second")}


@pytest.mark.parametrize("line", ["LPOP q 3", "BLMPOP 0 1 q LEFT COUNT 3"])
@pytest.mark.parametrize("at_leader", [False, True])
def test_a_pop_that_is_too_large_to_be_forwarded_says_so_and_runs_once(
    monkeypatch, line, at_leader
):
    monkeypatch.setattr(limits, "FRAME_BYTES_SOFT", 50_000)
    monkeypatch.setattr(limits, "FORWARDED_REPLY_BYTES_MAX", 100_000)
    cluster = Cluster()
    client = Client(cluster, cluster.leader() if at_leader else cluster.follower())
    for name in "abcde":
        client.ask("RPUSH", "q", name.ljust(40_000))
    reply = client.ask(*line.split())
    if at_leader:
        assert reply.split()[-5::2] == [b"a", b"b", b"c"]
    else:
        assert reply.startswith(b"-UNKNOWN this was applied")
    cluster.pass_s(1)
    assert client.ask("LPOP", "q", "2").split()[2::2] == [b"d", b"e"]
    assert cluster.idle()


@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize(
    ("read", "runs_again"),
    [
        ("KEYS *", True),
        ("SCAN 0", True),
        ("DBSIZE", True),
        ("XREAD BLOCK 10 STREAMS s 0", True),
        ("XREAD STREAMS s 0", False),
        ("XRANGE s - +", False),
    ],
)
def test_a_repeated_read_sees_later_writes_only_if_it_runs_again_outside_a_transaction(
    read, runs_again, in_transaction
):
    cluster = Cluster(shards=2)
    Client(cluster, 1).ask("XADD", "s", "1-1", "field", "value")
    first, second = Client(cluster, 1), Client(cluster, 2)
    depth = 1 if in_transaction else 2
    for client, again in ((first, 0), (second, depth)):
        count(client, 1, depth=depth, again=again)
        if in_transaction:
            client.send_exec(read, "DEL s")
        else:
            client.send(*read.split())
            client.send("DEL", "s")
        cluster.pass_ms(50)
        assert client.replies[depth].endswith(b":1\r\n")
    assert (first.replies != second.replies) == (runs_again and not in_transaction)


def test_a_line_waits_until_the_second_key_of_its_first_command_is_unlocked():
    cluster = Cluster(shards=4)
    shard = another_leaders_shard(cluster)
    a, b = key_in(cluster, shard, "a"), key_in(cluster, shard, "b")
    first, second, other = (Client(cluster, cluster.leader(shard)) for _ in range(3))
    first.ask("BLPOP", a, b, "0")
    second.ask("BLPOP", a, "0")
    ends = HeldLetters(cluster, End)
    Client(cluster, cluster.leader(0)).ask("DEL", key_in(cluster, 0), b)
    other.send("RPUSH", a, "x", "y")
    cluster.pass_s(2)
    assert other.replies and not second.replies
    ends.release()
    assert [first.replies, second.replies] == [{1: pair(a, "x")}, {1: pair(a, "y")}]


def test_a_pop_behind_another_times_out_before_its_node_hears_of_a_push():
    cluster = Cluster()
    first, second = (Client(cluster, cluster.follower()) for _ in range(2))
    first.ask("BLPOP", "q", "0")
    cluster.slow.add((cluster.leader(), first.number))
    assert Client(cluster, cluster.leader()).ask("RPUSH", "q", "x", "y") == b":2\r\n"
    second.send("BLPOP", "q", "0.02")
    cluster.pass_ms(60)
    cluster.release()
    assert second.replies == {1: b"*-1\r\n"}
    assert second.ask("BLPOP", "q", "0") == pair("q", "y")


@pytest.fixture
def crowded(monkeypatch):
    """A cluster, and clients of a follower that wait for more keys than the queue to a peer can take."""
    monkeypatch.setattr(limits, "PEER_QUEUE_BYTES_MAX", 64_000)
    cluster = Cluster()
    follower = cluster.followers()[-1]
    clients = {str(number).ljust(2_000): Client(cluster, follower) for number in range(40)}
    for key, client in clients.items():
        client.ask("BLPOP", key, "0")
    return cluster, follower, clients


def push_to_all(cluster, node, keys):
    for key in keys:
        assert Client(cluster, node).ask("RPUSH", key, "x") == b":1\r\n"


def count_served(clients):
    return sum(client.replies == {1: pair(key, "x")} for key, client in clients.items())


@pytest.mark.slow
@pytest.mark.parametrize("event", ["reconnection", "outage", "handover", "repetition"])
def test_the_keys_of_waiting_clients_never_fill_the_queue_to_a_peer(crowded, monkeypatch, event):
    cluster, follower, clients = crowded
    leader, deliver, sent = cluster.leader(), cluster.deliver, Counter()

    def count(source, target, payload):
        sent[source, target, cluster.clock.us] += len(payload)
        deliver(source, target, payload)

    monkeypatch.setattr(cluster, "deliver", count)
    if event == "handover":
        assert cluster.move_leader() != follower
    elif event != "repetition":
        cluster.disconnect(follower, leader)
        cluster.pass_s(8 if event == "outage" else 0)
        cluster.connect(follower, leader)
    cluster.pass_s(6)
    assert max(sent.values()) < limits.PEER_QUEUE_BYTES_MAX // 2
    push_to_all(cluster, cluster.leader(), clients)
    assert count_served(clients) == len(clients)


@pytest.mark.slow
def test_a_full_connection_gets_further_keys_only_when_it_has_drained(crowded):
    cluster, follower, _ = crowded
    leader = cluster.leader()
    cluster.slow = {(follower, leader)}
    cluster.nodes[follower].on_busy(leader, True)

    def queued():
        return sum(len(payload) for _, _, payload in cluster.waiting)

    cluster.pass_s(12)
    before = queued()
    assert before < limits.PEER_QUEUE_BYTES_MAX // 4
    cluster.nodes[follower].on_drained(leader)
    cluster.pass_ms(250)
    assert queued() > before + 4_000


@pytest.mark.slow
def test_each_line_gets_its_turn_although_the_node_has_to_ask_again_and_again(crowded):
    cluster, follower, clients = crowded
    leader = cluster.leader()
    cluster.disconnect(follower, leader)
    last = list(clients)[-1]
    push_to_all(cluster, leader, [last])
    for _ in clients:
        cluster.connect(follower, leader)
        cluster.pass_ms(100)
    assert count_served(clients) == 1


@pytest.mark.slow
def test_commands_that_writes_wake_in_vain_do_not_keep_another_from_a_new_leader(monkeypatch):
    monkeypatch.setattr(limits, "PEER_QUEUE_BYTES_MAX", 64_000)
    cluster, node = Cluster(4, shards=3, founders=(1, 2, 3)), 4
    old, key = cluster.leader(), key_in(cluster, 0)
    others = [shard for shard in (1, 2) if cluster.leader(shard) != old]
    writers = {shard: Client(cluster, cluster.leader(shard)) for shard in others}
    streams = [{shard: key_in(cluster, shard, name * 4_100) for shard in others} for name in "abcd"]
    for group in streams:
        for stream in group.values():
            Client(cluster, node).ask("XREAD", "BLOCK", "0", "STREAMS", stream, "9" * 15)
    waiter = Client(cluster, node)
    waiter.ask("BLPOP", key, "0")

    def write(groups):
        cluster.clock.us += 50_000
        for one in cluster.nodes.values():
            one.tick()
        for group in groups:
            for shard, stream in group.items():
                writers[shard].send("XADD", stream, "MAXLEN", "1", "*", "a", "b")
        cluster.step()

    # The streams begin one after the other, so that some reader looks at any time.
    for begun in range(10):
        write(streams[:begun])
    cluster.cut = {link for other in cluster.nodes for link in ((old, other), (other, old))}
    while not (new := [one for one in (1, 2, 3) if one != old and 0 in cluster.nodes[one].serving]):
        write(streams)
    Client(cluster, new[0]).send("RPUSH", key, "x")
    for _ in range(40):
        write(streams)
    assert waiter.replies == {1: pair(key, "x")}


@pytest.mark.slow
def test_a_command_that_waits_for_its_turn_does_not_check_its_shards_once_for_each_key(monkeypatch):
    cluster, keys = Cluster(shards=3), 50
    for name in "abcd":
        Client(cluster, 1).ask("BLPOP", *(f"{name}{number}" for number in range(keys)), "0")
    monkeypatch.setattr(limits, "PEER_QUEUE_BYTES_MAX", 12_000)
    for peer in (2, 3):
        cluster.disconnect(1, peer)
        cluster.connect(1, peer)
    checks, check = [], Leaders.first_unreachable
    monkeypatch.setattr(
        Leaders, "first_unreachable", lambda *args: checks.append(1) or check(*args)
    )
    cluster.members[1].waiting.tick(cluster.clock.us)
    assert 0 < len(checks) < keys
