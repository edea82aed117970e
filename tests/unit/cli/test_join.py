"""What a node that has just joined says about itself."""

import msgspec

from quoit.cli.join import spare_text
from quoit.cluster.changes import Join, NodeSeen, PlaceShards, change_cluster
from quoit.cluster.observed import fingerprint
from quoit.cluster.state import ClusterState, NodeRecord
from tests.unit.cluster.test_decide import record


def _planned(state: ClusterState, *replicas: int) -> ClusterState:
    shards = tuple(msgspec.structs.replace(one, replicas=replicas) for one in state.shards)
    return change_cluster(state, PlaceShards(shards, fingerprint(state)), 0)


def test_a_node_that_gets_no_replica_says_so_when_that_is_decided() -> None:
    state: ClusterState = record(nodes=3, shards=1)
    node = NodeRecord(id=4, name="n4")
    state = change_cluster(state, Join(node), 0)
    assert spare_text(_planned(state, 1, 2, 3), 4) is None
    state = change_cluster(state, NodeSeen(node), 0)
    assert spare_text(state, 4) is None
    assert "split a shard" in (spare_text(_planned(state, 1, 2, 3), 4) or "")
    assert spare_text(_planned(state, 1, 2, 4), 4) == ""
