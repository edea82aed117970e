"""Commands on several shards, while node 2 can send to node 1 but hears nothing from it."""

import pytest

from tests.unit.node.harness import Client, Cluster


@pytest.fixture
def cluster():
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


@pytest.mark.parametrize("name", ["MGET", "DEL"])
def test_a_pipeline_waits_only_once_for_a_silent_leader(cluster, name):
    client = Client(cluster, 2)
    for _ in range(4):
        client.send(name, _key_at(cluster, 2), _key_at(cluster, 1))
    cluster.pass_s(6)
    assert [reply.split()[0] for reply in client.replies.values()] == [b"-CLUSTERDOWN"] * 4
