"""Limits that docs/explanation/storage-and-damage.md states for older copies and emptied directories. The
harness has no handshakes, so these tests ask the guards themselves."""

import pytest

from quoit.cli import join
from quoit.node.rollback_guard import RollbackGuard, Standing
from quoit.runtime.disk import RealDisk
from quoit.storage.peer_marks import read_peer_marks
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster

OK = b"+OK\r\n"


def introduce(cluster):
    """Let each node know how far the logs of the others go, as handshakes and frames do."""
    guards = {number: node.links.guard for number, node in cluster.nodes.items()}
    for number, guard in guards.items():
        for peer in guards.keys() - {number}:
            guard.met(peer, guards[peer].own)
            guard.heard(peer, guards[peer].own.synced)
    return guards


def copy_of(cluster, number):
    return cluster.disks[number].image(), cluster.engines[number].crash(0)


def put_back(cluster, copies):
    """Stop all nodes, and start only those of `copies` from their copies."""
    for number in list(cluster.nodes):
        cluster.power_off(number)
    for number, (image, engine) in copies.items():
        cluster.disks[number].restore(image)
        cluster.engines[number] = engine
        cluster.start(number)
    cluster.pass_s(2)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("factor", "copied"),
    [
        (3, [1]),
        beyond("an only voter serves before any peer connects", 1, [1]),
        beyond("older copies of a majority elect a leader", 3, [1, 2]),
    ],
)
def test_a_copy_that_its_peers_will_refuse_acknowledges_no_write(factor, copied):
    cluster = Cluster(replication_factor=factor, founders=(1, 2, 3)[:factor])
    assert Client(cluster, 1).ask("SET", "k", "old") == OK
    copies = {number: copy_of(cluster, number) for number in copied}
    for _ in range(5):
        assert Client(cluster, 1).ask("SET", "k", "new") == OK
    witness = introduce(cluster)[3]
    put_back(cluster, copies)
    if not all(witness.refusal(one, cluster.nodes[one].links.guard.own) for one in copied):
        pytest.fail("the intact node accepts a copy")
    client = Client(cluster, 1)
    ticket = client.send("SET", "k", "on the copy")
    cluster.pass_s(1)
    assert client.replies.get(ticket) != OK


@pytest.mark.slow
@pytest.mark.parametrize(
    "liars", [1, beyond("a write needs a disk that has synced it in each majority", 2)]
)
def test_a_write_survives_a_power_cut_of_disks_that_only_report_their_syncs(liars):
    cluster = Cluster()
    leader, (follower, honest) = cluster.leader(), cluster.followers()
    for number in (leader, follower)[:liars]:
        cluster.disks[number].lie()
    cluster.power_off(honest)
    assert Client(cluster, leader).ask("SET", "k", "v") == OK
    for number in (leader, follower):
        cluster.power_off(number)
        cluster.disks[number].lie(False)
    for number in (follower, honest, leader):
        cluster.start(number)
        cluster.pass_s(1)
    assert Client(cluster, honest).ask("GET", "k") == b"$1\r\nv\r\n"


MEMBER = Standing(directory=7, life=1, began=30)


def guard_of_a_new_node(place, directories):
    disk = RealDisk(str(place))
    join._note_directories(disk, directories)
    return RollbackGuard(Standing(9, 1, 0), read_peer_marks(disk).marks)


@pytest.mark.parametrize(
    "has_met", [True, beyond("a new node does not learn how far the logs of members go", False)]
)
def test_a_new_node_refuses_an_older_copy_of_a_member(tmp_path, has_met):
    guard = guard_of_a_new_node(tmp_path, {"2": MEMBER.directory})
    if has_met:
        guard.met(2, MEMBER)
    assert guard.refusal(2, Standing(MEMBER.directory, life=2, began=10))


@pytest.mark.parametrize(
    "told", [{"2": MEMBER.directory}, beyond("a node trusts the first directory that it meets", {})]
)
def test_a_new_node_accepts_a_member_that_has_once_started_without_its_disk(tmp_path, told):
    guard, empty = guard_of_a_new_node(tmp_path, told), Standing(directory=8, life=2, began=0)
    if not guard.refusal(2, empty):
        guard.met(2, empty)
    assert not guard.refusal(2, MEMBER)
