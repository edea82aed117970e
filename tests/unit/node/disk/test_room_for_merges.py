"""Nobody serves the keys of a merge until the taker's log has them, so it gets more room than a command."""

import pytest

from quoit.base import limits
from quoit.quorum.agreement import TAKE
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.splits.test_merging import give

SEGMENT_BYTES = 1 << 18
KEYS = SEGMENT_BYTES // 2 // 1_000
"""The largest shard that can merge has half as much as the smallest spare of a disk with room."""


def nearly_full(size, shards):
    """The odd shards have data. The disks have room for writes, but no more than the logs have reserved."""
    cluster = Cluster(size, shards, segment_bytes=SEGMENT_BYTES)
    client = Client(cluster, 1)
    for shard in range(1, shards, 2):
        tag = key_in(cluster, shard)
        for number in range(KEYS):
            client.ask("SET", f"{{{tag}}}{number}", "v" * 1_000)
    for number, node in cluster.nodes.items():
        node.disk.log.reserve()
        cluster.disks[number].free_bytes = lambda space=node.disk.space: space.engine_bytes
    cluster.pass_ms(100)
    return cluster, client


@pytest.mark.parametrize("size", [1, 3])
def test_a_shard_that_accepts_writes_takes_its_neighbour(size):
    cluster, client = nearly_full(size, 2)
    assert client.ask("SET", key_in(cluster, 0), "v") == b"+OK\r\n"
    give(cluster, 1, 0)
    cluster.pass_ms(500)
    assert all(node.replicas[0].state.taken == (1,) for node in cluster.nodes.values())
    assert client.ask("DBSIZE") == b":%d\r\n" % (KEYS + 1)
    assert client.ask("FLUSHALL") == b"+OK\r\n"


@pytest.mark.slow
def test_two_merges_do_not_count_on_the_same_room():
    cluster, client = nearly_full(1, 4)
    disk, splitting = cluster.nodes[1].disk, cluster.members[1].splitting
    for giver in (1, 3):
        splitting.give(giver, giver - 1, 0)
    takes = []

    def count(took_us):
        entries = [entry for update in disk.write.updates for entry in update.entries]
        takes.append(sum(entry.kind == TAKE for entry in entries))

    disk.listen(count)
    cluster.pass_ms(500)
    del cluster.disks[1].free_bytes
    cluster.pass_ms(3_000)
    assert (max(takes), sum(takes)) == (1, 2)
    assert client.ask("DBSIZE") == b":%d\r\n" % (2 * KEYS)


def test_a_merge_leaves_the_room_that_is_kept_for_commits_and_deletions():
    cluster, _ = nearly_full(1, 2)
    space, size = cluster.nodes[1].disk.space, SEGMENT_BYTES * 5 // 8
    assert space.fits_merge(size)
    assert space.reserve_commit(SEGMENT_BYTES // 4)
    assert not space.fits_merge(size)
    cluster.disks[1].free_bytes = lambda: limits.DISK_RESERVE_BYTES - 1
    cluster.pass_ms(100)
    assert not space.fits_merge(SEGMENT_BYTES // 3)


def test_a_merge_takes_a_smaller_share_than_followers_accept():
    cluster, _ = nearly_full(1, 2)
    space, size = cluster.nodes[1].disk.space, SEGMENT_BYTES * 7 // 10
    assert not space.fits_merge(size)
    assert space.takes(size)


def test_a_merge_counts_twice_where_it_takes_free_space():
    cluster, _ = nearly_full(1, 2)
    space = cluster.nodes[1].disk.space
    cluster.disks[1].free_bytes = lambda: space.engine_bytes + 9 * SEGMENT_BYTES
    cluster.pass_ms(100)
    assert space.fits_merge(4 * SEGMENT_BYTES)
    assert not space.fits_merge(6 * SEGMENT_BYTES)


def test_a_small_merge_fits_on_a_full_disk():
    cluster, _ = nearly_full(1, 2)
    cluster.disks[1].free_bytes = lambda: limits.DISK_RESERVE_BYTES - 1
    cluster.pass_ms(100)
    assert cluster.nodes[1].disk.space.fits_merge(SEGMENT_BYTES // 8)


def test_an_offer_that_does_not_fit_does_not_pause_the_taker():
    cluster, _ = nearly_full(1, 2)
    splitting = cluster.members[1].splitting
    splitting.give(1, 0, 0)
    cluster.disks[1].free_bytes = lambda: limits.DISK_RESERVE_BYTES - 1
    cluster.pass_ms(500)
    assert cluster.nodes[1].replicas[1].state.given
    assert not splitting.splits
