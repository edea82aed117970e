"""Commands through a node that has heard nothing from a connected leader for seconds."""

import pytest

from quoit.cluster.membership import Request
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.test_old_reads import isolate
from tests.unit.node.test_snapshots_on_slow_links import MIB, SlowLink


@pytest.mark.xfail(strict=True, reason="the leader counts as silent while a chunk is on its way")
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


@pytest.mark.xfail(strict=True, reason="a silent leader counts as reachable")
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
