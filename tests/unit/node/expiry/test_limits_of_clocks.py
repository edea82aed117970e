"""Documented limits of scripts and of the change feed under wrong clocks."""

from tests.unit.node.backups.test_feed import Consumer
from tests.unit.node.expiry.test_clock_errors import HOUR_MS, OK, Cluster
from tests.unit.node.harness import Client
from tests.unit.node.held_letters import another_leaders_shard, key_in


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
