"""The clients of a follower ask for more than the leader's connection to it can carry."""

import pytest

from quoit.base import limits
from quoit.node.dispatcher import UNKNOWN
from tests.unit.node.blocking.test_delayed_pops import hand_over
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.receipts.test_late_originals import connection

VALUE = b"v" * 10_000


@pytest.fixture
def cluster():
    """Node 1 leads, and its replies to node 3 wait."""
    cluster = Cluster()
    hand_over(cluster, 1)
    Client(cluster, 1).ask("SET", "a", VALUE)
    cluster.nodes[1].on_busy(3, True)
    return cluster


@pytest.mark.slow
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


@pytest.mark.slow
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


@pytest.mark.slow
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


@pytest.mark.slow
@pytest.mark.parametrize("seconds", [20, 40])
def test_a_job_goes_back_when_replies_are_in_time_again(cluster, seconds):
    producer, worker = Client(cluster, 1), Client(cluster, 3)
    producer.ask("RPUSH", "queue", "job")
    worker.send("BLPOP", "queue", "0")
    cluster.pass_s(seconds)
    cluster.nodes[1].on_busy(3, False)
    cluster.pass_s(2)
    assert worker.replies == {1: UNKNOWN}
    assert producer.ask("LLEN", "queue") == b":1\r\n"


def overload(cluster, seconds, readers=10):
    """Each second, so many new clients ask for the value, and the connection carries one turn."""
    for _ in range(seconds):
        for _ in range(readers):
            Client(cluster, 3).send("GET", "a")
        cluster.run()
        cluster.nodes[1].on_drained(3)
        cluster.pass_s(1)


@pytest.fixture
def overloaded(cluster, monkeypatch):
    monkeypatch.setattr(limits, "REPLIES_TURN_BYTES_MAX", 2 * len(VALUE))
    overload(cluster, 2)
    return cluster


def test_a_small_reply_passes_the_large_ones_of_other_clients(overloaded):
    writer, reader = Client(overloaded, 3), Client(overloaded, 3)
    writer.send("INCR", "n")
    reader.send("EXISTS", "a")
    overload(overloaded, 1)
    assert writer.replies == reader.replies == {1: b":1\r\n"}


@pytest.mark.parametrize("size", [3, 5000])
def test_a_job_reaches_its_worker_although_readers_overload_the_link(overloaded, size):
    worker = Client(overloaded, 3)
    worker.send("BLPOP", "queue", "0")
    overload(overloaded, 1)
    Client(overloaded, 1).ask("RPUSH", "queue", b"j" * size)
    overload(overloaded, 1)
    assert worker.replies == {1: b"*2\r\n$5\r\nqueue\r\n$%d\r\n%b\r\n" % (size, b"j" * size)}


def test_the_job_of_a_worker_that_has_gone_goes_back_although_readers_overload_the_link(overloaded):
    producer, worker = Client(overloaded, 1), Client(overloaded, 3)
    producer.ask("RPUSH", "queue", b"j" * 5000)
    worker.ask("BLPOP", "queue", "0")
    worker.node.commands.close_session(worker.session)
    overload(overloaded, 2)
    assert producer.ask("LLEN", "queue") == b":1\r\n"


def test_no_reply_passes_an_earlier_one_of_its_own_pipeline(overloaded):
    client = Client(overloaded, 3)
    client.send("GET", "a")
    client.send("EXISTS", "a")
    overload(overloaded, 2)
    assert not client.replies


def test_a_small_read_of_several_shards_waits_in_line(monkeypatch):
    """The manual states this limit."""
    monkeypatch.setattr(limits, "REPLIES_TURN_BYTES_MAX", 2 * len(VALUE))
    cluster = Cluster(shards=2)
    hand_over(cluster, 1)
    Client(cluster, 1).ask("SET", "a", VALUE)
    cluster.nodes[1].on_busy(3, True)
    overload(cluster, 1)
    one, both = Client(cluster, 3), Client(cluster, 3)
    one.send("MGET", key_in(cluster, 0))
    both.send("MGET", key_in(cluster, 0), key_in(cluster, 1))
    overload(cluster, 2)
    assert one.replies and not both.replies


def test_a_small_reply_from_the_turn_in_which_the_line_begins_passes_when_it_is_repeated(
    cluster, monkeypatch
):
    """The manual states this limit."""
    monkeypatch.setattr(limits, "REPLIES_TURN_BYTES_MAX", 2 * len(VALUE))
    for _ in range(20):
        Client(cluster, 3).send("GET", "a")
    client = Client(cluster, 3)
    client.send("EXISTS", "a")
    overload(cluster, 3, readers=0)
    assert not client.replies
    overload(cluster, 2, readers=0)
    assert client.replies == {1: b":1\r\n"}


def test_replies_that_pass_leave_room_for_the_others(cluster, monkeypatch):
    monkeypatch.setattr(limits, "REPLIES_TURN_BYTES_MAX", 4000)
    Client(cluster, 1).ask("SET", "small", "v" * 900)
    reader = Client(cluster, 3)
    reader.ask("GET", "a")
    for _ in range(10):
        Client(cluster, 3).ask("GET", "small")
    cluster.nodes[1].on_drained(3)
    cluster.run()
    assert reader.replies == {1: b"$10000\r\n%b\r\n" % VALUE}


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
