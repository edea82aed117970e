"""A node repeats two splits, and its damaged log has the second one but no record of the resulting shard."""

import pytest

from tests.unit.node.damage.test_forgotten_halves import HALF, NEW, OK, outlive_leader, ruin, split
from tests.unit.node.harness import Client, Cluster

QUARTER = 11
"""The shard that gets the key `a` from HALF. The key `d` stays behind."""


def without_quarter(source, target, frame):
    frame.core[:] = [one for one in frame.core if one[0] != QUARTER]
    return frame


@pytest.mark.slow
def test_a_split_in_the_damaged_log_of_a_repeated_half_loses_no_write():
    cluster = Cluster()
    leader = cluster.leader()
    ruined, lagging = cluster.followers()
    client = Client(cluster, leader)
    split(cluster)
    cluster.still = {ruined}
    assert cluster.members[leader].splitting.begin(HALF, 12288, QUARTER, 1) == ""
    cluster.pass_ms(500)
    cluster.flush(ruined)  # The split waits for this flush, and the quarter for the next one.
    cluster.pass_ms(100)
    assert QUARTER in cluster.nodes[ruined].shards.unborn
    assert client.ask("SET", "d", "x" * 5000) == OK
    kept = set(cluster.disks[ruined].written_pages("log")[:-1])
    cluster.still = set()
    cluster.pass_ms(500)
    cluster.disconnect(leader, lagging)
    assert client.ask("SET", "a", "new") == OK

    ruin(cluster, ruined, kept=kept)
    assert not cluster.nodes[ruined].disk.log.remembered(QUARTER).must_reach
    cluster.edit = without_quarter
    cluster.connect(leader, lagging)
    cluster.pass_ms(1000)
    assert QUARTER in cluster.nodes[ruined].replicas
    assert outlive_leader(cluster, leader, lagging) == NEW
