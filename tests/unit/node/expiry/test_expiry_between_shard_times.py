"""Keys and fields that have expired by the time of one shard of a transaction, but not by that of another."""

import pytest

from quoit.node.services.participant import Granted, Lock
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, HeldReads, another_leaders_shard, key_in


def delay(cluster, kind):
    """Hold these messages for 200 ms in the attempt that lists keys. No clock is wrong."""
    letters = HeldLetters(cluster, kind)
    coordinator = cluster.members[cluster.leader(0)].coordinator
    cluster.run()
    while not any(one.item.args.patterns for one in coordinator.running.values()):
        assert letters.held
        held, letters.held = letters.held, []
        for source, target, frame in held:
            cluster.nodes[target].on_frame(source, frame)
        cluster.run()
    cluster.pass_ms(200)
    letters.release()


@pytest.mark.parametrize("life_ms", [100, 200, 300])
@pytest.mark.parametrize(
    "is_there",
    [
        "redis.call('KEYS', 'k*')[1]",
        "redis.call('KEYS', '*')[1]",
        "redis.call('SCAN', 0, 'MATCH', 'k*')[2][1]",
        "redis.call('KEYS', 'k*') and redis.call('MGET', ARGV[1], ARGV[2])[1]",
        "redis.call('KEYS', 'none*') and redis.call('EXISTS', ARGV[1], KEYS[2]) == 1",
    ],
)
def test_a_key_that_a_script_has_found_does_not_expire_before_its_next_command(is_there, life_ms):
    """INCR would create the key anew, and it would never expire."""
    cluster = Cluster(shards=2)
    client, key = Client(cluster, cluster.leader(0)), key_in(cluster, 0)
    named = key_in(cluster, 0, "named"), key_in(cluster, another_leaders_shard(cluster), "named")
    client.ask("SET", key, "5", "PX", str(life_ms))
    script = f"return {is_there} and redis.call('INCR', ARGV[1]) or 0"
    ticket = client.send("EVAL", script, "2", *named, key, named[1])
    delay(cluster, Granted)
    assert client.replies[ticket] == (b":0\r\n" if life_ms < 200 else b":6\r\n")
    cluster.pass_ms(200)
    assert client.ask("EXISTS", key) == b":0\r\n"


def test_exec_fails_if_a_watched_key_expires_before_it_is_listed():
    cluster = Cluster(shards=2)
    client, key = Client(cluster, cluster.leader(0)), key_in(cluster, 0)
    client.ask("SET", key, "5", "PX", "100")
    client.watch(key.encode())
    ticket = client.send_exec(f"INCR {key}", "KEYS k*")
    delay(cluster, Granted)
    assert client.replies[ticket] == b"*-1\r\n"


@pytest.mark.parametrize(("pattern", "count"), [("k*", 0), ("none*", 1)])
def test_dbsize_counts_an_expired_key_that_no_pattern_has_matched(pattern, count):
    cluster = Cluster(shards=2)
    client = Client(cluster, cluster.leader(0))
    client.ask("SET", key_in(cluster, 0), "5", "PX", "100")
    ticket = client.send_exec(f"KEYS {pattern}", "DBSIZE")
    delay(cluster, Lock)
    assert client.replies[ticket] == b"*2\r\n*0\r\n:%d\r\n" % count


@pytest.mark.parametrize("removes", [False, True])
def test_a_read_can_return_an_expired_field_beside_a_later_write_until_it_is_removed(removes):
    cluster = Cluster(shards=2)
    reader, writer = (Client(cluster, cluster.leader(shard)) for shard in (0, 1))
    near, far = key_in(cluster, 0), key_in(cluster, 1)
    writer.ask("HSET", near, "lease", "v", "other", "v")
    writer.ask("HPEXPIRE", near, "5", "FIELDS", "1", "lease")
    reads = HeldReads(cluster, b"SHOW")
    ticket = reader.send_exec(f"HEXISTS {near} lease", f"STRLEN {far}")
    cluster.run()
    cluster.edit = None
    cluster.clock.us += 10_000
    lines = [f"HEXISTS {near} lease", *[f"STRLEN {far}"] * (not removes)]
    assert b":1" not in writer.transact(*lines)
    writer.ask("SET", far, "new")
    reads.release()
    assert reader.replies[ticket] == b"*2\r\n:%d\r\n:3\r\n" % (not removes)
