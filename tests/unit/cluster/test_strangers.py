"""Nodes that have never connected, although they are listed in `peers` or have asked to join."""

import pytest

from quoit.cluster.changes import Join
from quoit.cluster.state import LIVE, NodeRecord
from quoit.gateways.resp.sentinel_events import master_of
from tests.unit.cluster.test_on_nodes import Record
from tests.unit.node.harness import Cluster


def known(cluster: Cluster) -> list[list[int]]:
    return [sorted(member.peers.nodes) for member in cluster.members.values()]


@pytest.mark.slow
def test_a_store_forgets_the_peers_that_were_listed_after_its_creation() -> None:
    """No command could remove them. They would keep `file:` clients and `quoit repair` out for good."""
    cluster = Cluster(3, absent=(2, 3), founders=(1,), meta_shard=True)
    Record(cluster).until(lambda: known(cluster) == [[1]], 60_000)
    assert not cluster.members[1].status().isolated


@pytest.mark.slow
def test_a_forgotten_node_can_still_join() -> None:
    cluster = Cluster(4, absent=(4,), founders=(1, 2, 3), meta_shard=True)
    record = Record(cluster)
    record.until(lambda: known(cluster) == [[1, 2, 3]] * 3, 20_000)
    record.change(Join(NodeRecord(id=0, name="")))
    cluster.pass_s(10)
    assert known(cluster) == [[1, 2, 3, 4]] * 3
    cluster.start(4)
    record.until(lambda: record.state.node(4).state == LIVE, 5_000)


@pytest.mark.slow
def test_a_node_with_an_old_record_forgets_nobody() -> None:
    """The other node may have joined since."""
    cluster = Cluster(4, absent=(4,), founders=(1, 2, 3), meta_shard=True)
    Record(cluster)
    cluster.stop(2)
    cluster.stop(3)
    cluster.pass_s(60)
    assert cluster.members[1].liveness.is_away(4)
    assert known(cluster) == [[1, 2, 3, 4]]


@pytest.mark.slow
@pytest.mark.parametrize("size", [1, 3])
def test_a_node_that_has_failed_to_join_does_not_count_for_a_majority(size: int) -> None:
    """Sentinel clients would find no master for ten minutes, although the cluster serves every key."""
    cluster = Cluster(size, meta_shard=True)
    Record(cluster).change(Join(NodeRecord(id=4, name="")))
    if size == 3:
        cluster.stop(3)
    cluster.pass_s(10)
    for member in cluster.members.values():
        assert member.liveness.is_away(4)
        assert not member.status().isolated
        assert master_of(member.status()) is not None


@pytest.mark.slow
def test_a_node_counts_for_a_majority_once_it_has_connected() -> None:
    cluster = Cluster(2, absent=(2,), founders=(1,), meta_shard=True)
    record = Record(cluster)
    record.change(Join(NodeRecord(id=2, name="")))
    cluster.start(2)
    record.until(lambda: record.state.node(2).state == LIVE, 5_000)
    cluster.stop(2)
    cluster.pass_s(10)
    assert cluster.members[1].status().isolated
