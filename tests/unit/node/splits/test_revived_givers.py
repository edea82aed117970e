"""With write-all, a power cut just after a merge can bring the giver back on only some of its nodes."""

import pytest

from quoit.cluster.changes import BeginMerge
from tests.unit.node.damage.test_wrong_record import Remembering
from tests.unit.node.harness import Client, Cluster

pytestmark = [pytest.mark.only("paxos"), pytest.mark.slow]


@pytest.mark.parametrize("flushed", [1, 2, 3])
def test_a_giver_that_can_never_commit_again_ends(monkeypatch, flushed):
    """The power fails before the logs have recorded that GIVE is chosen."""
    monkeypatch.setattr("quoit.paxos.core._QUIET_US", 1 << 62)
    cluster = Remembering(3, shards=2, quorum="all")
    cluster.pass_s(1)
    assert Client(cluster, 1).ask("MSET", "a", "1", "b", "1") == b"+OK\r\n"
    others = [number for number in cluster.nodes if number != flushed]
    cluster.still = set(others)
    cluster.members[1].cluster.propose(BeginMerge(1), lambda outcome: None)
    cluster.pass_s(3)
    assert all(1 not in node.replicas for node in cluster.nodes.values())

    for number in (1, 2, 3):
        cluster.records[number] = cluster.members[number].cluster.state
        cluster.power_off(number)
    cluster.still = set()
    for number in others:
        cluster.start(number)
    cluster.pass_s(2)
    assert all(cluster.nodes[number].replicas[1].core.leader for number in others)
    cluster.start(flushed)
    cluster.pass_s(4)

    for number in (1, 2, 3):
        for key in "ab":
            assert Client(cluster, number).ask("INCR", key) == b":%d\r\n" % (1 + number)
    assert all(1 not in node.replicas for node in cluster.nodes.values())
    assert len({node.replicas[0].state.epoch for node in cluster.nodes.values()}) == 1


def test_a_leader_that_cannot_commit_stays_if_only_the_record_says_that_it_has_merged():
    cluster = Cluster(shards=2, quorum="all")
    cluster.stop(cluster.leader(1))
    cluster.pass_s(2)
    for node in cluster.nodes.values():
        node.shards.end_merged(lambda shard: shard == 1)
    assert all(1 in node.replicas for node in cluster.nodes.values())
