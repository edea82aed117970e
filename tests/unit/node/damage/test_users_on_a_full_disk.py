"""A full disk still takes log entries, but neither a new `record.json` nor a flush of the engine."""

import pytest

from quoit.cluster.changes import ChangeUser, DeleteUsers
from quoit.data.users import User
from quoit.wire.handshake import PROTOCOL
from tests.known_limits import beyond
from tests.unit.cluster.test_replayed_removal import apply
from tests.unit.node.damage.test_wrong_record import Remembering


@pytest.mark.slow
@pytest.mark.parametrize(
    ("consensus", "is_saved"),
    [
        ("raft", True),
        ("raft", False),
        ("paxos", True),
        beyond("the users of record.json count until the log is replayed", "paxos", False),
    ],
)
def test_a_deleted_user_is_gone_when_a_restarted_node_serves_keys(consensus, is_saved):
    cluster = Remembering(1, consensus=consensus, sealed=PROTOCOL)
    cluster.pass_s(3)
    apply(cluster, ChangeUser("app", ("on",), User()))
    before = cluster.members[1].cluster.state
    apply(cluster, DeleteUsers(("app",)))
    cluster.records[1] = cluster.members[1].cluster.state if is_saved else before
    cluster.power_off(1)
    cluster.start(1)
    for _ in range(10):
        cluster.pass_ms(10)
        assert not (0 in cluster.nodes[1].serving and cluster.members[1].users.all)
    assert 0 in cluster.nodes[1].serving
