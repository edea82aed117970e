"""Scripts and functions over several shards while nodes of two releases lead them."""

import itertools

import pytest

from quoit.shard.patterns import WIDE_BYTES_MAX
from tests.upgrade.releases import RELEASED, cluster_of

pytestmark = pytest.mark.slow

SUM = (
    "local s = 0 for _, k in ipairs(redis.call('SMEMBERS', 'all')) do s = s + redis.call('GET', k) end "
    "return s"
)
CLEAR = "for _, k in ipairs(redis.call('KEYS', 'n*')) do redis.call('DEL', k) end return 1"
LIBRARY = "#!lua name=l\nredis.register_function('f', function(keys) return redis.call('GET', keys[1]) end)"
LIMITED = RELEASED[:3]
"""In these releases, scripts have no KEYS, and no node may work for long."""


@pytest.mark.parametrize("older", [1, 3])
def test_scripts_and_functions_work_in_a_mixed_cluster(old_commit, old, new, older):
    """Node `older` runs the old release."""
    releases = {number: old if number == older else new for number in (1, 2, 3)}
    cluster = cluster_of(releases, way_back_us=1 << 50, shards=3)
    for shard in range(3):
        cluster.lead(shard + 1, shard)
    names = [f"n{number}" for number in range(20)]
    client = cluster.client(older % 3 + 1)
    client.ask("MSET", *[word for name in names for word in (name, "1")])
    client.ask("SADD", "all", *names)

    def ask(one, *words):
        ticket = one.send(*words)
        cluster.run()
        for _ in range(20):
            if ticket not in one.replies:
                cluster.pass_ms(20)
        return one.replies[ticket]

    for number in (1, 2, 3):
        assert ask(cluster.client(number), "EVAL", SUM, "0") == b":20\r\n"
        assert ask(cluster.client(number), "FUNCTION", "LOAD", "REPLACE", LIBRARY) == b"$1\r\nl\r\n"
        found = {ask(client, "FCALL", "f", "1", name) for name in names[:6]}
        assert found == {b"$1\r\n1\r\n"}
        assert ask(cluster.client(number), "FUNCTION", "FLUSH") == b"+OK\r\n"
        assert ask(client, "FUNCTION", "LIST") == b"*0\r\n"
    if old_commit in LIMITED:
        # The old release refuses KEYS in a script, and so does the new one if it needs the old one for it.
        assert ask(client, "EVAL", CLEAR, "0").startswith(b"-ERR")
        assert ask(client, "DBSIZE") == b":21\r\n"
    else:
        assert ask(client, "EVAL", CLEAR, "0") == b":1\r\n"
        assert ask(client, "DBSIZE") == b":1\r\n"
    cluster.check_replicas()


@pytest.mark.parametrize("size", [1, WIDE_BYTES_MAX], ids=["small", "too wide"])
def test_a_script_with_many_patterns_works_in_a_mixed_cluster(old_commit, old, new, size):
    """Releases up to d4b7303a refuse MATCHING_FEW. Each node coordinates once."""
    if old_commit in LIMITED:
        pytest.skip("scripts of this release have no KEYS")
    cluster = cluster_of({1: new, 2: old, 3: new}, way_back_us=1 << 50, shards=3)
    for shard in range(3):
        cluster.lead(shard + 1, shard)
    homes = {cluster.nodes[1].commands.router.shard(0, key): key for key in (b"a", b"b", b"c")}
    assert len(homes) == 3
    client = cluster.client(1)
    client.ask("SET", f"n:{{{homes[1].decode()}}}", "v" * size)
    script = (
        "for i = 1, 8 do for _, k in ipairs(redis.call('KEYS', 'n:' .. i .. ':*')) do "
        "redis.call('INCRBY', KEYS[1], redis.call('GETDEL', k)) end end return redis.call('GETDEL', KEYS[1])"
    )
    names = [f"n:{number}:{{{tag}}}" for number in range(1, 10) for tag in "abc"]
    for home in homes.values():
        client.ask("MSET", *[word for name in names for word in (name, "1")])
        assert client.ask("EVAL", script, "1", home.decode()) == b"$2\r\n24\r\n"
        assert client.ask("DBSIZE") == b":4\r\n"
    cluster.check_replicas()


@pytest.mark.parametrize("old_commit", LIMITED, indirect=True)
def test_scripts_are_short_while_a_node_of_an_older_release_is_connected(old, new):
    """It would hold an election against a leader that is silent for longer."""
    cluster = cluster_of({1: new, 2: new, 3: new}, way_back_us=1 << 50, holding={3})
    cluster.pass_ms(100)
    scripts = cluster.nodes[1].commands.scripts
    long_us = scripts.run_us_max
    cluster.stop(3)
    # Node 1 reads this only after it has lost the connection to node 3.
    cluster.nodes[1].on_frame(3, new.part("node.services.long_work").STILL_WORKING)
    cluster.start_with(3, old)
    cluster.pass_ms(1000)
    assert scripts.run_us_max == 150_000 < long_us
    cluster.replace(3, new)
    assert scripts.run_us_max == long_us


@pytest.mark.parametrize("old_commit", ["6bffdb3", "f19666d"], indirect=True)
def test_scripts_over_several_shards_are_short_while_an_older_release_locks_their_keys(old, new):
    """It drops its locks after two seconds, and the script could never be committed."""
    cluster = cluster_of({1: new, 2: old, 3: new}, way_back_us=1 << 50, shards=2)
    cluster.lead(1, 0)
    cluster.lead(2, 1)
    slots = cluster.nodes[1].commands.router
    keys = [
        next(key for key in map(str, range(99)) if slots.shard(0, key.encode()) == shard)
        for shard in (0, 1)
    ]
    scripts = cluster.nodes[1].commands.scripts

    def now_us():
        cluster.clock.us += 1_000
        return cluster.clock.us

    def ask():
        scripts.run_us_max = 5_000_000
        scripts.now_us = now_us
        ticket = client.send("EVAL", "while redis.call('EXISTS', KEYS[1]) do end", "2", *keys)
        cluster.run()
        scripts.now_us = lambda: cluster.clock.us
        cluster.pass_ms(500)
        return client.replies[ticket]

    client = cluster.client(1)
    assert ask().startswith(b"-ERR the script ran for too long (at most 500 ms")
    cluster.replace(2, new)
    cluster.lead(1, 0)
    cluster.lead(3, 1)
    assert ask().startswith(b"-ERR the script ran for too long (at most 5000 ms")


def test_a_split_shard_accepts_scripts_without_keys_where_an_older_node_sends_them(old, new):
    cluster = cluster_of({1: new, 2: new, 3: old})
    cluster.pass_ms(3000)
    cluster.lead(1)
    assert cluster.members[1].splitting.begin(0, 8192, 1, 0) == ""
    cluster.pass_ms(2000)
    cluster.lead(1, 1)
    client = cluster.client(3)
    evaluate = old.part("data.table").COMMANDS[b"EVAL"]
    # Database 1 and the key "a" are in the new shard, database 0 begins in the old one.
    for own_db, db, watched in itertools.product((0, 1), (0, 1), (False, True)):
        client.session.db = own_db
        if watched:
            assert client.watch(b"a") == b"+OK\r\n"
        client.ticket += 1
        queue = [(db, evaluate, [b"EVAL", b"return redis.call('SET', 'n', 1)", b"0"])]
        client.node.commands.submit_transaction(client.session, client.ticket, queue)
        cluster.pass_ms(200)
        assert client.replies[client.ticket] == b"*1\r\n+OK\r\n"
