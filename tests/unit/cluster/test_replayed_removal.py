"""A node that is taken back finds its own removal in the log of the meta shard."""

import pytest

from quoit.base import limits
from quoit.base.slots import META_SHARD
from quoit.cluster.changes import SetState
from quoit.cluster.state import DEAD, LIVE, REMOVED
from tests.unit.node.damage.test_wrong_record import Remembering

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_a_node_that_is_taken_back_does_not_stop_while_it_catches_up(consensus, monkeypatch):
    """The removal and its undoing arrive in different messages, as they do if the log is long."""
    monkeypatch.setattr(limits, "APPEND_BYTES_MAX", 100)
    monkeypatch.setattr(limits, "FRAME_BYTES_SOFT", 500)
    cluster = Remembering(3, consensus=consensus)
    cluster.pass_s(2)
    leader, node = cluster.leader(META_SHARD), cluster.follower(META_SHARD)
    cluster.records[node] = cluster.members[node].cluster.state
    cluster.stop(node)
    outcomes = []
    for state in DEAD, REMOVED, DEAD:
        cluster.members[leader].cluster.propose(SetState(node, state), outcomes.append)
        cluster.pass_ms(50)
    assert outcomes == ["", "", ""]

    cluster.slow = {(leader, node)}
    cluster.start(node)
    record = cluster.members[node].cluster
    for _ in range(200):
        if cluster.waiting:
            source, _, frame = cluster.waiting.pop(0)
            cluster.nodes[node].on_frame(source, frame)
        cluster.pass_ms(10)
        assert not record.removed
    assert record.state.node(node).state == LIVE
