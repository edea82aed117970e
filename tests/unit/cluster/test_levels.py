"""How far the level rises. tests/upgrade has the tests with several releases."""

import pytest

from quoit.base.slots import META_SHARD
from quoit.wire.handshake import PROTOCOL
from tests.unit.node.harness import Cluster


def test_directories_that_an_earlier_release_sealed_wait_for_the_next_protocol():
    cluster = Cluster(meta_shard=True, sealed=PROTOCOL - 1, upgraded_us=0)
    cluster.pass_s(3)
    for member in cluster.members.values():
        assert member.cluster.state.level == member.levels.wanted == PROTOCOL - 1


@pytest.mark.slow
def test_no_disk_is_blamed_if_the_leader_cannot_reach_a_node():
    cluster = Cluster(meta_shard=True, sealed=PROTOCOL - 1, upgraded_us=0, way_back_us=5_000_000)
    cluster.pass_s(2)
    assert cluster.leader(META_SHARD) == 1
    cluster.disconnect(1, 3)
    cluster.pass_s(18)
    first, second = cluster.members[1], cluster.members[2]
    assert first.status().upgrade.held_by == {"n3": "does not answer"}
    assert second.status().upgrade.held_by == {
        "n1": "leads the cluster's record, but may not reach all nodes"
    }
    cluster.connect(1, 3)
    cluster.pass_s(3)
    assert second.levels.wanted == PROTOCOL
