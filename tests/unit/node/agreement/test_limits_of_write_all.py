"""Limits of write-all that docs/explanation/raft-paxos-write-all.md states."""

import random

import pytest

from quoit.cluster.membership import Request
from quoit.sim.disk import SimDisk
from quoit.storage.memory import MemoryEngine
from tests.known_limits import beyond
from tests.unit.node.agreement.test_write_all_outages import ONE, read_without, with_a_receipt
from tests.unit.node.expiry import test_clock_errors
from tests.unit.node.harness import Client, Cluster

pytestmark = [pytest.mark.slow, pytest.mark.only("paxos")]

OK = b"+OK\r\n"


def answer(client, *words):
    """The reply, even if it comes only with a time-out."""
    ticket = client.send(*words)
    client.cluster.run()
    for _ in range(12):
        if ticket not in client.replies:
            client.cluster.pass_s(1)
    return client.replies[ticket]


def start_alone(cluster, number):
    cluster.start(number)
    for other in sorted(cluster.nodes.keys() - {number}):
        cluster.disconnect(number, other)
    cluster.pass_s(2)


@pytest.mark.parametrize(
    "is_restored", [False, beyond("only a peer can tell that a directory is an older copy", True)]
)
def test_a_node_that_starts_alone_returns_no_old_value(is_restored):
    cluster = Cluster(quorum="all")
    writer, node = Client(cluster, cluster.leader()), cluster.follower()
    assert writer.ask("SET", "k", "0") == OK
    cluster.pass_s(1)
    image, engine = cluster.disks[node].image(), cluster.engines[node].crash(0)
    assert writer.ask("SET", "k", "1") == OK
    cluster.pass_s(1)
    cluster.power_off(node)
    if is_restored:
        cluster.disks[node].restore(image)
        cluster.engines[node] = engine
    start_alone(cluster, node)
    assert answer(Client(cluster, node), "GET", "k") == ONE


def test_a_node_that_starts_alone_with_an_emptied_directory_answers_no_read():
    cluster = Cluster(quorum="all")
    node = cluster.follower()
    assert Client(cluster, node).ask("SET", "k", "1") == OK
    for number in list(cluster.nodes):
        cluster.power_off(number)
    cluster.disks[node] = SimDisk(random.Random(node))
    cluster.engines[node] = MemoryEngine(crashable=True)
    start_alone(cluster, node)
    assert answer(Client(cluster, node), "GET", "k").startswith(b"-CLUSTERDOWN")


@pytest.mark.parametrize("behind_ms", [0, beyond("a follower reads by its own clock", 60_000)])
def test_a_follower_reports_the_time_to_live_that_the_leader_does(behind_ms):
    cluster = test_clock_errors.Cluster(quorum="all")
    leader, follower = (Client(cluster, one) for one in (cluster.leader(), cluster.follower()))
    assert leader.ask("SET", "k", "1", "EX", "100") == OK
    cluster.pass_s(1)
    cluster.clocks[follower.number].ahead_ms = -behind_ms
    cluster.stop(follower.number)
    cluster.pass_s(5)
    cluster.start(follower.number)
    cluster.pass_s(1)
    assert Client(cluster, follower.number).ask("TTL", "k") == leader.ask("TTL", "k")


@pytest.mark.parametrize("returns", [True, beyond("write-all cannot remove a dead replica", False)])
def test_a_shard_accepts_writes_again_after_a_voter_has_died(returns):
    cluster, leader, dead, client = with_a_receipt()
    cluster.power_off(dead)
    cluster.pass_s(5)
    cluster.members[leader].membership.attempt(Request(kind="remove-replica", shard=0, node=dead))
    cluster.pass_s(5)
    if returns:
        cluster.start(dead)
    cluster.pass_s(5)
    assert answer(client, "SET", "k", "2") == OK


@pytest.mark.parametrize("is_full", [False, beyond("a full leader skips the empty entry", True)])
def test_a_key_that_expires_opens_no_write_while_a_followers_disk_hangs(is_full):
    cluster = Cluster(quorum="all")
    writer = Client(cluster, cluster.leader())
    writer.ask("SET", "k", "1")
    writer.ask("SET", "brief", "1", "PX", "3000")
    if is_full:
        for disk in cluster.disks.values():
            disk.full()
    cluster.pass_s(2)
    leader, (slow, survivor) = cluster.leader(), cluster.followers()
    cluster.held = {slow}
    cluster.pass_s(3)
    assert read_without(cluster, leader, Client(cluster, survivor)) == ONE


@pytest.mark.parametrize("entries", [2, beyond("the voter has stored only the empty entry", 1)])
def test_a_key_that_expires_opens_no_write_if_a_voter_dies_during_its_deletion(entries):
    cluster, leader, dying, client = with_a_receipt()
    client.ask("SET", "brief", "1", "PX", "2000")
    cluster.pass_s(1)
    core = cluster.nodes[dying].replicas[0].core
    last = core.last_index + entries

    def lose_later_entries(source, target, frame):
        return None if target == dying and core.last_index >= last else frame

    cluster.edit = lose_later_entries
    cluster.pass_ms(1500)
    assert core.last_index == last
    cluster.stop(dying)
    assert read_without(cluster, leader, client) == ONE


@pytest.mark.parametrize("hangs", [False, beyond("a change of members relies on heartbeats", True)])
def test_the_addition_of_a_replica_opens_no_write(hangs):
    cluster = Cluster(4, founders=(1, 2, 3), quorum="all")
    leader = cluster.leader()
    slow, survivor = (one for one in (1, 2, 3) if one != leader)
    client = Client(cluster, survivor)
    client.ask("SET", "k", "1")
    cluster.pass_s(1)
    cluster.held = {slow} if hangs else set()
    cluster.members[leader].membership.attempt(Request(kind="add-replica", shard=0, node=4))
    cluster.pass_s(3)
    assert read_without(cluster, leader, client) == ONE
