"""Reads of excerpts between far nodes, while other reads are under way on the same node."""

import pytest

from quoit.base import limits
from tests.unit.node.excerpts.test_far_excerpts import JOBS, far_list, scattered
from tests.unit.node.harness import Client
from tests.unit.node.held_letters import HeldReads, another_leaders_shard
from tests.unit.node.transactions.test_spanning_far import commits, pass_slowly


@pytest.fixture(autouse=True)
def room_for_a_few_copies(monkeypatch):
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 10 * sum(map(len, JOBS)))


def test_reads_of_small_keys_do_not_keep_another_read_from_copying():
    cluster, client, near, far = far_list()
    ticket = client.send_exec(f"LLEN {near}", *scattered(far))
    for _ in range(12):
        for _ in range(5):
            Client(cluster, client.number).send("MGET", near, f"{{{far}}}small")
        pass_slowly(cluster, 10, 10)
    assert JOBS[80] in client.replies[ticket]


def start_crowd(cluster, near, far):
    readers = [Client(cluster, cluster.leader()) for _ in range(20)]
    for reader in readers:
        reader.send_exec(f"LLEN {near}", *scattered(far))
    return readers


def change_now_and_then(cluster, far, times):
    writer = Client(cluster, cluster.leader(another_leaders_shard(cluster)))
    for _ in range(times):
        writer.send("RPUSH", far, "job")
        pass_slowly(cluster, 10, 120)


@pytest.mark.slow
def test_a_crowd_does_not_lock_a_list_that_changes_now_and_then():
    cluster, client, near, far = far_list()
    readers = start_crowd(cluster, near, far)
    change_now_and_then(cluster, far, 15)
    assert not commits(cluster)
    assert all(JOBS[80] in reader.replies[1] for reader in readers)
    assert not client.node.commands.moments.crowd


@pytest.mark.slow
def test_a_crowd_copies_a_changing_list_a_few_at_a_time_and_does_not_wait_for_ever():
    cluster, client, near, far = far_list()
    copies = HeldReads(cluster, b"SHOW")
    readers = start_crowd(cluster, near, far)
    writer = Client(cluster, cluster.leader(another_leaders_shard(cluster)))
    for _ in range(50):
        writer.send("RPUSH", far, "job")
        for _ in range(9):
            cluster.clock.us += 10_000
            for node in cluster.nodes.values():
                node.tick()
            cluster.step()
    cluster.run()
    assert 1 <= sum(not reader.replies for reader in readers) <= 5
    assert commits(cluster)
    copies.release()
    assert all(JOBS[80] in reader.replies[1] for reader in readers)
    assert not client.node.commands.moments.crowd


@pytest.mark.slow
def test_reads_that_fail_leave_the_crowd():
    cluster, client, near, far = far_list()
    HeldReads(cluster, b"PAGES")
    readers = start_crowd(cluster, near, far)
    cluster.pass_s(6)
    assert all(reader.replies[1].startswith(b"-CLUSTERDOWN") for reader in readers)
    assert not client.node.commands.moments.crowd
