"""Nodes put their stretches of a log behind GONE, while older releases ask or answer."""

import pytest

from quoit.shard.history_clock import HISTORY_LEVEL
from tests.upgrade.releases import SHORT_LOGS, cluster_of


def read(cluster, node, after):
    client = cluster.client(node)
    client.send("XREAD", "STREAMS", "__keyspace@0__:*", after)
    cluster.pass_ms(1000)
    return client.replies[1]


@pytest.mark.slow
@pytest.mark.parametrize("leader", [1, 2])
def test_nothing_follows_the_gone_that_a_consumer_gets(old, new, leader):
    if old.protocol < HISTORY_LEVEL:
        pytest.skip("there is no history beside this release")
    cluster = cluster_of({1: old, 2: new, 3: new}, **SHORT_LOGS)
    cluster.pass_ms(2000)
    cluster.lead(leader)
    cluster.client(1).ask("SET", "a", "first")
    after = read(cluster, 1, "+").split(b"\r\n")[7].decode()
    for _ in range(20):
        cluster.client(1).ask("SET", "a", "x" * 4000)
    cluster.pass_ms(1000)
    for node in cluster.nodes.values():
        node.disk.log.old._runs.clear()
    for node in cluster.nodes:
        error, rest = read(cluster, node, after).split(b"\r\n", 1)
        assert error.startswith(b"-GONE the changes") and not rest
