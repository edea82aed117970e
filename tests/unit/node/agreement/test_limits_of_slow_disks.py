"""Disks that hang, or are so slow that a shard has no working leader."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.agreement.test_slow_disks import gets_leaders, restart
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.splits.test_merging import lead
from tests.unit.node.splits.test_splitting import HALF

pytestmark = pytest.mark.slow

OK = b"+OK\r\n"
UNWRITTEN = "a candidate follows no leader below the term that it is still writing"


def write(cluster, number, key="k"):
    client = Client(cluster, number)
    ticket = client.send("SET", key, "1")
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


@pytest.mark.parametrize("is_noticed", [True, beyond(UNWRITTEN, False)])
def test_a_node_whose_disk_hangs_reaches_a_leader_that_was_silent_for_a_moment(is_noticed):
    """A node notices that its disk hangs only after a log write, and that may be its own vote."""
    cluster = Cluster()
    leader, (hanging, other) = cluster.leader(), cluster.followers()
    cluster.held = {hanging}
    if is_noticed:
        assert write(cluster, leader) == OK
    # The other follower's time-out is the longer one.
    cluster.nodes[other].replicas[0].core.suspended = True
    cluster.slow = {(leader, hanging), (leader, other)}
    for _ in range(60):
        if cluster.nodes[hanging].replicas[0].core.role != "candidate":
            cluster.pass_ms(10)
    cluster.release()
    cluster.nodes[other].replicas[0].core.suspended = False
    cluster.pass_s(5)
    if write(cluster, other) != OK:
        pytest.fail("the other nodes must go on")
    assert write(cluster, hanging) == OK


@pytest.mark.only("paxos")
@pytest.mark.parametrize("hanging", [1, beyond(UNWRITTEN, 3)])
def test_a_leader_whose_disk_begins_to_hang_after_a_split_reaches_the_new_half(hanging):
    """It campaigns at once, and the ballot of the last node is above those of the others."""
    cluster = Cluster()
    lead(cluster, 0, hanging)
    cluster.still.update(cluster.nodes)
    cluster.members[hanging].splitting.begin(0, HALF, 1, 0)
    for _ in range(200):
        if cluster.nodes[hanging].shards.unborn:
            break
        cluster.pass_ms(50, tick_ms=50)
    cluster.pass_ms(200)
    cluster.held = {hanging}
    cluster.still.clear()
    cluster.pass_s(5)
    if write(cluster, 2, key_in(cluster, 1)) != OK:
        pytest.fail("the other nodes must go on")
    assert write(cluster, hanging, key_in(cluster, 1)) == OK
