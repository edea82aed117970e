"""A read is never answered with a later write of its own session, whatever becomes of the two."""

import pytest

from quoit.base import limits
from quoit.data.scripts.cache import TURN_US, digest
from quoit.node.dispatcher import UNKNOWN
from quoit.node.services.participant import End
from tests.unit.node.disk.test_full_disk import fill
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, key_in
from tests.unit.node.receipts.test_receipts import count
from tests.unit.node.splits.test_splitting import HALF, merge, split, split_before_arrival

OK = b"+OK\r\n"
NIL = b"$-1\r\n"
ONE = b"$1\r\n1\r\n"
TWO = b"$1\r\n2\r\n"


@pytest.fixture
def under_way():
    """(cluster, client, read, write): both ran on the leader; its answers have not arrived yet."""
    cluster = Cluster(receipts=False)
    leader = cluster.leader()
    client = Client(cluster, cluster.follower())
    cluster.slow = {(leader, client.number)}
    read, write = client.send("GET", "a"), client.send("SET", "a", "1")
    cluster.run()
    assert not client.replies
    return cluster, client, read, write


def hand_over(cluster, client):
    """Another node leads, and the client's node knows."""
    old = cluster.leader()
    new = next(one for one in cluster.followers() if one != client.number)
    cluster.nodes[old].serving[0].core.transfer(new, cluster.clock.now_us())
    cluster.run()
    cluster.pass_ms(20)
    assert client.node.commands.leader_of(0) == cluster.leader() == new


def test_a_read_with_a_write_behind_it_is_not_asked_of_a_new_leader(under_way):
    cluster, client, read, write = under_way
    hand_over(cluster, client)
    cluster.pass_ms(100)
    cluster.release()
    cluster.pass_ms(100)
    assert (client.replies[read], client.replies[write]) == (NIL, OK)
    assert cluster.idle()


def test_a_read_without_one_is_asked_of_a_new_leader_at_once(under_way):
    cluster, client, read, write = under_way
    other = Client(cluster, client.number)
    last = client.send("GET", "a")
    alone = other.send("GET", "a")
    cluster.run()
    hand_over(cluster, client)
    cluster.pass_ms(50)
    assert other.replies[alone] == ONE
    assert not client.replies
    cluster.release()
    cluster.pass_ms(100)
    assert [client.replies[one] for one in (read, write, last)] == [NIL, OK, ONE]


@pytest.mark.parametrize("how", ["connection", "time", "leader"])
def test_a_read_whose_later_write_has_no_outcome_is_refused(under_way, how):
    """The write was applied; asked again, the read would see it."""
    cluster, client, read, write = under_way
    last = client.send("GET", "a")
    cluster.run()
    leader = cluster.leader()
    if how == "connection":
        cluster.disconnect(client.number, leader)
        cluster.connect(client.number, leader)
    elif how == "time":
        cluster.edit = lambda source, target, frame: _unanswered(frame, target == client.number)
        cluster.release()
        cluster.pass_ms(3_900)
        assert not client.replies
        cluster.edit = None
        cluster.pass_ms(100)
    else:
        hand_over(cluster, client)
        cluster.pass_ms(700)
    cluster.release()
    cluster.pass_ms(100)
    assert client.replies[read].startswith(b"-CLUSTERDOWN shard 0 did not answer in time")
    assert client.replies[write].startswith(b"-UNKNOWN maybe applied")
    assert client.replies[last] == ONE
    assert cluster.idle()


def _unanswered(frame, wanted):
    if wanted:
        frame.replies, frame.refused = [], []
    return frame


