"""How far the level rises. tests/upgrade has the tests with several releases."""

from quoit.wire.handshake import PROTOCOL
from tests.unit.node.harness import Cluster


def test_directories_that_an_earlier_release_sealed_wait_for_the_next_protocol():
    cluster = Cluster(meta_shard=True, sealed=PROTOCOL - 1, upgraded_us=0)
    cluster.pass_s(3)
    for member in cluster.members.values():
        assert member.cluster.state.level == member.levels.wanted == PROTOCOL - 1
