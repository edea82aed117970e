"""Limits that docs/explanation/storage-and-damage.md states for the room of the log."""

import pytest
from msgspec.structs import replace

from quoit.base import limits
from quoit.base.errors import DiskFull
from quoit.sim.disk import SimFile
from quoit.storage.log import Log
from quoit.storage.segments import size_of
from quoit.storage.tight import give_room
from tests.known_limits import beyond
from tests.unit.node.damage.test_forgotten_halves import ruin
from tests.unit.node.disk.test_full_disk import fill
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.storage.helpers import new_disk

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("rounds", [1, beyond("commands that free nothing use the reserve", 400)])
def test_renamed_keys_leave_room_for_deletions(monkeypatch, rounds):
    monkeypatch.setattr(Log, "scarce_bytes", 1 << 13)
    cluster = Cluster(1, segment_bytes=1 << 16)
    client = Client(cluster, 1)
    client.ask("MSET", "a", "v", "b", "v")
    cluster.disks[1].free_bytes = lambda: limits.DISK_RESERVE_BYTES - 1
    for _ in range(rounds):
        cluster.pass_ms(10)
        client.ask("RENAME", "a", "{a}2")
        client.ask("RENAME", "{a}2", "a")
    assert client.ask("DEL", "b") == b":1\r\n"


@pytest.mark.parametrize(
    "starts", [2, beyond("each start uses a part of the reserve", 20, raises=DiskFull)]
)
def test_the_log_starts_again_and_again_on_a_disk_that_others_keep_full(monkeypatch, starts):
    disk, segment_bytes = new_disk(), 4 << 20
    assert Log.open(disk, segment_bytes)[0].reserve()

    def used():
        return sum(size_of(disk, name) for name in disk.list())

    def allocate(file, size, allocate=SimFile.allocate):
        if size - file.size() > disk.free_bytes():
            raise DiskFull("no room")
        allocate(file, size)

    monkeypatch.setattr(SimFile, "allocate", allocate)
    for _ in range(starts):
        disk.kill()
        total = used()
        disk.free_bytes = lambda total=total: total - used()
        give_room(disk)
        Log.open(disk, segment_bytes)


@pytest.mark.parametrize(
    "tail", [0, beyond("the log keeps its newest entries", limits.LOG_TAIL_ENTRIES)]
)
def test_the_log_of_an_emptied_store_has_one_segment(tail):
    cluster = Cluster(1, segment_bytes=1 << 16, flush_log_bytes=30_000, log_tail_entries=tail)
    client = Client(cluster, 1)
    for number in range(3):
        client.ask("SET", f"k{number}", "v" * 30_000)
    client.ask("FLUSHALL")
    cluster.pass_s(15)
    assert client.node.disk.log.segments == 1


@pytest.mark.parametrize("changes", [0, beyond("a read locks its keys if they keep changing", 60)])
def test_a_read_of_several_shards_needs_no_room_in_the_log(changes):
    cluster = Cluster(2, shards=2, replication_factor=1)
    reader, writer = (Client(cluster, cluster.leader(shard)) for shard in (0, 1))
    log = reader.node.disk.log
    fill(cluster, reader.number)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Log, "scarce_bytes", property(lambda one: 1 << 30 if one is log else 0))
        cluster.pass_s(2)
        ticket = reader.send("MGET", "b", "a")
        for _ in range(changes):
            writer.send("INCR", "a")
            cluster.step()
        cluster.pass_s(10)
    assert reader.replies[ticket].split()[0] == b"*2"


@pytest.mark.parametrize(
    "size",
    [1_000, beyond("entries without a quorum keep all later segments if they do not fit", 600_000)],
)
@pytest.mark.parametrize("returns", [False, True], ids=["still without", "the quorum returns"])
def test_a_shard_without_a_quorum_keeps_no_old_segments(monkeypatch, size, returns):
    monkeypatch.setattr(limits, "DISK_RESERVE_BYTES", 1 << 16)
    cluster = Cluster(shards=2, flush_log_bytes=30_000, segment_bytes=1 << 16)
    number = cluster.leader(1)
    cluster.edit = lambda source, target, frame: replace(
        frame, core=[one for one in frame.core if one[0] == 0]
    )
    Client(cluster, number).ask("SET", "a", "v" * size)
    cluster.disks[number].free_bytes = lambda: 500_000
    for _ in range(40):
        assert Client(cluster, cluster.leader()).ask("SET", "b", "v" * 20_000) == b"+OK\r\n"
        cluster.pass_ms(10)
    if returns:
        # The others elect a leader, whose next entry does not fit either.
        cluster.cut = {(number, other) for other in cluster.nodes}
        cluster.cut |= {(other, number) for other in cluster.nodes}
        cluster.edit = None
        cluster.pass_s(3)
        assert Client(cluster, cluster.leader(1)).ask("SET", "a", "w" * size) == b"+OK\r\n"
        cluster.cut.clear()
        cluster.pass_s(10)
    assert cluster.nodes[number].disk.log.segments <= 6


