"""With write-all, a leader of the meta shard cannot serve while a voter is away, but it applies entries."""

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.changes import ChangeUser, DeleteUsers
from quoit.data.users import User
from quoit.wire.handshake import PROTOCOL
from tests.unit.node.harness import Cluster

pytestmark = [pytest.mark.slow, pytest.mark.only("paxos")]


@pytest.mark.parametrize("leads", [False, True])
def test_a_node_deletes_a_user_if_it_learns_the_outcome_after_the_leader_has_died(leads):
    cluster = Cluster(quorum="all", meta_shard=True, sealed=PROTOCOL)
    cluster.pass_s(3)
    leader, (late, informed) = cluster.leader(META_SHARD), cluster.followers(META_SHARD)
    record, outcomes = cluster.members[leader].cluster, []
    record.propose(ChangeUser("app", ("on",), User()), outcomes.append)
    cluster.pass_ms(200)
    cluster.held = {leader}
    record.propose(DeleteUsers(("app",)), outcomes.append)
    cluster.pass_ms(20)
    cluster.held, cluster.slow = set(), {(leader, late)}
    cluster.pass_ms(150)
    assert "app" in cluster.members[late].cluster.state.users
    assert "app" not in cluster.members[informed].cluster.state.users
    cluster.stop(leader)
    cluster.nodes[informed if leads else late].replicas[META_SHARD].core.election_us += 1_000_000
    cluster.pass_s(3)
    assert cluster.nodes[late].replicas[META_SHARD].core.is_leader == leads
    assert "app" not in cluster.members[late].cluster.state.users
