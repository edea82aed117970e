"""What older releases do with a node that was removed."""

import pytest

from tests.known_limits import beyond
from tests.upgrade.releases import released

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("leader", ["e259345", beyond("it takes no node back", "6bffdb3")])
def test_the_leader_of_the_record_takes_a_removed_node_back(leader):
    changes, state = map(released(leader).part, ("cluster.changes", "cluster.state"))
    address = {"host": "127.0.0.1", "peer_port": 1, "resp_port": 2, "admin_port": 3}
    nodes = tuple(
        state.NodeRecord(id=number, name=f"n{number}", state=condition, **address)
        for number, condition in ((1, state.LIVE), (2, state.REMOVED))
    )
    try:
        after = changes._set_state(
            state.ClusterState(nodes=nodes), changes.SetState(2, state.DEAD), 0
        )
    except changes.Refused as refusal:
        raise AssertionError(refusal) from None
    assert after.node(2).state == state.DEAD
