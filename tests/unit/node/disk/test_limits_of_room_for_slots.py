"""The cases in which a split or a merge on a full disk leaves keys without service until there is room.
docs/explanation/storage-and-damage.md states them."""

import pytest

from quoit.base import limits
from quoit.node.numbering import Claim, Counted
from quoit.shard.receipts import receipts_range
from tests.unit.node.backups.test_backup_merges import drop_given_replies, give
from tests.unit.node.disk.test_room_for_splits import ONE
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.receipts.test_merged_receipts import increment
from tests.unit.node.splits.test_splitting import HALF, OK

FREE_BYTES = 10_000
SEGMENT_BYTES = 1 << 16


def leave_little_room(cluster, number):
    cluster.nodes[number].disk.log.reserve()
    cluster.disks[number].free_bytes = lambda: FREE_BYTES
    cluster.pass_ms(100)


def is_down(client):
    """Whether nobody serves the key `a`, which belongs to the upper half."""
    ticket = client.send("GET", "a")
    client.cluster.pass_s(6)
    return client.replies[ticket].startswith(b"-CLUSTERDOWN")


def test_a_split_copies_receipts_for_which_the_disk_has_no_room():
    cluster = Cluster(1)
    client = Client(cluster, 1)
    client.session.numbering = Counted(Claim(b"consumer", 1), 1)
    client.ask("RPUSH", "jobs", "j" * 2 * FREE_BYTES)
    client.ask("LPOP", "jobs")
    leave_little_room(cluster, 1)
    assert cluster.members[1].splitting.begin(0, HALF, 1, 0) == ""
    cluster.pass_ms(200)
    copies = cluster.engines[1].scan(*receipts_range(1))
    assert sum(len(receipt) for _, receipt in copies) > FREE_BYTES


@pytest.mark.slow
@pytest.mark.parametrize("is_behind", [False, True])
@pytest.mark.parametrize("fault", ["hangs", "leaves out entries"])
def test_a_split_counts_on_a_voter_that_stores_nothing_unless_it_is_behind_already(
    fault, is_behind
):
    cluster = Cluster(segment_bytes=SEGMENT_BYTES)
    leader = cluster.leader(0)
    full, stuck = sorted({1, 2, 3} - {leader})
    client = Client(cluster, leader)
    assert client.ask("SET", "a", "1") == OK
    cluster.pass_ms(100)
    if fault == "hangs":
        cluster.held.add(stuck)
        cluster.still.add(stuck)
    else:
        leave_little_room(cluster, stuck)
    large = ("SET", "b", "v" * 3 * SEGMENT_BYTES)
    cluster.still.add(full)
    if is_behind:
        assert client.ask(*large) == OK
        leave_little_room(cluster, full)
    assert cluster.members[leader].splitting.begin(0, HALF, 1, 0) == ""
    if not is_behind:
        cluster.pass_ms(200)
        assert client.ask(*large) == OK
        leave_little_room(cluster, full)
    cluster.pass_s(4)
    assert is_down(client) != is_behind

    del cluster.disks[full].free_bytes
    cluster.still.remove(full)
    cluster.pass_s(2)
    assert client.ask("GET", "a") == ONE


@pytest.mark.slow
@pytest.mark.parametrize("drops", [False, True])
def test_a_merge_waits_for_room_if_dropped_replies_have_enlarged_its_receipts(monkeypatch, drops):
    # As on a real disk with room, the smallest spare segment has the size of a batch.
    monkeypatch.setattr(limits, "BATCH_BYTES_MAX", SEGMENT_BYTES)
    cluster = Cluster(1, shards=2, segment_bytes=SEGMENT_BYTES)
    for number in range(600):
        increment(cluster, number, again=0)
    give(cluster, 1, 0)
    node, client = cluster.nodes[1], Client(cluster, 1)
    if drops:
        drop_given_replies(cluster, 1)
    node.disk.log.reserve()
    cluster.disks[1].free_bytes = lambda: node.disk.space.engine_bytes
    cluster.pass_ms(100)
    assert client.ask("SET", "b", "1") == OK
    cluster.members[1].splitting.merges.offer_us = 0
    assert is_down(client) == drops

    del cluster.disks[1].free_bytes
    cluster.pass_s(2)
    assert client.ask("GET", "a") == b"$3\r\n600\r\n"
