"""A replica that has left its node takes no memory there."""

import gc

import pytest

from quoit.quorum.entry_log import EntryLog
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.members.test_membership import move


def logs():
    return sum(type(one) is EntryLog for one in gc.get_objects())


@pytest.mark.slow
def test_the_entries_of_a_replica_are_freed_without_the_garbage_collector():
    cluster = Cluster(4, founders=(1, 2, 3))
    leader = cluster.leader()
    client = Client(cluster, leader)
    client.ask("SET", "k", "v", "EX", "100")
    assert client.ask("GET", "k") == b"$1\r\nv\r\n"
    gc.collect()
    gc.disable()
    try:
        before = logs()
        move(cluster, leader, 4)
        cluster.pass_s(2)
        assert not cluster.nodes[leader].replicas
        assert logs() == before
    finally:
        gc.enable()
