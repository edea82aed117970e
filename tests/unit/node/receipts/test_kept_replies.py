"""Replies that a broken connection has lost are sent again, if they are small."""

from quoit.base import limits
from quoit.node.frames import Frame
from quoit.node.kept_replies import KEEP_US, KeptReplies
from tests.unit.node.harness import Client, Cluster


def lose_replies(cluster, leader, entry, *words):
    """The connection from the leader's node breaks with the reply to a command in it."""
    client = Client(cluster, entry)
    ticket = client.send(*words)
    cluster.cut = {(leader, entry)}
    cluster.run()
    assert ticket not in client.replies
    cluster.cut = set()
    cluster.nodes[leader].on_peer(entry, False)
    return client, ticket


def test_a_small_reply_arrives_on_the_next_connection():
    cluster = Cluster()
    leader, entry = cluster.leader(), cluster.follower()
    client, ticket = lose_replies(cluster, leader, entry, "INCR", "n")
    cluster.nodes[leader].on_peer(entry, True)
    cluster.run()
    assert client.replies[ticket] == b":1\r\n"
    # What has arrived is ignored when it comes again.
    cluster.nodes[leader].on_peer(entry, False)
    cluster.nodes[leader].on_peer(entry, True)
    cluster.run()
    assert client.ask("INCR", "n") == b":2\r\n"
    assert cluster.idle()


def test_a_reply_from_the_time_without_a_connection_arrives_on_the_next_one():
    cluster = Cluster()
    leader, entry = cluster.leader(), cluster.follower()
    client = Client(cluster, entry)
    cluster.nodes[leader].on_peer(entry, False)
    ticket = client.send("INCR", "n")
    cluster.run()
    assert ticket not in client.replies
    cluster.nodes[leader].on_peer(entry, True)
    cluster.run()
    assert client.replies[ticket] == b":1\r\n"


def test_a_refusal_arrives_on_the_next_connection():
    kept = KeptReplies()
    kept.add(Frame([], [], [], [(7, 2)]), 10, 0)
    assert kept.newest(0) == ([], [(7, 2)])


def test_large_replies_and_their_parts_are_not_kept():
    kept = KeptReplies()
    large = b"x" * (limits.REPLY_BYTES_SMALL + 1)
    for size in (1, 1 << 20):
        kept.add(Frame([], [], [(1, b"+OK\r\n"), (2, large), (-3, b"part"), (-3, b"")]), size, 0)
    assert kept.newest(0)[0] == [(1, b"+OK\r\n")] * 2


def test_only_the_newest_replies_are_kept(monkeypatch):
    monkeypatch.setattr(limits, "KEPT_REPLIES_MAX", 3)
    kept = KeptReplies()
    for number in range(1, 6):
        kept.add(Frame([], [], [(number, b"+OK\r\n")]), 10, number)
    assert [number for number, _ in kept.newest(5)[0]] == [3, 4, 5]
    assert not kept.newest(6 + KEEP_US)[0]


def test_replies_of_medium_size_are_not_kept_either():
    kept = KeptReplies()
    for number in range(1, 11):
        kept.add(Frame([], [], [(number, b"x" * 15_000)]), 15_020, number)
    assert not any(replies for _, replies, _ in kept._turns)
