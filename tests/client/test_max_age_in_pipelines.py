"""Which reads of a pipeline a node answers itself, for a client with `max_age`."""

import pytest

from quoit.client.simulated import SimulatedCluster
from tests.client.test_max_age import is_old, old_reads


@pytest.mark.slow
@pytest.mark.parametrize(("last", "answered"), [("PING", 2), ("SET other 1", 0)])
def test_the_reads_before_a_write_of_their_pipeline_go_to_the_leader(last, answered):
    """They need receipts, because the client may send the whole pipeline again."""
    cluster = SimulatedCluster()
    db = cluster.client(1, max_age=60)
    assert is_old(cluster, 1, db)
    before = old_reads(cluster, 1)
    db.pipeline(transaction=False).get("a").get("b").execute_command(*last.split()).execute()
    assert old_reads(cluster, 1) - before == answered
