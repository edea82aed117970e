"""Tests and the simulator make thousands of nodes in one process, so a node that is gone must be freed."""

import gc
import weakref

import pytest

from tests.unit.node.harness import Client, Cluster


@pytest.mark.slow
def test_nodes_are_freed_although_writes_were_under_way():
    """The collector cannot see a cycle that leads through a struct with `gc=False`."""
    cluster = Cluster()
    cluster.held = set(cluster.followers())
    for number in cluster.nodes:
        Client(cluster, number).send("SET", "key", "value")
    cluster.run()
    assert cluster.nodes[cluster.leader()].replicas[0].inflight
    clock = weakref.ref(cluster.clock)
    del cluster
    gc.collect()
    assert clock() is None
