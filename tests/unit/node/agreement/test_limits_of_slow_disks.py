"""Disks that hang, or are so slow that a shard has no working leader."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.agreement.test_slow_disks import gets_leaders, restart
from tests.unit.node.harness import Client, Cluster

pytestmark = pytest.mark.slow

OK = b"+OK\r\n"


def write(cluster, number):
    client = Client(cluster, number)
    ticket = client.send("SET", "k", "1")
    cluster.pass_s(6)
    return client.replies[ticket]


@pytest.mark.only("raft")
@pytest.mark.parametrize("write_ms", [4_000, beyond("a candidate waits only 10 s", 15_000)])
def test_a_shard_gets_a_leader_although_each_log_write_takes_seconds(write_ms):
    cluster = Cluster()
    restart(cluster)
    assert gets_leaders(cluster, write_ms)


@pytest.mark.parametrize(
    "is_stopped", [True, beyond("a follower whose disk hangs keeps its leader in office", False)]
)
def test_a_shard_goes_on_if_its_leader_needs_a_hanging_disk_for_a_majority(is_stopped):
    cluster = Cluster(5, replication_factor=5)
    leader, (beside, hanging, *others) = cluster.leader(), cluster.followers()
    for other in others:
        cluster.disconnect(leader, other)
    cluster.held = {hanging}
    assert write(cluster, leader) != OK
    if is_stopped:
        cluster.stop(hanging)
    cluster.pass_s(15)
    assert write(cluster, beside) == OK


@pytest.mark.parametrize("changes", [False, True])
def test_a_leader_whose_disk_hangs_hands_over_except_during_a_paxos_change(changes, consensus):
    cluster = Cluster(4, founders=(1, 2, 3))
    leader = cluster.leader()
    core = cluster.nodes[leader].replicas[0].core
    beside, other = (one for one in (1, 2, 3) if one != leader)
    cluster.disconnect(leader, other)
    cluster.held = {leader}
    if changes:
        core.change(core.members.with_learner(4), cluster.clock.us)
    else:
        Client(cluster, leader).send("SET", "k", "0")
    cluster.pass_s(15)
    assert (write(cluster, beside) == OK) == (not changes or consensus == "raft")


def test_a_node_whose_disk_hangs_as_it_is_handed_a_shard_refuses_while_the_leader_goes_on():
    cluster = Cluster()
    leader, heir = cluster.leader(), cluster.follower()
    cluster.held = {heir}
    cluster.nodes[leader].replicas[0].core.transfer(heir, cluster.clock.us)
    cluster.pass_s(2)
    assert cluster.leader() == leader
    assert write(cluster, leader) == OK
    assert write(cluster, heir).startswith(b"-CLUSTERDOWN")
    cluster.held = set()
    cluster.pass_s(2)
    assert write(cluster, heir) == OK
