"""Commands through a node that has heard nothing from a connected leader for seconds."""

import pytest

from quoit.cluster.membership import Request
from tests.unit.node.agreement.test_old_reads import isolate
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.members.test_snapshots_on_slow_links import MIB, SlowLink


@pytest.mark.slow
def test_a_write_succeeds_shortly_before_a_slow_chunk_arrives():
    cluster = Cluster(2, founders=(1,), replication_factor=1)
    for number in range(6):
        Client(cluster, 1).ask("SET", f"{{a}}{number}", "v" * MIB)
    link = SlowLink(cluster, seconds_per_mib=6)
    cluster.members[1].membership.begin(Request(kind="add-replica", shard=0, node=2))
    for _ in range(200):  # The first chunk is sent twice.
        link.tick()
    heard_us = cluster.nodes[2].links.heard_us
    for _ in range(60):
        if cluster.clock.us < heard_us[1] + 4_000_000:
            link.tick()
    client = Client(cluster, 2)
    ticket = client.send("INCR", "n")
    for _ in range(100):
        link.tick()
    assert client.replies[ticket] == b":1\r\n"


@pytest.mark.slow
@pytest.mark.parametrize("line", ["MGET a b", "BLPOP a 0"])
def test_the_commands_of_a_pipeline_wait_for_a_silent_leader_together(line):
    cluster = Cluster(4, shards=2, founders=(1, 2, 3))
    cluster.pass_ms(200)
    isolate(cluster, 4)
    cluster.pass_s(4)
    client = Client(cluster, 4)
    for _ in range(3):
        client.send(*line.split())
    client.send("SET", "a", "old")
    cluster.pass_s(12)
    Client(cluster, 1).ask("RPUSH", "a", "new")
    cluster.cut.clear()
    cluster.pass_s(6)
    assert client.replies[client.ticket].startswith(b"-CLUSTERDOWN")


@pytest.fixture
def cluster():
    """Node 2 can send to node 1, but hears nothing from it."""
    cluster = Cluster(size=3, shards=3, replication_factor=1, meta_shard=True)
    cluster.pass_s(1)
    cluster.cut.add((1, 2))
    cluster.nodes[1].on_peer(2, False)
    cluster.pass_s(4)
    return cluster


def _key_at(cluster, number):
    node = cluster.nodes[number]
    keys = (b"k%d" % count for count in range(100))
    return next(key for key in keys if node.commands.router.shard(0, key) in node.serving)


@pytest.mark.slow
@pytest.mark.parametrize("through", [2, 3])
@pytest.mark.parametrize("blocks", [False, True])
def test_a_move_that_needs_a_silent_leader_holds_up_nobody(cluster, through, blocks):
    keys = {number: _key_at(cluster, number) for number in (2, 1)}
    Client(cluster, 2).ask("RPUSH", keys[2], "job")
    mover = Client(cluster, through)
    mover.send(*(("BRPOPLPUSH", *keys.values(), "0") if blocks else ("RPOPLPUSH", *keys.values())))
    for _ in range(12):
        cluster.pass_ms(500, tick_ms=50)
        for number, key in keys.items():
            assert Client(cluster, number).ask("RPUSH", key, "job")
    assert mover.replies[1].startswith(b"-CLUSTERDOWN")

    cluster.connect(1, 2)
    cluster.pass_s(1)
    assert mover.ask("RPOPLPUSH", *keys.values()) == b"$3\r\njob\r\n"


@pytest.mark.slow
@pytest.mark.parametrize("name", ["MGET", "DEL"])
def test_a_pipeline_waits_only_once_for_a_silent_leader(cluster, name):
    client = Client(cluster, 2)
    for _ in range(4):
        client.send(name, _key_at(cluster, 2), _key_at(cluster, 1))
    cluster.pass_s(6)
    assert [reply.split()[0] for reply in client.replies.values()] == [b"-CLUSTERDOWN"] * 4


@pytest.mark.parametrize("beside_read", [False, True])
@pytest.mark.parametrize(("silent_ms", "reply"), [(4500, b"$1\r\na"), (5500, b"-UNKNOWN")])
def test_a_pop_waits_five_seconds_for_a_leader_that_falls_silent(silent_ms, reply, beside_read):
    """docs/explanation/what-acknowledged-means.md states this limit."""
    cluster = Cluster(size=2, replication_factor=1)
    client = Client(cluster, 3 - cluster.leader())
    client.ask("RPUSH", "jobs", "a", "b")
    cluster.slow.add((cluster.leader(), client.number))
    if beside_read:
        Client(cluster, client.number).send("GET", "other")
    ticket = client.send("LPOP", "jobs")
    cluster.pass_ms(silent_ms, tick_ms=50)
    cluster.slow.clear()
    for frame in cluster.waiting:
        cluster.deliver(*frame)
    cluster.pass_ms(100)
    assert client.replies[ticket].startswith(reply)
    assert client.ask("LLEN", "jobs") == b":1\r\n"
