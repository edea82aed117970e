"""In a transaction over several shards, one shard's time is half a second ahead of the other's."""

import pytest

from tests.unit.node.expiry.test_clock_errors import OK, Cluster
from tests.unit.node.harness import Client
from tests.unit.node.held_letters import key_in


def skewed():
    """A client, a key in the shard of database 1, and a key in the other shard, whose time is ahead."""
    cluster = Cluster(shards=2)
    shard = cluster.nodes[1].commands.router.home[1]
    assert cluster.leader(0) != cluster.leader(1)
    cluster.clocks[cluster.leader(1 - shard)].ahead_ms = 500
    return Client(cluster, 1), key_in(cluster, shard), key_in(cluster, 1 - shard)


def load_contract(client, body, name="c"):
    contract = f"{{name='{name}', keys='k*', callback=function(key, old, new) {body} end}}"
    reply = client.ask("FUNCTION", "LOAD", f"#!lua name={name}\nredis.register_contract{contract}")
    assert reply.startswith(b"$")


def test_a_contract_does_not_delete_a_lock_that_a_script_has_just_taken():
    client, early, late = skewed()
    load_contract(client, "")
    script = (
        "redis.call('SET', KEYS[1], 'mine', 'NX', 'PX', 300) return redis.call('INCR', KEYS[2])"
    )
    assert client.ask("EVAL", script, "2", early, late) == b":1\r\n"
    assert client.ask("SET", early, "yours", "NX") == b"$-1\r\n"


def test_a_key_survives_two_contracts_that_read_another_shard():
    client, early, late = skewed()
    for name in "ab":
        load_contract(client, f"redis.call('GET', '{late}')", name)
    assert client.ask("SET", early, "v", "PX", "300") == OK
    assert client.ask("PTTL", early) == b":300\r\n"


@pytest.mark.parametrize("is_script", [False, True])
def test_a_contract_sees_the_old_value_of_a_key_that_expires_soon(is_script):
    client, early, late = skewed()
    load_contract(client, "redis.call('TTL', key) if old then error('written twice') end")
    assert client.ask("SET", early, "first", "PX", "300") == OK
    script = "redis.call('SET', KEYS[1], 'second') redis.call('GET', KEYS[2])"
    words = (
        ("EVAL", script, "2", early, late) if is_script else ("MSET", late, "v", early, "second")
    )
    assert client.ask(*words).startswith(b"-REFUSED")


def test_a_contract_does_not_revive_a_key_that_has_expired_in_its_own_shard():
    client, early, late = skewed()
    load_contract(client, "if new then redis.call('SET', key, new:upper(), 'KEEPTTL') end")
    client.ask("SET", early, "v", "PX", "300")
    assert client.ask("RENAME", early, late) == OK
    assert client.ask("PTTL", late) == b":-2\r\n"


@pytest.mark.parametrize("line", ["MOVE {0} 1", "COPY {0} {0} DB 1"])
def test_a_living_key_in_another_database_is_not_replaced(line):
    client, _, late = skewed()
    other = Client(client.cluster, 1)
    other.session.db = 1
    client.ask("SET", late, "new")
    other.ask("SET", late, "old", "PX", "300")
    assert client.ask(*line.format(late).split()) == b":0\r\n"
    assert other.ask("GET", late) == b"$3\r\nold\r\n"


# Documented limits


def with_expired_field():
    """Like `skewed`, and the last key is a hash with a field that has expired but is not removed yet."""
    client, early, late = skewed()
    client.ask("HSET", late, "lease", "5", "other", "v")
    client.ask("HPEXPIRE", late, "5", "FIELDS", "1", "lease")
    client.cluster.clock.us += 10_000
    assert client.transact(f"HEXISTS {late} lease", f"STRLEN {early}") == b"*2\r\n:0\r\n:0\r\n"
    return client, early, late


@pytest.mark.parametrize("command", ["RENAME", "COPY", "MOVE"])
def test_an_expired_field_returns_if_its_hash_moves_to_a_shard_that_is_behind(command):
    client, early, late = with_expired_field()
    client.ask(command, late, "1" if command == "MOVE" else early)
    client.session.db, key = (1, late) if command == "MOVE" else (0, early)
    assert client.ask("HPTTL", key, "FIELDS", "1", "lease") == b"*1\r\n:495\r\n"


def test_sort_returns_a_field_that_has_expired_only_in_its_own_shard():
    client, early, late = with_expired_field()
    client.ask("RPUSH", early, late)
    reply = client.transact(f"SORT {early} BY nosort GET *->lease", f"HEXISTS {late} lease")
    assert reply == b"*2\r\n*1\r\n$1\r\n5\r\n:0\r\n"


def test_a_key_that_is_set_to_expire_between_the_times_exists_only_for_commands_on_both_shards():
    client, early, late = skewed()
    at_ms = client.cluster.clock.wall_ms() + 300
    reply = client.transact(
        f"SET {late} v PXAT {at_ms}", f"EXISTS {early} {late}", f"EXISTS {late}"
    )
    assert reply == b"*3\r\n+OK\r\n:1\r\n:0\r\n"


def test_a_contract_sees_a_deletion_if_the_new_value_has_expired_in_the_keys_shard():
    client, early, late = skewed()
    load_contract(client, f"if key == '{late}' and not new then error('deleted') end")
    client.ask("SET", early, "new", "PX", "300")
    client.ask("SET", late, "old")
    assert client.ask("RENAME", early, late).startswith(b"-REFUSED")


def test_an_entry_that_is_read_with_a_stream_of_an_earlier_shard_is_idle_at_once():
    client, early, late = skewed()
    for key in (early, late):
        client.ask("XGROUP", "CREATE", key, "g", "0", "MKSTREAM")
        client.ask("XADD", key, "1-1", "f", "v")
    client.ask("XREADGROUP", "GROUP", "g", "first", "STREAMS", early, late, ">", ">")
    assert b"1-1" not in client.ask("XCLAIM", late, "g", "second", "501", "1-1", "JUSTID")
    assert b"1-1" in client.ask("XCLAIM", late, "g", "second", "500", "1-1", "JUSTID")


@pytest.mark.parametrize(("ahead_ms", "left_ms"), [(0, 300), (50, 250), (500, 100)])
def test_a_time_to_live_in_a_shard_that_is_ahead_includes_the_wait_for_locks(ahead_ms, left_ms):
    cluster = Cluster(shards=2)
    home, key = cluster.leader(0), key_in(cluster, 0)
    cluster.clocks[home].ahead_ms = ahead_ms
    cluster.slow.add((home, cluster.leader(1)))
    client = Client(cluster, home)
    client.send_exec(f"SET {key} v PX 300", f"SET {key_in(cluster, 1)} v")
    cluster.run()
    cluster.pass_ms(200)
    cluster.release()
    cluster.run()
    assert client.ask("PTTL", key) == b":%d\r\n" % left_ms