@pytest.mark.parametrize("remote", [False, True])
def test_a_read_in_a_batch_without_an_outcome_is_refused(remote):
    """The batch has reached the others, but the leader never hears of it; the next one agrees on it."""
    cluster = Cluster(outcome_wait_us=200_000, receipts=False)
    leader = cluster.leader()
    client = Client(cluster, cluster.follower() if remote else leader)
    for number in cluster.nodes:
        # The client's own node waits for longer.
        if number != leader:
            cluster.nodes[number].commands.outcome_wait_us = 4_000_000
    cluster.held = set(cluster.followers())
    tickets = [client.send(*one) for one in (("SET", "a", "1"), ("GET", "a"), ("SET", "a", "2"))]
    cluster.run()
    cluster.pass_ms(300)
    assert client.replies[tickets[0]].startswith(b"-UNKNOWN maybe applied")
    assert client.replies[tickets[1]].startswith(b"-CLUSTERDOWN shard 0 did not answer in time")
    assert client.replies[tickets[2]].startswith(b"-UNKNOWN maybe applied")
    cluster.held = set()
    cluster.pass_ms(500)
    assert client.ask("GET", "a") == TWO
    assert cluster.idle()


@pytest.mark.parametrize("read", ["EXISTS b", "DBSIZE", "KEYS b", "RANDOMKEY", "SCAN 0"])
def test_a_read_sees_what_an_earlier_one_of_its_client_saw(read):
    """The first one joins a batch, and may see another client's write that is not committed yet."""
    cluster = Cluster(size=1)
    client, other = Client(cluster, 1), Client(cluster, 1)
    cluster.held = {1}
    client.send("SET", "a", "1")
    cluster.run()
    other.send("SET", "b", "1")
    cluster.run()
    first = client.send(*read.split())
    cluster.run()
    cluster.persist(1)
    cluster.run()
    assert client.replies[1] == OK
    last = client.send("GET", "b")
    cluster.run()
    cluster.held = set()
    cluster.run()
    assert b"b\r\n" in client.replies[first] or client.replies[first] in (b":1\r\n", b":2\r\n")
    assert client.replies[last] == ONE
    assert cluster.idle()


def test_a_read_does_not_come_again_after_a_write_whose_outcome_its_leader_does_not_know():
    """The write comes again, too, but its first attempt may have been applied."""
    cluster = Cluster()
    client, leader = Client(cluster, cluster.follower()), cluster.leader()

    def lose(source, target, frame):
        if target == client.number:
            frame.replies = [(one, UNKNOWN) for one, reply in frame.replies if reply == OK]
        return frame

    cluster.edit = lose
    read, write = client.send("GET", "a"), client.send("SET", "a", "1")
    cluster.run()
    cluster.disconnect(client.number, leader)
    cluster.connect(client.number, leader)
    cluster.run()
    cluster.edit = None
    cluster.pass_ms(2_000)
    assert client.replies[read].startswith(b"-CLUSTERDOWN")
    assert client.replies[write].startswith((OK, b"-UNKNOWN maybe applied"))
    assert client.ask("GET", "a") == ONE


@pytest.mark.parametrize("words", [("SCAN", "0"), ("RANDOMKEY",)])
@pytest.mark.parametrize("node", [1, 2, 3])
def test_a_command_that_asks_one_shard_after_the_other_sees_no_later_write(words, node):
    cluster = Cluster(shards=4)
    key, client = key_in(cluster, 3), Client(cluster, node)
    for _ in range(5):
        client.ask("SET", key, "v")
        ticket = client.send(*words)
        client.ask("DEL", key)
        assert key.encode() in client.replies[ticket]


@pytest.mark.slow
@pytest.mark.parametrize("words", [("SCAN", str(HALF << 32)), ("RANDOMKEY",)])
def test_a_command_whose_shard_was_merged_sees_no_later_write(words):
    cluster = Cluster()
    split(cluster)
    key, client = key_in(cluster, 1), Client(cluster, 1)
    client.ask("SET", key, "v")
    # The commands wait at the client's node, because the client does not read its replies.
    client.send_watch(key)
    client.session.blocked = True
    read = client.send(*words)
    client.send("DEL", key)
    merge(cluster)
    client.session.blocked = False
    cluster.pass_ms(100)
    assert key.encode() in client.replies[read]
    assert cluster.idle()


