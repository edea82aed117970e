"""Replicas of shards of which their node is no member. A decommission would wait for them for ever."""

import pytest

from quoit.node.shards import Shards
from quoit.quorum.members import Members
from quoit.shard.replica import Replica
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_splitting import keys, split


@pytest.fixture
def cluster(monkeypatch):
    """Node 3 applies a split although its replica was removed just before. It is no member of the child."""
    apply = Replica._split

    def remove_first(self, *more):
        members, self.state.members = self.state.members, Members((1, 2))
        apply(self, *more)
        self.state.members = members

    monkeypatch.setattr(Replica, "_split", remove_first)
    cluster = Cluster()
    client = Client(cluster, 1)
    for key in keys():
        client.ask("SET", key, "v")
    return cluster


def check(cluster):
    assert [list(cluster.nodes[number].replicas) for number in (1, 2, 3)] == [[0, 1], [0, 1], [0]]
    slots = {int.from_bytes(key[2:4], "big") for key in cluster.engines[3].data if key[:1] == b"m"}
    assert slots and max(slots) <= cluster.nodes[3].replicas[0].state.slot_high
    assert all(Client(cluster, 3).ask("GET", key) == b"$1\r\nv\r\n" for key in keys())


@pytest.mark.slow
def test_a_node_that_was_removed_before_a_split_gets_no_replica_of_the_child(cluster):
    split(cluster)
    cluster.pass_ms(300)
    check(cluster)
    cluster.stop(3)
    cluster.start(3)
    cluster.pass_ms(300)
    check(cluster)


@pytest.mark.slow
def test_such_a_replica_of_an_older_release_is_removed(cluster, monkeypatch):
    with monkeypatch.context() as old:
        old.setattr(Shards, "_drop_child", lambda self, place: None)
        split(cluster)
        cluster.stop(3)
    cluster.start(3)
    assert list(cluster.nodes[3].replicas) == [0, 1]
    cluster.pass_ms(1_000)
    check(cluster)
