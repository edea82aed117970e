"""A node asks for the cluster's record with the version of its own copy. That looks like the leader's
announcement, but does not show that this version is the newest."""

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.changes import ChangeUser, Join, Raise, SetState
from quoit.cluster.state import DEAD, REMOVED, SECURITY_LEVEL, NodeRecord
from quoit.data.users import User
from tests.unit.cluster.test_replaced_leader import apply
from tests.unit.node.harness import Cluster

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("protocol", ["raft", "paxos"])
def test_a_former_leader_does_not_stop_a_node_that_was_taken_back(protocol):
    """A node whose record is current refuses removed nodes for good, and gives the secret for a token that
    its copy calls unused."""
    cluster = Cluster(5, absent=(5,), founders=(1, 2, 3, 4), meta_shard=True, consensus=protocol)
    cluster.pass_s(3)
    joins = Join(NodeRecord(id=5, name="n5", peer_port=5))
    apply(cluster, Raise(SECURITY_LEVEL), joins, SetState(5, REMOVED))
    cluster.pass_s(1)
    former = cluster.leader(META_SHARD)
    asker = next(id for id, one in cluster.nodes.items() if META_SHARD not in one.replicas)
    voters = cluster.nodes.keys() - {former, asker}
    for voter in voters:
        cluster.disconnect(former, voter)
        cluster.disconnect(asker, voter)
    cluster.pass_s(8)
    apply(cluster, SetState(5, DEAD))
    (follower,) = voters - {cluster.leader(META_SHARD)}
    cluster.connect(asker, follower)
    record = cluster.members[former].cluster
    assert record.refuses(5)
    assert not record.is_current(cluster.clock.us)

    cluster.members[follower].users.change(ChangeUser("shop", ("on",), User()), lambda _: None)
    cluster.pass_s(1)
    assert not (record.refuses(5) and record.is_current(cluster.clock.us))
