"""`rebalance_bytes_per_s` also limits the snapshots of returning voters (docs/how-to/change-a-cluster.md)."""

import pytest

from tests.known_limits import beyond
from tests.unit.cluster.test_on_nodes import Record, fill
from tests.unit.node.harness import Client, Cluster


@pytest.mark.slow
@pytest.mark.parametrize("rate", [1 << 25, beyond("all snapshots share the rate of moves", 5_000)])
def test_a_voter_that_the_quorum_needs_catches_up_quickly_whatever_the_rate_of_moves(rate):
    cluster = Cluster(
        meta_shard=True, flush_log_bytes=1_000, log_tail_entries=1, snapshot_chunk_records=10
    )
    record = Record(cluster, rebalance_bytes_per_s=rate, split=False)
    cluster.stop(3)
    cluster.settle()
    fill(cluster, 100)
    cluster.start(3)
    cluster.stop(2)
    cluster.pass_s(3)
    assert not record.state.jobs
    assert Client(cluster, 1).ask("SET", "k", "v") == b"+OK\r\n"
