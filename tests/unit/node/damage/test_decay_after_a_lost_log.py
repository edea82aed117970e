"""A node has lost its log and its mark. Then the record decays that says whether its replica has healed."""

import pytest

from quoit.base import limits
from quoit.storage import log_format as form
from quoit.storage.segment_reader import SegmentReader
from tests.known_limits import beyond
from tests.unit.node.damage.test_only_voter_without_log import (
    NEW,
    OK,
    Client,
    Cluster,
    begin,
    catch_up_while_alone,
    finish,
    flush,
    ruin,
)


def restart(cluster, decayed_kind):
    """Restart node 1. Unless the kind is None, the first record with such an item decays meanwhile."""
    disk, segment = cluster.disks[1], cluster.nodes[1].disk.log.segment
    cluster.stop(1)
    if decayed_kind is not None:
        with SegmentReader(disk, segment, None) as reader:
            at = 0
            while all(item[0] != decayed_kind for item in form.items(reader.record(at)[2], 0)):
                at += form.RECORD_HEAD + len(reader.record(at)[2])
        disk.flip_at(form.segment_name(segment), at + form.RECORD_HEAD + 3)
    cluster.start(1)
    cluster.pass_s(2)


@pytest.mark.parametrize("kind", [None, beyond("it leads alone with old data", form.DAMAGED)])
def test_a_former_only_voter_that_still_catches_up_does_not_lead(monkeypatch, kind):
    monkeypatch.setattr(limits, "APPEND_BYTES_MAX", 200)
    cluster = Cluster(3, founders=(1,))
    operation = begin(cluster, "add-replica", 2)
    while not cluster.nodes[2].counters["snapshots_installed"]:
        cluster.pass_ms(10)
    cluster.nodes[1].disk.compaction.want_flush()
    cluster.run()
    cluster.still = {1}
    for _ in range(8):
        assert Client(cluster, 1).ask("SET", "b", "old" * 70) == OK
    finish(cluster, operation)
    finish(cluster, begin(cluster, "add-replica", 3))
    finish(cluster, begin(cluster, "leader", 2))
    assert Client(cluster, 1).ask("SET", "b", "new") == OK
    ruin(cluster, 1, cluster.engines[1].crash(0))
    cluster.still = set()
    catch_up_while_alone(cluster)
    for _ in range(2):
        cluster.step()
    restart(cluster, kind)
    assert [Client(cluster, node).ask("GET", "b") for node in (1, 2, 3)] == [NEW] * 3


@pytest.mark.parametrize("kind", [None, beyond("it waits for a leader for ever", form.HEALED)])
def test_a_replica_that_has_healed_and_become_the_only_voter_leads(kind):
    cluster = Cluster(3)
    finish(cluster, begin(cluster, "leader", 2))
    assert Client(cluster, 2).ask("SET", "b", "old") == OK
    ruin(cluster, 1)
    cluster.pass_s(2)
    for change, node in [("leader", 1), ("remove-replica", 2), ("remove-replica", 3)]:
        finish(cluster, begin(cluster, change, node))
    assert Client(cluster, 1).ask("SET", "b", "new") == OK
    flush(cluster, 1)
    restart(cluster, kind)
    assert Client(cluster, 1).ask("GET", "b") == NEW
