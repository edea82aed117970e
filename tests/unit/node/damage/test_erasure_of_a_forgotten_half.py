"""A node loses its engine during a split, and the new half moves away while the node is down."""

import pytest

from quoit.cluster.changes import BeginSplit, SetState
from quoit.cluster.state import DEAD
from quoit.runtime.own_records import read_log
from tests.known_limits import beyond
from tests.unit.node.damage.test_wrong_record import Remembering
from tests.unit.node.splits.test_merging import write


def erase_log(cluster, number):
    """What a round of erasure does to the log."""
    node = cluster.nodes[number]
    node.disk.end_segment()
    node.disk.compaction.want_flush()
    cluster.pass_s(1)
    for _ in range(3):
        node.disk.forget_entries(node.replicas, node.disk.log.last_indexes(), waits=False)
        cluster.pass_ms(200)


@pytest.mark.slow
@pytest.mark.parametrize(
    "restarts", [True, beyond("the log of such a half stays until the next start", False)]
)
def test_erasure_removes_the_old_values_of_that_half(restarts):
    cluster = Remembering(4, replication_factor=3)
    cluster.pass_s(1)
    number = next(one for one in cluster.followers(0) if 0 in cluster.nodes[one].replicas)
    record = cluster.members[cluster.leader(0)].cluster
    write(cluster, "first")
    disk = cluster.nodes[number].disk
    disk.compaction.want_flush()
    cluster.pass_ms(100)
    disk.forget_entries(cluster.nodes[number].replicas, {0: disk.log.reach(0)}, waits=False)
    cluster.pass_ms(100)
    record.propose(BeginSplit(0, 8192), lambda _: None)
    nodes = cluster.nodes
    while not (1 in nodes[number].replicas and any(1 in one.serving for one in nodes.values())):
        cluster.pass_ms(10)
    write(cluster, "secret")
    cluster.records[number] = cluster.members[number].cluster.state
    cluster.stop(number)
    cluster.engines[number] = type(cluster.engines[number])(crashable=True)
    cluster.pass_s(2)
    record.propose(SetState(number, DEAD), lambda _: None)
    cluster.pass_s(20)
    write(cluster, "new")
    cluster.start(number)
    cluster.pass_s(15)
    if restarts:
        erase_log(cluster, number)
        cluster.records[number] = cluster.members[number].cluster.state
        cluster.stop(number)
        cluster.start(number)
        cluster.pass_s(5)
    for _ in range(4):
        erase_log(cluster, number)
    logs = read_log(cluster.disks[number]).shards.values()
    assert not [entry for log in logs for entry in log.entries if b"secret" in entry.data]
