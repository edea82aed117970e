"""Replicas of two releases must do the same with the same log, and must understand each other's snapshots."""

import random

import pytest

from tests.upgrade.releases import SHORT_LOGS, cluster_of

COMMANDS = """
SET s1 text
SET s2 text PX 900
MSET s1 1 s2 2 s3 3
SETRANGE s3 9 more
GETEX s1 PX 500
RENAME s1 s4
COPY h1 h2 REPLACE
DEL s4 h2 z2 l2
HSET h1 a 1 b 2 c 3
HPEXPIRE h1 700 FIELDS 2 a b
HDEL h1 c
SADD t1 a b c
SPOP t1
SUNIONSTORE t2 t1 t1
ZADD z1 1 a 2 b
ZINCRBY z1 2 a
ZUNIONSTORE z2 2 z1 z2
RPUSH l1 a b c
LMOVE l1 l2 LEFT RIGHT
LTRIM l2 1 -1
XADD x1 * a 1
XGROUP CREATE x1 g 0 MKSTREAM
XREADGROUP GROUP g me STREAMS x1 >
XTRIM x1 MAXLEN 5
PFADD p1 a b
PEXPIRE z1 800
PERSIST h1
SORT t1 ALPHA STORE l3
FLUSHDB
""".strip().splitlines()
LARGE = [
    ["HSET", "h1", *(text for field in range(300) for text in (f"f{field}", "value"))],
    ["ZADD", "z1", *(text for score in range(300) for text in (f"{score}", f"m{score}"))],
    ["RPUSH", "l1", *["element" * 9] * 100],
    ["EVAL", "redis.call('SET', KEYS[1], 1) return redis.call('INCR', KEYS[2])", "2", "s1", "s5"],
]


@pytest.mark.slow
@pytest.mark.parametrize("older", [1, 2])
def test_replicas_of_two_releases_stay_equal(old, new, older):
    """`older` of three nodes run the old release."""
    rng = random.Random(older)
    releases = {number: old if number <= older else new for number in (1, 2, 3)}
    cluster = cluster_of(releases, way_back_us=1 << 50, shards=2, **SHORT_LOGS)
    for leader in (1, 2, 3):
        for shard in (0, 1):
            cluster.lead(leader, shard)
        away = leader % 3 + 1
        cluster.stop(away)
        clients = [cluster.client(number) for number in cluster.nodes]
        for _ in range(100):
            words = rng.choice(LARGE) if rng.random() < 0.1 else rng.choice(COMMANDS).split()
            rng.choice(clients).send(*words)
            cluster.pass_ms(rng.choice((0, 10, 50)))
        cluster.start(away)
        cluster.check_replicas()
        assert cluster.members[away].counters["snapshots_installed"]


@pytest.mark.slow
@pytest.mark.parametrize("leader", [1, 3])
def test_a_paxos_shard_splits_among_nodes_of_two_releases(old, new, leader):
    releases = {1: old, 2: old, 3: new}
    cluster = cluster_of(releases, way_back_us=1 << 50, consensus="paxos")
    cluster.lead(leader)
    assert cluster.client(leader).ask("MSET", "a", "1", "b", "2") == b"+OK\r\n"
    cluster.pass_ms(1000)
    change = releases[leader].part("cluster.changes").BeginSplit(0, 0)
    cluster.members[leader].cluster.propose(change, lambda outcome: None)
    cluster.pass_ms(3000)
    cluster.check_replicas()
    for number in (1, 2, 3):
        assert len(cluster.members[number].cluster.state.shards) == 2
        assert cluster.client(number).ask("MGET", "a", "b") == b"*2\r\n$1\r\n1\r\n$1\r\n2\r\n"


@pytest.mark.slow
def test_replicas_of_two_releases_apply_a_correction_of_the_counts(old, new):
    cluster = cluster_of({1: old, 2: old, 3: new}, way_back_us=1 << 50)
    cluster.lead(3)
    cluster.client(3).ask("SET", "a", "1", "EX", "100")
    cluster.pass_ms(300)
    for node in cluster.nodes.values():
        node.replicas[0].state.counts[0] += 5
    cluster.nodes[3].replicas[0].is_counted = False
    cluster.check_replicas()
    cluster.lead(1)
    assert cluster.client(1).ask("DBSIZE") == b":1\r\n"
