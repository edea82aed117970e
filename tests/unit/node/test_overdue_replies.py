"""The clients of a follower ask for more than the leader's connection to it can carry."""

import pytest

from quoit.base import limits
from quoit.node.dispatcher import UNKNOWN
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.test_delayed_pops import hand_over
from tests.unit.node.test_late_originals import connection

VALUE = b"v" * 10_000


@pytest.fixture
def cluster():
    """Node 1 leads, and its replies to node 3 wait."""
    cluster = Cluster()
    hand_over(cluster, 1)
    Client(cluster, 1).ask("SET", "a", VALUE)
    cluster.nodes[1].on_busy(3, True)
    return cluster


@pytest.mark.parametrize(
    ("size", "part_bytes"), [(10_000, 1000), (10_000, 1 << 20), (1000, 1 << 20)]
)
def test_replies_that_nobody_waits_for_do_not_pile_up(cluster, monkeypatch, size, part_bytes):
    Client(cluster, 1).ask("SET", "a", VALUE[:size])
    monkeypatch.setattr(limits, "FRAME_BYTES_SOFT", part_bytes)
    client = Client(cluster, 3)
    for _ in range(3):
        ticket = client.send("GET", "a")
        cluster.pass_s(9)
        assert client.replies[ticket].startswith(b"-CLUSTERDOWN")
    held = cluster.nodes[1].links.frames[3].replies
    assert sum(len(reply) for _, reply in held) < 3 * size


@pytest.mark.parametrize(
    ("seconds", "reply"),
    [(10, b"$10000\r\n%b\r\n" % VALUE), (14, UNKNOWN)],
    ids=["kept", "dropped"],
)
def test_a_node_that_still_waits_never_gets_half_a_reply(cluster, monkeypatch, seconds, reply):
    monkeypatch.setattr(limits, "FRAME_BYTES_SOFT", 1000)
    monkeypatch.setattr(limits, "REPLIES_TURN_BYTES_MAX", 3000)
    cluster.nodes[3].commands.outcome_wait_us = 60_000_000
    client = Client(cluster, 3)
    client.ask("GET", "a")
    cluster.nodes[1].on_drained(3)
    cluster.pass_s(seconds)
    cluster.nodes[1].on_busy(3, False)
    cluster.run()
    assert client.replies == {1: reply}


def test_the_job_of_an_abandoned_pop_goes_back_although_its_reply_is_overdue(cluster):
    producer, worker = Client(cluster, 2), connection(cluster, 3, again=1)
    cluster.slow = {(3, 1)}
    worker.ask("BLPOP", "queue", "0")
    hand_over(cluster, 2)
    worker.node.commands.close_session(worker.session)
    cluster.pass_ms(300)
    hand_over(cluster, 1)
    producer.ask("RPUSH", "queue", VALUE)
    cluster.release()
    cluster.pass_s(14)
    assert producer.ask("LLEN", "queue") == b":0\r\n"
    cluster.nodes[1].on_busy(3, False)
    cluster.pass_s(2)
    assert producer.ask("LLEN", "queue") == b":1\r\n"


@pytest.mark.parametrize(
    ("seconds", "length"), [(20, b":1\r\n"), (40, b":0\r\n")], ids=["back", "lost"]
)
def test_a_job_goes_back_only_if_replies_are_in_time_again_within_30_seconds(
    cluster, seconds, length
):
    """The manual states this limit."""
    producer, worker = Client(cluster, 1), Client(cluster, 3)
    producer.ask("RPUSH", "queue", "job")
    worker.send("BLPOP", "queue", "0")
    cluster.pass_s(seconds)
    cluster.nodes[1].on_busy(3, False)
    cluster.pass_s(2)
    assert worker.replies == {1: UNKNOWN}
    assert producer.ask("LLEN", "queue") == length


def test_a_small_reply_waits_behind_the_large_ones_of_other_clients(cluster, monkeypatch):
    """The manual states this limit."""
    monkeypatch.setattr(limits, "REPLIES_TURN_BYTES_MAX", 1000)
    for _ in range(10):
        Client(cluster, 3).send("GET", "a")
    writer = Client(cluster, 3)
    writer.send("INCR", "n")
    for _ in range(9):
        cluster.nodes[1].on_drained(3)
        cluster.pass_s(1)
    assert writer.replies == {1: UNKNOWN}


def test_a_repeated_write_waits_as_long_as_the_commands_that_were_forwarded_before_it(cluster):
    """The manual states this limit."""
    reader, writer = Client(cluster, 3), Client(cluster, 3)
    reader.send("GET", "a")
    writer.send("INCR", "n")
    cluster.pass_s(7)
    assert not (reader.replies or writer.replies)
    cluster.pass_s(2)
    assert reader.replies[1].startswith(b"-CLUSTERDOWN")
    assert writer.replies == {1: UNKNOWN}
