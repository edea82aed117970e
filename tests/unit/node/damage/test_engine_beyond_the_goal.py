"""The end of a log was cut off, so neither the mark nor the lost bytes say how far the log went."""

import pytest

from quoit.base import limits
from quoit.storage import log_format as form
from quoit.storage.mark import SLOT_BYTES
from tests.unit.node.damage.test_decay_after_a_lost_log import catch_up_to
from tests.unit.node.damage.test_only_voter_without_log import (
    NEW,
    OK,
    Client,
    Cluster,
    begin,
    finish,
    flush,
)

pytestmark = pytest.mark.slow


def later_cut(cluster, node):
    """Write a key. Returns a function that cuts the power, sets the mark back to this moment, and cuts the
    log off before that write."""
    disk, log = cluster.disks[node], cluster.nodes[node].disk.log
    segment = form.segment_name(log.segment)
    end = len(disk.open(segment).pread(0, 1 << 20).rstrip(b"\0"))
    assert Client(cluster, node).ask("SET", "b", "oldest") == OK
    mark = disk.open("synced.mark").pread(0, 4 * SLOT_BYTES)

    def cut():
        cluster.power_off(node)
        disk.open("synced.mark").pwrite(0, mark)
        disk.open(segment).truncate(end)
        for name in ("synced.mark", segment):
            disk.open(name).sync()

    return cut


@pytest.mark.parametrize("shards", [1, 2])
def test_the_only_voter_serves_no_old_data_if_its_engine_is_beyond_the_mark(shards):
    """Another shard with more voters keeps the start from mending the log as a whole."""
    cluster = Cluster(3, shards=shards, founders=(1,))
    if shards > 1:
        finish(cluster, begin(cluster, "add-replica", 3, shard=1))
    cut = later_cut(cluster, 1)
    assert Client(cluster, 1).ask("SET", "b", "old") == OK
    flush(cluster, 1)
    assert Client(cluster, 1).ask("SET", "b", "new") == OK
    cut()
    for _ in range(2):
        cluster.start(1)
        cluster.pass_s(1)
        assert 0 not in cluster.nodes[1].serving
        cluster.stop(1)


def test_the_only_voter_serves_no_old_data_if_its_engine_is_beyond_the_invalid_bytes():
    """A valid record follows the invalid one, so it seems to be the end of the log."""
    cluster = Cluster(3, founders=(1,))
    client, disk = Client(cluster, 1), cluster.disks[1]
    segment = form.segment_name(cluster.nodes[1].disk.log.segment)
    for value in ["decays", "stays", "cut off", *["old"] * 20]:
        assert client.ask("SET", "b", value) == OK
    flush(cluster, 1)
    assert client.ask("SET", "b", "new") == OK
    cluster.power_off(1)
    file = disk.open(segment)
    data = file.pread(0, 1 << 20)
    file.truncate(data.index(b"cut off"))
    file.sync()
    disk.flip_at(segment, data.index(b"decays"))
    for name, page in disk.written_pages("mark"):
        disk.lose(name, page)
    cluster.start(1)
    cluster.pass_s(1)
    assert not cluster.nodes[1].serving


def test_a_former_only_voter_does_not_lead_alone_if_its_engine_is_beyond_the_mark(monkeypatch):
    monkeypatch.setattr(limits, "APPEND_BYTES_MAX", 200)
    cluster = Cluster(3, founders=(1,))
    cut = later_cut(cluster, 1)
    operation = begin(cluster, "add-replica", 2)
    while not cluster.nodes[2].counters["snapshots_installed"]:
        cluster.pass_ms(10)
    cluster.nodes[1].disk.compaction.want_flush()
    cluster.run()
    cluster.still = {1}
    flushed = cluster.nodes[1].replicas[0].state.applied_index
    for _ in range(8):
        assert Client(cluster, 1).ask("SET", "b", "old" * 70) == OK
    finish(cluster, operation)
    finish(cluster, begin(cluster, "add-replica", 3))
    finish(cluster, begin(cluster, "leader", 2))
    assert Client(cluster, 1).ask("SET", "b", "new") == OK
    cut()
    cluster.still = set()
    cluster.start(1)
    catch_up_to(cluster, flushed + 1)
    cluster.edit = None
    cluster.stop(1)
    cluster.start(1)
    cluster.pass_s(2)
    assert [Client(cluster, node).ask("GET", "b") for node in (1, 2, 3)] == [NEW] * 3
