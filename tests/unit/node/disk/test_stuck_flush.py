"""What is written during a flush of the engine stays in memory, so a flush that hangs must stop writes."""

import pytest

from quoit.base import limits
from quoit.storage.memory import MemoryEngine
from tests.unit.node.harness import Client, Cluster

OK = b"+OK\r\n"
BYTES_MAX = 10_000
VALUE = "v" * 1000


@pytest.fixture(autouse=True)
def _small_limit(monkeypatch):
    monkeypatch.setattr(limits, "WRITTEN_IN_FLUSH_BYTES_MAX", BYTES_MAX)


def stall(cluster, number):
    cluster.still = {number}
    cluster.nodes[number].disk.compaction.want_flush()
    cluster.run()


def test_writes_wait_for_a_flush_that_has_fallen_behind_and_go_on_at_its_end():
    cluster = Cluster(1)
    client = Client(cluster, 1)
    stall(cluster, 1)
    replies = [client.ask("SET", f"k{number}", VALUE) for number in range(20)]
    assert 5 <= replies.count(OK) <= 10
    assert Client(cluster, 1).ask("STRLEN", "k0") == b":1000\r\n"
    cluster.still = set()
    cluster.run()
    assert list(client.replies.values()) == [OK] * 20
    assert cluster.idle()


@pytest.mark.parametrize("leads", [True, False])
def test_a_cluster_goes_on_without_the_node_whose_flush_hangs(leads):
    cluster = Cluster()
    slow = cluster.leader() if leads else cluster.follower()
    node = cluster.nodes[slow]
    client = Client(cluster, slow % 3 + 1)
    stall(cluster, slow)
    for _ in range(40):
        client.send("APPEND", "k", VALUE)
        cluster.pass_ms(50, 50)
    assert cluster.leader() != slow
    assert list(client.replies.values()) == [b":%d\r\n" % (1000 * n) for n in range(1, 41)]
    assert node.disk.compaction.logged_bytes < 2 * BYTES_MAX
    cluster.still = set()
    cluster.pass_s(1)
    assert len({one.replicas[0].state.applied_index for one in cluster.nodes.values()}) == 1


@pytest.mark.slow
def test_a_follower_whose_flush_hangs_takes_only_so_many_entries_into_memory():
    cluster = Cluster()
    slow = cluster.follower()
    client = Client(cluster, cluster.leader())
    stall(cluster, slow)
    for number in range(400):
        assert client.ask("SET", f"k{number}", VALUE) == OK
        if not number % 4:
            cluster.pass_ms(50, 50)
    assert cluster.nodes[slow].replicas[0].core.last_index < 300


@pytest.mark.slow
def test_a_follower_takes_a_snapshot_only_after_its_flush():
    """The engine has no memory for the chunks either, and would block the whole node."""
    cluster = Cluster(flush_log_bytes=3_000, log_tail_entries=2, log_tail_bytes=2_000)
    slow = cluster.follower()
    node = cluster.nodes[slow]
    client = Client(cluster, cluster.leader())
    stall(cluster, slow)
    for number in range(120):
        client.ask("SET", f"k{number}", VALUE)
    cluster.pass_s(2)
    assert not node.replicas[0].state.incomplete
    cluster.still = set()
    cluster.pass_s(5)
    assert len({one.replicas[0].state.applied_index for one in cluster.nodes.values()}) == 1


@pytest.mark.slow
def test_a_snapshot_pauses_while_the_engine_is_behind(monkeypatch):
    """Its chunks do not pass through the log, so nothing else limits them."""
    cluster = Cluster(flush_log_bytes=3_000, log_tail_entries=2, log_tail_bytes=2_000)
    slow = cluster.follower()
    client = Client(cluster, cluster.leader())
    stall(cluster, slow)
    for number in range(120):
        client.ask("SET", f"k{number}", VALUE)
    with monkeypatch.context() as patch:
        patch.setattr(MemoryEngine, "is_behind", True)
        cluster.still = set()
        cluster.pass_s(5)
        assert not cluster.nodes[slow].counters["snapshots_installed"]
    cluster.pass_s(10)
    assert cluster.nodes[slow].counters["snapshots_installed"]


def copying():
    """A cluster, its leader, and a follower that has got some chunks of a snapshot."""
    cluster = Cluster(
        flush_log_bytes=3_000, log_tail_entries=2, log_tail_bytes=2_000, snapshot_chunk_records=2,
        snapshot_bytes_per_s=20_000,
    )  # fmt: skip
    leader, slow = cluster.leader(), cluster.follower()
    cluster.stop(slow)
    for number in range(30):
        Client(cluster, leader).ask("SET", f"k{number}", VALUE)
    cluster.start(slow)
    while cluster.nodes[leader].counters["snapshot_chunks"] < 3:
        cluster.pass_ms(10)
    return cluster, cluster.nodes[leader], slow


@pytest.mark.slow
def test_a_snapshot_goes_on_as_soon_as_the_engine_has_caught_up(monkeypatch):
    """The leader repeats a chunk more and more seldom, and then begins anew with the same result."""
    cluster, leader, slow = copying()
    with monkeypatch.context() as patch:
        patch.setattr(MemoryEngine, "is_behind", True)
        cluster.pass_s(50)
    cluster.pass_s(4)
    assert cluster.nodes[slow].counters["snapshots_installed"] == 1
    assert leader.counters["snapshots_sent"] == 1


@pytest.mark.slow
def test_the_leader_waits_for_a_whole_snapshot_while_the_engine_is_behind(monkeypatch):
    cluster, leader, slow = copying()
    cluster.still = {slow}
    cluster.pass_s(4)
    assert slow in cluster.flushes
    monkeypatch.setattr(MemoryEngine, "is_behind", True)
    cluster.pass_s(65)
    assert leader.counters["snapshots_sent"] == 1


def test_the_chunks_of_a_snapshot_count_against_the_room_on_the_disk():
    """Otherwise a snapshot that does not fit would pile up in memory."""
    cluster, _, slow = copying()
    cluster.still = {slow}
    cluster.pass_ms(600)
    node = cluster.nodes[slow]
    assert node.replicas[0].state.incomplete
    assert node.disk.compaction.unflushed_bytes > 8 * len(VALUE)
