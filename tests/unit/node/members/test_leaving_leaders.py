"""A Raft leader that has committed its own removal leads until its next tick. Its core would let it add
itself again meanwhile, which is not safe, so no operation may ask for that."""

import pytest

from quoit.cluster.membership import Request
from tests.unit.node.harness import Cluster


@pytest.mark.only("raft")
def test_a_leader_that_has_removed_itself_does_not_add_itself_again(monkeypatch):
    cluster = Cluster()
    leader = cluster.leader()
    core = cluster.nodes[leader].replicas[0].core
    monkeypatch.setattr("quoit.raft.membership.finish_change", lambda core, now_us: None)
    removal = core.change(core.members.without(leader), cluster.clock.us)
    cluster.run()
    assert (core.is_leader, core.commit_index) == (True, removal)
    cluster.members[leader].membership.attempt(Request(kind="add-replica", shard=0, node=leader))
    cluster.pass_ms(200)
    assert leader not in core.members.everyone
