"""A node that asks for no name gets one that is free."""

import pytest

from quoit.cluster.changes import Join
from quoit.cluster.rules import change_cluster
from quoit.cluster.state import DEAD, JOINING, LIVE, REMOVED, ClusterState, NodeRecord


@pytest.mark.parametrize(
    ("namesake", "name"), [(LIVE, "n3-3"), (DEAD, "n3-3"), (JOINING, "n3-3"), (REMOVED, "n3")]
)
def test_a_node_joins_although_another_one_has_its_default_name(namesake, name):
    nodes = (NodeRecord(id=1, name="n1", state=LIVE), NodeRecord(id=2, name="n3", state=namesake))
    join = Join(NodeRecord(id=0, name="", host="new", peer_port=1, request="nonce"))
    after = change_cluster(ClusterState(nodes=nodes), join, 0)
    assert after.nodes[:2] == nodes
    assert after.node(3).name == name
    assert change_cluster(after, join, 1) is after


def test_it_takes_the_name_of_a_joining_node_that_had_its_address():
    old = NodeRecord(id=2, name="n3", host="new", peer_port=1, request="earlier")
    nodes = (NodeRecord(id=1, name="n1", state=LIVE), old)
    join = Join(NodeRecord(id=0, name="", host="new", peer_port=1, request="nonce"))
    after = change_cluster(ClusterState(nodes=nodes), join, 0)
    assert (after.node(2).state, after.node(3).name) == (REMOVED, "n3")
