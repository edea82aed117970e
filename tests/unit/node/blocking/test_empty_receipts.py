"""If a node has numbered a blocking command, the receipt of a repetition says that it has found nothing."""

import pytest

from tests.unit.node.blocking.test_delayed_pops import hand_over
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.receipts.test_late_originals import connection


def lose_two_replies(cluster, *words):
    """Returns a client of node 2, which is about to send this command to node 1 for the third time."""
    hand_over(cluster, 1)
    client = Client(cluster, 2)
    lost = []

    def lose(source, target, frame):
        lost.extend(frame.replies)
        frame.replies.clear()
        return frame

    cluster.edit = lose
    client.send(*words)
    for _ in range(2):
        cluster.pass_ms(100)
        client.node.commands.lost(1)
    cluster.edit = None
    assert len(lost) == 2
    return client


@pytest.mark.parametrize("count", [0, 80])
def test_a_pop_waits_on_if_it_learns_from_a_receipt_that_it_has_found_nothing(count):
    cluster, keys = Cluster(), [f"{number:01000}" for number in range(count)]
    worker = lose_two_replies(cluster, "BLPOP", "queue", *keys, "0")
    cluster.pass_ms(100)
    assert cluster.nodes[1].commands.counters["writes_recognized"] == 1
    Client(cluster, 1).ask("RPUSH", "queue", "job")
    assert worker.replies[1].endswith(b"job\r\n")


def test_a_reader_of_many_streams_gets_the_next_entry():
    cluster = Cluster(shards=2)
    keys = [key_in(cluster, number % 2, f"{number:030}") for number in range(20)]
    reader = lose_two_replies(cluster, "XREAD", "BLOCK", "0", "STREAMS", *keys, *"$" * len(keys))
    cluster.pass_ms(500)
    Client(cluster, 1).ask("XADD", keys[0], "*", "name", "job")
    cluster.pass_s(2)
    assert b"job" in reader.replies.get(1, b"")


def test_a_pop_with_long_keys_gets_a_job_that_has_come_meanwhile():
    cluster, key = Cluster(), "q" * 1000
    worker = lose_two_replies(cluster, "BLPOP", key, "0.9")
    cluster.slow = {(2, 1)}
    Client(cluster, 1).ask("RPUSH", key, "job")
    cluster.release()
    cluster.pass_s(1)
    assert worker.replies[1].endswith(b"job\r\n")


def test_a_pop_waits_on_if_the_log_has_no_room_for_its_empty_reply(monkeypatch):
    cluster, key = Cluster(), "q" * 200
    monkeypatch.setattr(cluster.nodes[1].commands, "entry_bytes_max", lambda ends: 5000)
    worker = lose_two_replies(cluster, "BLPOP", key, "0")
    cluster.pass_ms(100)
    Client(cluster, 1).ask("RPUSH", key, "job")
    assert worker.replies[1].endswith(b"job\r\n")


def test_a_pop_in_a_pipeline_gets_a_job_after_its_node_has_asked_for_its_outcome():
    cluster = Cluster()
    hand_over(cluster, 1)
    first = connection(cluster, 3, depth=2)
    cluster.cut = {(3, 1)}
    first.ask("BLPOP", "queue", "0")
    cluster.pass_s(6)
    assert first.replies[1].startswith(b"-UNKNOWN")
    cluster.disconnect(3, 1)
    cluster.connect(3, 1)
    cluster.pass_s(1)
    second = connection(cluster, 2, depth=2, again=2)
    second.ask("BLPOP", "queue", "0")
    Client(cluster, 1).ask("RPUSH", "queue", "job")
    assert second.replies[1].endswith(b"job\r\n")
