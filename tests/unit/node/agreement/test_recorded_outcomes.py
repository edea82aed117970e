"""When a Paxos replica spends a log write only on recording which entries are chosen."""

import pytest

from tests.unit.node.harness import Client, Cluster

pytestmark = pytest.mark.only("paxos")


def log_writes(cluster):
    return [node.disk.counters["log_writes"] for node in cluster.nodes.values()]


@pytest.mark.parametrize(("quorum", "extra"), [("all", 1), ("majority", 0)])
def test_only_the_last_of_many_writes_with_write_all_costs_another_log_write(quorum, extra):
    cluster = Cluster(quorum=quorum)
    client = Client(cluster, cluster.leader())
    client.ask("SET", "k", "0")
    cluster.pass_s(2)
    before = log_writes(cluster)
    for number in range(5):
        client.ask("SET", "k", str(number))
        cluster.pass_ms(300)
    assert log_writes(cluster) == [count + 5 for count in before]
    cluster.pass_s(2)
    assert log_writes(cluster) == [count + 5 + extra for count in before]


def test_a_full_disk_keeps_its_reserve_for_deletions():
    cluster = Cluster(quorum="all")
    client = Client(cluster, cluster.leader())
    client.ask("SET", "k", "0")
    for disk in cluster.disks.values():
        disk.full()
    cluster.pass_s(3)
    before = log_writes(cluster)
    assert client.ask("DEL", "k") == b":1\r\n"
    cluster.pass_s(2)
    assert log_writes(cluster) == [count + 1 for count in before]
