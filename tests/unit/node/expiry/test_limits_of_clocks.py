"""Documented limits of scripts, merges and the change feed under wrong clocks."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.backups.test_feed import Consumer
from tests.unit.node.expiry.test_clock_errors import HOUR_MS, OK, Cluster
from tests.unit.node.harness import Client
from tests.unit.node.held_letters import another_leaders_shard, key_in
from tests.unit.node.splits.test_splitting import merge


def test_a_script_on_several_shards_ignores_a_time_that_is_far_ahead():
    cluster = Cluster(size=1, shards=2)
    cluster.err(0)
    client, script = Client(cluster, 1), "return redis.call('TIME')[1] * 1000"
    alone = client.ask("EVAL", script, "1", key_in(cluster, 0))
    both = client.ask("EVAL", script, "2", key_in(cluster, 0), key_in(cluster, 1))
    assert int(alone[1:]) - int(both[1:]) > HOUR_MS - 2000


def test_an_unnamed_key_after_a_flush_loses_what_the_clocks_differ():
    cluster = Cluster(shards=4)
    other = another_leaders_shard(cluster)
    cluster.clocks[cluster.leader(other)].ahead_ms = 900
    client, key = Client(cluster, cluster.leader(0)), key_in(cluster, other)
    script = "redis.call('SET',ARGV[1]or(KEYS[1]),1,'PX',1000)"
    for named, left_ms in ((1, 1000), (0, 100)):
        client.transact("FLUSHDB", f"EVAL {script} {named} {key}")
        assert client.ask("PTTL", key) == b":%d\r\n" % left_ms


def test_a_time_misses_the_changes_of_a_leader_whose_clock_is_behind():
    cluster = Cluster(size=1)
    client = Client(cluster, 1)
    client.ask("SET", "a", "old")
    cluster.pass_s(1)
    cluster.clocks[1].ahead_ms = -500
    by_time = Consumer(cluster, after=str(cluster.clock.wall_ms()))
    by_id = Consumer(cluster, after="+")
    by_id.read()
    cluster.pass_ms(100)
    assert client.ask("SET", "a", "new") == OK
    assert (by_time.read_all(), by_id.read_all()) == ([], [("a", "new")])


def test_the_feed_reports_no_progress_until_the_time_of_a_wrong_clock_has_come():
    cluster = Cluster(size=1)
    cluster.err(0)
    consumer = Consumer(cluster, after="+", stream="__keyspace@0__:quiet")
    consumer.read()
    for passed_ms, reply in ((HOUR_MS // 2, None), (HOUR_MS, [{"progress": "1"}])):
        cluster.clock.wall_shift_ms += passed_ms
        assert Client(cluster, 1).ask("SET", "busy", "v") == OK
        assert consumer.read() == reply


@pytest.mark.parametrize(
    ("is_merged", "is_corrected"),
    [
        (False, False),
        (True, True),
        beyond("the taker's leader judges the giver's keys by its own clock", True, False),
    ],
    ids=["rename", "merge-afterwards", "merge-meanwhile"],
)
def test_a_key_survives_its_move_to_a_leader_whose_clock_is_ahead(is_merged, is_corrected):
    cluster = Cluster(shards=2)
    assert another_leaders_shard(cluster) == 1
    clock, client = cluster.clocks[cluster.leader(0)], Client(cluster, cluster.leader(1))
    key, other = key_in(cluster, 1), key_in(cluster, 0)
    clock.ahead_ms = HOUR_MS
    assert client.ask("SET", other, "v") == OK
    assert client.ask("SET", key, "v", "EX", "1800") == OK
    if is_corrected:
        clock.ahead_ms = 0
    if is_merged:
        merge(cluster)
    else:
        assert client.ask("RENAME", key, other) == OK
    assert 1790 <= int(client.ask("TTL", key if is_merged else other)[1:]) <= 1800