def fill_during_a_write(size):
    """A node that has accepted a write, but not stored it, when another program takes the last room."""
    cluster = Cluster(1, segment_bytes=1 << 18)
    client = Client(cluster, 1)
    assert client.ask("SET", "a", "v") == b"+OK\r\n"
    client.send("SET", "b", "v" * size)
    cluster.turn(1)
    cluster.disks[1].full()
    return cluster


@pytest.mark.parametrize(
    "size", [1_000, beyond("a large write exceeds the reserve", 2_000_000, raises=DiskFull)]
)
def test_a_node_goes_on_if_others_fill_the_disk_during_a_write(size):
    cluster = fill_during_a_write(size)
    cluster.pass_ms(100)
    assert Client(cluster, 1).ask("GET", "a") == b"$1\r\nv\r\n"


def test_a_large_write_that_finds_the_disk_full_costs_no_acknowledged_one():
    cluster = fill_during_a_write(2_000_000)
    with pytest.raises(DiskFull):
        cluster.run()
    cluster.power_off(1)
    cluster.disks[1].full(False)
    cluster.start(1)
    cluster.settle()
    assert Client(cluster, 1).ask("MGET", "a", "b") == b"*2\r\n$1\r\nv\r\n$-1\r\n"


@pytest.mark.parametrize("count", [1, beyond("a burst of renewals uses the reserve", 1500)])
def test_renewals_that_arrive_together_leave_room_for_deletions(monkeypatch, count):
    monkeypatch.setattr(Log, "scarce_bytes", 1 << 13)
    cluster = Cluster(1, segment_bytes=1 << 16)
    client = Client(cluster, 1)
    keys = [f"s{number}" for number in range(count)]
    for key in keys:
        client.send("SET", key, "x" * 10)
    cluster.run()
    cluster.disks[1].free_bytes = lambda: limits.DISK_RESERVE_BYTES - 1
    cluster.pass_ms(200)
    for key in keys:
        client.send("EXPIRE", key, "1000")
    cluster.pass_s(1)
    assert client.ask("DEL", keys[0]) == b":1\r\n"


@pytest.mark.parametrize(
    "line",
    ["GET {}", beyond("a read that locks its keys writes to the log", "EVAL_RO return(1) 1 {}")],
)
def test_reads_of_several_shards_leave_room_for_deletions(monkeypatch, line):
    monkeypatch.setattr(Log, "scarce_bytes", 1 << 15)
    cluster = Cluster(1, shards=2, segment_bytes=1 << 16)
    client, keys = Client(cluster, 1), [key_in(cluster, shard) for shard in (0, 1)]
    client.ask("SET", keys[0], "v")
    fill(cluster)
    for _ in range(100):
        client.transact(*map(line.format, keys))
        cluster.pass_ms(10)
    assert client.ask("DEL", keys[0]) == b":1\r\n"


@pytest.mark.parametrize("full", [0, beyond("only a transaction's home recognizes renewals", 1)])
def test_renewals_on_several_shards_leave_room_for_deletions(monkeypatch, full):
    monkeypatch.setattr(Log, "scarce_bytes", 1 << 15)
    cluster = Cluster(2, shards=2, replication_factor=1, segment_bytes=1 << 17)
    client, keys = Client(cluster, cluster.leader(0)), [key_in(cluster, shard) for shard in (0, 1)]
    client.ask("SET", keys[full], "v" * 500)
    fill(cluster, cluster.leader(full))
    for _ in range(100):
        client.transact(*[f"EXPIRE {key} 1000" for key in keys])
        cluster.pass_ms(10)
    assert client.ask("DEL", keys[full]) == b":1\r\n"


@pytest.mark.parametrize("lost", [0, beyond("the entries that heal a replica use the reserve", 8)])
def test_the_repair_of_a_damaged_log_leaves_room_for_deletions(lost):
    """The node assumes that the `lost` pages at the end of its log were full of entries of each shard."""
    cluster = Cluster(shards=4, segment_bytes=1 << 16)
    keys = [key_in(cluster, shard) for shard in range(4)]
    for key in keys:
        Client(cluster, 1).ask("SET", key, "v" * 10_000)
    fill(cluster, 1, 2)
    cluster.pass_s(1)
    pages = cluster.disks[3].written_pages("log")
    kept = pages[: len(pages) - lost] + cluster.disks[3].written_pages("mark")
    ruin(cluster, 3, cluster.engines[3].crash(0), kept)
    cluster.pass_s(3)
    assert [Client(cluster, 1).ask("DEL", key) for key in keys] == [b":1\r\n"] * 4
