"""What a hanging disk can cost (docs/how-to/rescue.md, docs/explanation/raft-paxos-write-all.md)."""

import pytest

from quoit.storage.buffered import BufferedEngine
from tests.known_limits import beyond
from tests.unit.node.damage.test_survivors import KEYS, flush, rescued, survivor, write
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_merging import lead


@pytest.mark.slow
@pytest.mark.parametrize(
    "hangs", [False, beyond("the log cannot complete what the engine has", True)]
)
def test_a_rescue_has_all_of_a_write_or_nothing(hangs):
    cluster = Cluster()
    write(cluster, "old")
    flush(cluster)
    number = cluster.follower()
    cluster.stop(number)
    engine = cluster.engines[number]
    buffer = cluster.engines[number] = BufferedEngine(engine, 0, 1 << 20)
    cluster.start(number)
    cluster.engines[number] = engine
    cluster.pass_ms(400)
    lead(cluster, 0, number)
    if hangs:
        cluster.held.add(number)
    write(cluster, "new")
    buffer.settle(len(KEYS) // 2)
    engine.flush()
    assert len(set(rescued(survivor(cluster, number)).values())) == 1


@pytest.mark.slow
@pytest.mark.only("paxos")
@pytest.mark.parametrize("role", ["follower", beyond("a new leader needs all disks", "leader")])
def test_with_write_all_other_keys_can_be_read_while_a_disk_hangs(role):
    cluster = Cluster(quorum="all")
    client = Client(cluster, cluster.leader())
    assert client.ask("SET", "a", "1") == b"+OK\r\n"
    cluster.held.add(getattr(cluster, role)())
    Client(cluster, cluster.leader()).send("SET", "b", "1")
    cluster.pass_s(3)
    ticket = client.send("GET", "a")
    cluster.pass_s(1)
    assert client.replies.get(ticket) == b"$1\r\n1\r\n"
