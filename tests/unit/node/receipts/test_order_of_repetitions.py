"""A forwarded write that has changed nothing has no receipt, so its repetition runs again."""

import pytest

from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.receipts.test_receipts import count


def pipeline_without_replies(**settings):
    """A follower's client has sent two writes without effect, and a read between them. Their replies are
    on a slow link when the follower hears of a new leader, on which another client frees the lock."""
    cluster = Cluster(**settings)
    old = cluster.leader()
    own, new = cluster.followers()
    client = Client(cluster, own)
    client.ask("SET", "lock", "other")
    cluster.pass_ms(100)
    cluster.slow = {(old, own)}
    commands = ("SETNX lock mine", "GET lock", "DEL missing")
    tickets = [client.send(*command.split()) for command in commands]
    cluster.run()
    cluster.nodes[old].replicas[0].core.transfer(new, cluster.clock.us)
    cluster.pass_ms(20)
    assert Client(cluster, new).ask("DEL", "lock") == b":1\r\n"
    return cluster, lambda: [client.replies[ticket] for ticket in tickets]


def test_a_write_is_not_repeated_after_a_later_read_of_its_pipeline():
    cluster, replies = pipeline_without_replies()
    cluster.release()
    cluster.pass_ms(100)
    assert replies() == [b":0\r\n", b"$5\r\nother\r\n", b":0\r\n"]
    assert cluster.idle()


@pytest.mark.parametrize("wait_ms", [610, 4000])
def test_the_write_is_repeated_once_the_read_has_failed(wait_ms):
    """With the shorter wait, the commands' own deadline and that for the old leader fall together."""
    cluster, replies = pipeline_without_replies(outcome_wait_us=wait_ms * 1000)
    cluster.pass_ms(700)
    assert [reply.split()[0] for reply in replies()] == [b":1", b"-CLUSTERDOWN", b":0"]
    assert cluster.idle()


def test_a_pipeline_does_not_go_on_at_a_returning_leader_before_its_write_is_repeated():
    cluster = Cluster()
    old = cluster.leader()
    own, new = cluster.followers()
    client = Client(cluster, own)
    client.ask("SET", "lock", "other")
    cluster.slow = {(own, old)}
    client.send("GET", "lock")
    write = client.send("SETNX", "lock", "mine")
    for leader, successor in ((old, new), (new, old)):
        cluster.nodes[leader].replicas[0].core.transfer(successor, cluster.clock.us)
        cluster.pass_ms(50)
    read = client.send("GET", "lock")
    cluster.pass_ms(600)
    cluster.release()
    cluster.slow = {(old, own)}
    cluster.run()
    assert Client(cluster, old).ask("DEL", "lock") == b":1\r\n"
    cluster.release()
    cluster.pass_ms(100)
    assert (client.replies[write], client.replies[read]) == (b":0\r\n", b"$5\r\nother\r\n")
    assert cluster.idle()


def overdue_command_before(first, second):
    """A follower's client has sent two commands, two seconds apart, and another client has then freed the
    lock. The first reply is overdue. Replies are held back until `cluster.edit` is the returned function."""
    cluster = Cluster()
    client = Client(cluster, cluster.follower())
    client.ask("SET", "lock", "other")
    link, held = (cluster.leader(), client.number), []

    def hold(source, target, frame):
        held.extend(frame.replies)
        frame.replies = []
        return frame

    def release(source, target, frame):
        if (source, target) == link:
            frame.replies = [*held, *frame.replies]
            held.clear()
        return frame

    cluster.edit = hold
    client.ask(*first.split())
    cluster.pass_ms(2000)
    client.ask(*second.split())
    Client(cluster, cluster.leader()).ask("DEL", "lock")
    cluster.pass_ms(2100)
    return cluster, client, release


@pytest.mark.slow
@pytest.mark.parametrize("first", ["GET lock", "SET lock mine NX GET"])
@pytest.mark.parametrize("second", ["GET lock", "SET lock ours NX GET"])
def test_an_overdue_command_does_not_run_after_a_later_one(first, second):
    cluster, client, release = overdue_command_before(first, second)
    cluster.edit = release
    cluster.pass_ms(300)
    assert [client.replies[2], client.replies[3]] == [b"$5\r\nother\r\n"] * 2
    assert cluster.idle()


@pytest.mark.slow
def test_both_are_repeated_if_their_replies_are_lost_although_the_client_goes_on():
    cluster, client, _ = overdue_command_before("SETNX lock mine", "GET lock")
    cluster.edit = lambda source, target, frame: frame
    client.ask("GET", "lock")
    cluster.pass_ms(2100)
    assert [client.replies[ticket] for ticket in (2, 3, 4)] == [b":1\r\n", *[b"$4\r\nmine\r\n"] * 2]
    assert cluster.idle()


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_a_repetition_does_not_undo_a_later_write_whose_original_is_in_its_batch(consensus):
    """The follower loses its leader for a moment, and repeats both writes. They arrive together with the
    original of the second one."""
    cluster = Cluster(consensus=consensus)
    leader, own = cluster.leader(), cluster.follower()
    client = Client(cluster, own)
    cluster.pass_ms(100)
    cluster.slow = {(leader, own)}
    delete = client.send("DEL", "key")
    cluster.run()
    cluster.slow.add((own, leader))
    write = client.send("SET", "key", "value")
    cluster.pass_ms(700)
    cluster.release((leader, own))
    cluster.pass_ms(50)
    cluster.release()
    cluster.pass_ms(100)
    assert client.replies[write] == b"+OK\r\n"
    assert client.ask("GET", "key") == b"$5\r\nvalue\r\n"
    assert client.replies[delete].startswith(b"-TRYAGAIN this command changed nothing")
    assert cluster.idle()


@pytest.mark.parametrize("size", [1000, 1100])
def test_a_write_without_effect_runs_after_a_later_read_only_if_its_lost_reply_was_large(size):
    """This limit is in what-acknowledged-means.md. Only the connection for the replies breaks."""
    cluster = Cluster(outcome_wait_us=300_000)
    leader, own = cluster.leader(), cluster.follower()
    client, other = Client(cluster, own), Client(cluster, leader)
    other.ask("SET", "lock", "x" * size)
    cluster.nodes[leader].on_peer(own, False)
    write, read = client.send("SET", "lock", "mine", "NX", "GET"), client.send("STRLEN", "lock")
    cluster.run()
    cluster.nodes[leader].on_peer(own, True)
    other.ask("DEL", "lock")
    cluster.pass_ms(400)
    assert client.replies[read] == b":%d\r\n" % size
    assert (client.replies[write] == b"$-1\r\n") == (size > 1024)


def test_a_repeated_pop_of_one_key_can_take_what_a_later_move_between_shards_has_added():
    """This limit is documented. The receipt of the move is in the other shard."""
    cluster = Cluster(1, shards=2)
    source, target = key_in(cluster, 0), key_in(cluster, 1)
    Client(cluster, 1).ask("RPUSH", source, "job")
    for again, popped in ((0, b"*-1"), (2, b"job")):
        client = Client(cluster, 1)
        count(client, 1, depth=2, again=again)
        pop = client.send("BLPOP", target, "0.1")
        move = client.send("LMOVE", source, target, "LEFT", "LEFT")
        cluster.pass_ms(500)
        assert [client.replies[one].split()[-1] for one in (pop, move)] == [popped, b"job"]
    assert client.ask("EXISTS", source, target) == b":0\r\n"
