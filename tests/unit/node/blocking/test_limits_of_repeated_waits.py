"""Limits that docs/reference/limits.md states for blocking commands that are, or could be, sent again."""

import pytest

from quoit.shard import forgetting
from tests.known_limits import beyond
from tests.unit.node.blocking.test_left_pipelines import short_times
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldReads, another_leaders_shard, key_in
from tests.unit.node.receipts.test_late_originals import connection
from tests.unit.node.receipts.test_receipts import count, lose_replies

__all__ = ["short_times"]


def move_three_times(checks_fail):
    """The second attempt takes the job `a`. Another client is ahead of the third one, which therefore learns
    of that only from its checks. Returns the third attempt's reply, and the number of moved jobs."""
    cluster = Cluster()
    producer, node = Client(cluster, cluster.leader()), cluster.follower()
    second, third = (connection(cluster, node, again=1) for _ in range(2))
    for client in (second, Client(cluster, node), third):
        client.ask("BLMOVE", "queue", "work", "LEFT", "LEFT", "0")
    if checks_fail:
        HeldReads(cluster, b"XREAD")
    producer.ask("RPUSH", "queue", "a")
    for _ in range(4):
        cluster.pass_s(1)
        producer.ask("INCR", "busy")
    cluster.edit = None
    producer.ask("RPUSH", "queue", "for the other client", "stays")
    cluster.pass_s(7)
    return third.replies[1], int(producer.ask("LLEN", "work")[1:])


@pytest.mark.slow
@pytest.mark.usefixtures("short_times")
@pytest.mark.parametrize(
    ("checks_fail", "reply"),
    [(False, b"$1\r\na\r\n"), (True, b"-UNKNOWN this was applied")],
    ids=["job", "unknown"],
)
def test_a_third_attempt_misses_the_reply_of_the_second_if_its_checks_fail(checks_fail, reply):
    third, moved = move_three_times(checks_fail)
    assert third.startswith(reply) and moved == 2


@pytest.mark.slow
@pytest.mark.usefixtures("short_times")
@pytest.mark.parametrize(
    "checks_fail", [False, beyond("the receipt is gone before the node has seen it", True)]
)
def test_a_third_attempt_does_not_run_after_the_second_one_is_forgotten(monkeypatch, checks_fail):
    monkeypatch.setattr(forgetting, "LASTING_MS", 1_000)
    assert move_three_times(checks_fail)[1] == 2


@pytest.mark.slow
@pytest.mark.usefixtures("short_times")
@pytest.mark.parametrize(
    "delay_ms", [100, beyond("nothing is checked between two blocking commands", 1_200)]
)
def test_a_second_pop_of_a_pipeline_runs_after_a_delay(delay_ms):
    cluster = Cluster(1)
    Client(cluster, 1).ask("RPUSH", "q", "a", "b")
    worker = Client(cluster, 1)
    count(worker, 1, depth=3)
    worker.ask("BLPOP", "q", "0")
    cluster.pass_ms(delay_ms, tick_ms=50)
    assert worker.ask("BLPOP", "q", "0").endswith(b"b\r\n")


@pytest.mark.parametrize("size", [100, beyond("the read's receipt is too small for it", 100_000)])
def test_a_read_of_streams_in_several_shards_survives_a_lost_reply(size):
    cluster = Cluster(shards=4)
    keys = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    leader, reader = cluster.leader(), Client(cluster, cluster.follower())
    reader.ask("XADD", keys[0], "*", "f", "x" * size)
    lose_replies(cluster, reader.number)
    ticket = reader.send("XREAD", "BLOCK", "0", "STREAMS", *keys, "0", "0")
    cluster.run()
    cluster.edit = None
    cluster.disconnect(reader.number, leader)
    cluster.connect(reader.number, leader)
    cluster.pass_ms(500)
    assert b"x" * size in reader.replies[ticket]
