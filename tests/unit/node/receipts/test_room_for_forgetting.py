"""The deletions of old receipts travel with later writes, and take only the room that these leave."""

import pytest

from quoit.base import limits
from quoit.node.numbering import Claim, Counted
from quoit.shard import forgetting
from quoit.sim.disk import SimDisk
from tests.unit.node.disk.test_full_disk import OK, fill
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.transactions.test_spanning import settled


@pytest.fixture(autouse=True)
def _forget_soon(monkeypatch):
    monkeypatch.setattr(forgetting, "FORGET_MS", 300)


def leave_old_receipts(cluster, keys, count):
    """Give the shard of each key so many receipts that its next write may delete."""
    for number, key in enumerate(keys):
        client = Client(cluster, 1)
        client.session.numbering = Counted(Claim(b"%8d" % number, 1, count), 1)
        for _ in range(count):
            client.send("INCR", key)
    cluster.run()
    cluster.pass_ms(1100, tick_ms=100)


@pytest.mark.slow
def test_a_batch_that_fills_its_entry_leaves_old_receipts_to_later_ones(monkeypatch):
    monkeypatch.setattr(limits, "ENTRY_BYTES_MAX", 200_000)
    cluster = Cluster(1)
    client, keys = Client(cluster, 1), [f"k{number}" for number in range(50)]
    for key in keys:
        client.send("SET", key, "v" * 5000)
    leave_old_receipts(cluster, ["counter"], 600)
    tickets = [client.send("EXPIRE", key, "1000") for key in keys]
    cluster.run()
    assert {client.replies[ticket] for ticket in tickets} == {b":1\r\n"}
    cluster.pass_ms(1100, tick_ms=100)
    assert client.ask("SET", "later", "v") == OK
    assert not list(cluster.engines[1].scan(b"r", b"s"))


@pytest.mark.slow
def test_old_receipts_do_not_take_the_room_for_a_flush_on_a_full_disk(monkeypatch):
    monkeypatch.setattr(forgetting, "_FORGOTTEN_MAX", 200)
    cluster = Cluster(1, shards=8, segment_bytes=1 << 19)
    client, keys = Client(cluster, 1), [key_in(cluster, shard) for shard in range(8)]
    large = f"{{{keys[0]}}}large"
    assert client.ask("SET", large, "v" * 2000) == OK
    leave_old_receipts(cluster, keys, 400)
    fill(cluster)
    while client.node.disk.log.left_bytes > 60_000:
        assert client.ask("EXPIRE", large, "1000") == b":1\r\n"
    assert client.ask("FLUSHALL") == OK
    assert settled(cluster)
    assert client.ask("DBSIZE") == b":0\r\n"


@pytest.mark.parametrize("size", [1, 197_900])
def test_a_repeated_command_that_was_too_large_gets_its_error_whatever_ran_before(
    monkeypatch, size
):
    monkeypatch.setattr(limits, "ENTRY_BYTES_MAX", 200_000)
    cluster = Cluster(1)
    assert Client(cluster, 1).ask("SET", "other", "v" * size) == OK
    for again in (0, 2):
        client = Client(cluster, 1)
        client.session.numbering = Counted(Claim(b"pipeline", 1, 2, again), 1)
        assert client.ask("SET", "k", "v" * 200_000).startswith(b"-ERR too much would change")


@pytest.mark.slow
def test_receipts_go_as_fast_as_they_come_on_a_small_disk_that_takes_writes(monkeypatch):
    monkeypatch.setattr(forgetting, "LARGE_BYTES_MAX", 100_000)
    monkeypatch.setattr(SimDisk, "free_bytes", lambda self: limits.DISK_RESERVE_BYTES + (3 << 20))
    cluster = Cluster(1)
    assert Client(cluster, 1).ask("SET", "k", "v" * 1050) == OK
    for number in range(4):
        client = Client(cluster, 1)
        client.session.numbering = Counted(Claim(b"%8d" % number, 1, 301), 1)
        client.send("INCR", "counter")
        for _ in range(300):
            client.send("GET", "k")
        cluster.run()
    assert cluster.nodes[1].disk.space.has_room
    sizes = [len(receipt) for _, receipt in cluster.engines[1].scan(b"r", b"s")]
    assert 300 <= sum(size > 1050 for size in sizes) <= 400