@pytest.mark.parametrize(
    ("read", "reply"), [("DBSIZE", b":1\r\n"), ("KEYS b", b"*1\r\n$1\r\nb\r\n")]
)
def test_a_command_on_all_keys_sees_no_later_write_although_its_shard_splits(read, reply):
    cluster = Cluster()
    client = Client(cluster, cluster.follower())
    client.ask("SET", "b", "v")
    ticket = client.send(*read.split())
    client.send("DEL", "b")
    split_before_arrival(cluster, client)
    assert client.replies[ticket] == reply
    assert cluster.idle()


@pytest.mark.parametrize("shards", [1, 2])
@pytest.mark.parametrize(
    ("read", "reply"), [("DBSIZE", b":1\r\n"), ("KEYS b", b"*1\r\n$1\r\nb\r\n")]
)
def test_a_parked_command_on_all_keys_sees_no_later_write_after_a_split(read, reply, shards):
    cluster = Cluster(shards=shards)
    client = Client(cluster, next(one for one, node in cluster.nodes.items() if not node.serving))
    client.ask("SET", "b", "v")
    client.send_watch("b")
    ticket = client.send(*read.split())
    client.send("DEL", "b")
    client.session.blocked = True
    cluster.run()
    client.session.blocked = False
    split_before_arrival(cluster, client, HALF // 2, child=2)
    assert client.replies[ticket] == reply
    assert cluster.idle()


def test_a_function_can_be_called_right_behind_its_load_although_the_only_shard_splits():
    cluster = Cluster()
    client = Client(cluster, cluster.follower())
    library = "#!lua name=lib\nredis.register_function('f', function() return 7 end)"
    client.send("FUNCTION", "LOAD", library)
    ticket = client.send("FCALL", "f", "1", "b")
    split_before_arrival(cluster, client)
    assert client.replies[ticket] == b":7\r\n"
    assert cluster.idle()


def send_while_parked(cluster, client, send):
    """The commands that `send` sends wait at the client's node until the only shard has split."""
    client.send_watch("b")
    ticket = send()
    client.session.blocked = True
    split(cluster)
    client.session.blocked = False
    cluster.pass_ms(100)
    return client.replies[ticket]


@pytest.mark.parametrize("leads", [True, False])
@pytest.mark.parametrize("flush", ["FLUSHDB", "FLUSHALL"])
def test_a_parked_flush_deletes_no_later_write_although_the_only_shard_splits(flush, leads):
    cluster = Cluster()
    client = Client(cluster, cluster.leader() if leads else cluster.follower())

    def send():
        client.send(flush)
        return client.send("SET", "a", "1")

    assert send_while_parked(cluster, client, send) == OK
    assert client.ask("GET", "a") == ONE
    assert cluster.idle()


def test_a_counted_function_load_stays_before_its_call_although_the_only_shard_splits():
    cluster = Cluster()
    client = Client(cluster, cluster.follower())
    count(client, 1, depth=3)

    def send():
        library = "#!lua name=lib\nredis.register_function('f', function() return 7 end)"
        client.send("FUNCTION", "LOAD", library)
        return client.send("FCALL", "f", "1", "a")

    assert send_while_parked(cluster, client, send) == b":7\r\n"
    assert cluster.idle()


def test_a_dbsize_for_the_led_shards_sees_no_later_write_while_it_waits_for_a_leader():
    cluster = Cluster(shards=2)
    client = Client(cluster, cluster.leader(0))
    client.session.led_only = True
    commands = client.node.commands
    commands.leader_of = lambda shard: 0 if shard == 1 else commands.leaders.of(shard)
    ticket = client.send("DBSIZE")
    write = client.send("SET", "b", "1")
    cluster.pass_ms(50)
    commands.leader_of = commands.leaders.of
    cluster.pass_ms(50)
    assert (client.replies[ticket], client.replies[write]) == (b":0\r\n", OK)
    assert cluster.idle()


def test_a_write_does_not_overtake_an_orphan_whose_key_has_moved_to_a_new_shard():
    cluster = Cluster()
    old, others = cluster.leader(), cluster.followers()
    client = Client(cluster, old)
    for other in others:
        cluster.disconnect(old, other)
    first = client.send("SET", "a", "1")
    while not any(0 in cluster.nodes[other].serving for other in others):
        cluster.pass_ms(10)
    new = next(other for other in others if 0 in cluster.nodes[other].serving)
    assert cluster.members[new].splitting.begin(0, HALF, 1, 0) == ""
    cluster.settle()
    cluster.pass_ms(300)
    # The old leader hears of the new shard before its own log tells what became of the write.
    cluster.held = {old}
    for other in others:
        cluster.connect(old, other)
    cluster.pass_ms(300)
    assert client.node.replicas[0].orphans and client.node.commands.leader_of(1)
    second = client.send("SET", "a", "2")
    cluster.pass_ms(50)
    cluster.held = set()
    cluster.pass_ms(500)
    assert (client.replies[first], client.replies[second]) == (OK, OK)
    assert client.ask("GET", "a") == b"$1\r\n2\r\n"
    assert cluster.idle()


def test_a_script_can_be_called_right_behind_its_load_although_the_shard_splits():
    cluster = Cluster()
    client = Client(cluster, cluster.follower())
    client.send("SCRIPT", "LOAD", "return 7")
    ticket = client.send("EVALSHA", digest(b"return 7"), "1", "b")
    split_before_arrival(cluster, client)
    assert client.replies[ticket] == b":7\r\n"
    assert cluster.idle()


def test_a_function_can_be_called_right_behind_its_load_although_a_leader_is_older():
    cluster = Cluster(shards=2)
    client = Client(cluster, next(one for one, node in cluster.nodes.items() if not node.serving))

    def unknown_to_leader(source, target, frame):
        for *_, args in frame.forwards:
            args[0] = args[0].replace(b"FUNCTION.ALL", b"FUNCTION.NEW")
        return frame

    cluster.edit = unknown_to_leader
    library = "#!lua name=lib\nredis.register_function('f', function() return 7 end)"
    client.send("FUNCTION", "LOAD", library)
    ticket = client.send("FCALL", "f", "1", "b")
    cluster.run()
    cluster.pass_ms(100)
    assert client.replies[ticket] == b":7\r\n"
    assert cluster.idle()


@pytest.mark.slow
@pytest.mark.parametrize("forwarded", [False, True])
def test_reads_keep_their_order_if_the_write_between_them_is_refused(forwarded):
    cluster = Cluster()
    deleter = Client(cluster, cluster.leader())
    deleter.ask("SET", "k", "v")
    fill(cluster)
    reader = Client(cluster, cluster.follower() if forwarded else cluster.leader())
    cluster.held = set(cluster.nodes)
    deleter.ask("DEL", "k")
    reader.send_watch("other")  # The next two commands are parked until it has its reply.
    first = reader.send("EXISTS", "k")
    assert reader.ask("SET", "other", "v").startswith(b"-DISKFULL")
    second = reader.send("EXISTS", "k")
    cluster.run()
    cluster.held.clear()
    cluster.run()
    assert int(reader.replies[first][1:]) >= int(reader.replies[second][1:])
    assert cluster.idle()


@pytest.mark.slow
@pytest.mark.parametrize("forwarded", [False, True])
def test_a_postponed_read_keeps_its_order_if_the_write_behind_it_is_refused(forwarded):
    cluster = Cluster(shards=2)
    leader = cluster.leader()
    key, locked, large = (key_in(cluster, 0, name) for name in ("key", "locked", "large"))
    writer = Client(cluster, leader)
    writer.ask("SET", key, "1")
    writer.ask("SET", large, "v" * limits.REPLIES_BYTES_MAX)
    letters = HeldLetters(cluster, End)
    Client(cluster, cluster.leader(1)).ask("MSET", key_in(cluster, 1), "v", locked, "v")
    assert cluster.nodes[leader].replicas[0].locks.intents
    reader = Client(cluster, cluster.follower() if forwarded else leader)
    cluster.held = set(cluster.nodes)
    writer.send("SET", key, "2")
    # After a long command, reads wait for the end of the turn. The large one fills it.
    cluster.nodes[leader].commands.scripts.spent_us = TURN_US + 1
    Client(cluster, leader).send("GET", large)
    first, write = reader.send("GET", key), reader.send("SET", locked, "w")
    if forwarded:
        cluster.turn(reader.number)
        while cluster.frames:
            cluster.deliver(*cluster.frames.pop(0))
    cluster.run()
    cluster.pass_ms(3200, tick_ms=50)
    assert reader.replies[write].startswith(b"-BUSY")
    second = reader.send("GET", key)
    cluster.run()
    cluster.held.clear()
    letters.release()
    cluster.pass_s(2)
    assert int(reader.replies[first].split()[1]) <= int(reader.replies[second].split()[1])
    assert cluster.idle()


@pytest.mark.slow
@pytest.mark.parametrize("forwarded", [False, True])
def test_reads_leave_the_batches_although_their_connection_is_never_idle(forwarded):
    cluster = Cluster(shards=2)
    leader = cluster.leader()
    key, large = key_in(cluster, 0, "key"), key_in(cluster, 0, "large")
    writer = Client(cluster, leader)
    writer.ask("SET", large, "v" * limits.REPLIES_BYTES_MAX)
    reader = Client(cluster, cluster.follower() if forwarded else leader)
    # A write to a locked key of the other shard keeps the connection busy.
    letters = HeldLetters(cluster, End)
    writer.ask("MSET", key, "0", key_in(cluster, 1), "v")
    cluster.move_leader(1)
    assert cluster.leader(1) == leader
    busy = reader.send("SET", key_in(cluster, 1), "w")
    cluster.run()
    cluster.nodes[leader].commands.scripts.spent_us = TURN_US + 1
    Client(cluster, leader).send("GET", large)
    first, write = reader.send("GET", key), reader.send("SET", key, "1")
    if forwarded:
        cluster.turn(reader.number)
        while cluster.frames:
            cluster.deliver(*cluster.frames.pop(0))
    cluster.run()
    assert first in reader.replies and write in reader.replies and busy not in reader.replies
    cluster.held = set(cluster.nodes)
    writer.send("SET", key, "2")
    cluster.run()
    second = reader.send("GET", key)
    cluster.run()
    assert reader.replies.get(second) == b"$1\r\n1\r\n"
    cluster.held.clear()
    letters.release()
    cluster.pass_s(2)
    assert cluster.idle()


@pytest.mark.slow
def test_reads_stay_in_the_batches_until_the_last_of_them_is_answered():
    cluster = Cluster(shards=2)
    leader = cluster.leader()
    key, locked, large = (key_in(cluster, 0, name) for name in ("key", "locked", "large"))
    writer, reader = Client(cluster, leader), Client(cluster, leader)
    writer.ask("SET", large, "v" * limits.REPLIES_BYTES_MAX)
    letters = HeldLetters(cluster, End)
    Client(cluster, cluster.leader(1)).ask("MSET", key_in(cluster, 1), "v", locked, "v")
    cluster.held = set(cluster.nodes)
    writer.send("INCR", key)
    cluster.nodes[leader].commands.scripts.spent_us = TURN_US + 1
    Client(cluster, leader).send("GET", large)
    reads, write = [reader.send("GET", key)], reader.send("SET", locked, "w")
    cluster.run()
    cluster.pass_ms(3200, tick_ms=50)
    assert reader.replies[write].startswith(b"-BUSY")
    cluster.held.clear()
    for _ in range(20):
        writer.send("INCR", key)
        reads.append(reader.send("GET", key))
        cluster.step()
    letters.release()
    cluster.pass_s(2)
    values = [int(reader.replies[ticket].split()[1]) for ticket in reads]
    assert values == sorted(values)
    assert cluster.idle()
