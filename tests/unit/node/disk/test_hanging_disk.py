"""A disk can hang for hours, and the answer to each heartbeat waits for it."""

import pytest

from quoit.base import limits
from tests.unit.node.harness import Client, Cluster


def waiting(cluster, number):
    disk = cluster.nodes[number].disk
    return len(disk.after) + len(disk.write_after)


@pytest.mark.slow
@pytest.mark.parametrize("role", ["follower", "leader"])
def test_messages_do_not_pile_up_behind_a_log_write(monkeypatch, role):
    monkeypatch.setattr(limits, "MESSAGES_BEHIND_LOG_MAX", 20)
    cluster = Cluster()
    hanging = getattr(cluster, role)()
    cluster.held.add(hanging)
    assert Client(cluster, cluster.leader()).ask("INCR", "k") == b":1\r\n"
    cluster.pass_s(11)
    before = waiting(cluster, hanging)
    assert before > 100, "a disk that is only slow loses no message"
    leader = cluster.leader()
    cluster.stop(next(one for one in cluster.followers() if one != hanging))
    client = Client(cluster, leader)
    ticket = client.send("INCR", "k")
    cluster.pass_s(2)
    assert waiting(cluster, hanging) == before
    assert ticket not in client.replies
    cluster.held.clear()
    cluster.pass_s(2)
    assert client.replies[ticket] == b":2\r\n"


def elect_and_hang(cluster, number):
    """The node takes over, and its disk hangs before it has written its first entry. Returns its core."""
    cluster.nodes[cluster.leader()].replicas[0].core.transfer(number, cluster.clock.us)
    core = cluster.nodes[number].replicas[0].core
    for _ in range(20):
        cluster.step()
        if core.is_leader:
            cluster.held.add(number)
            return core
    raise AssertionError("the node does not take over")


@pytest.mark.slow
def test_a_leader_that_cannot_commit_its_first_entry_hands_over():
    cluster = Cluster()
    hanging, other = cluster.followers()
    cluster.disconnect(hanging, other)
    assert Client(cluster, cluster.leader()).ask("INCR", "k") == b":1\r\n"
    core = elect_and_hang(cluster, hanging)
    cluster.pass_s(9)
    assert core.is_leader and not core.can_serve(), "its disk may only be slow"
    cluster.pass_s(3)
    assert Client(cluster, other).ask("INCR", "k") == b":2\r\n"


@pytest.mark.slow
def test_a_new_leader_stays_if_no_other_disk_is_faster():
    cluster = Cluster()
    core = elect_and_hang(cluster, cluster.follower())
    cluster.held = set(cluster.nodes)
    cluster.pass_s(12)
    cluster.held.clear()
    cluster.pass_ms(100)
    assert core.lease_valid(cluster.clock.us)


# Limits that docs/explanation/what-acknowledged-means.md states


@pytest.mark.slow
@pytest.mark.parametrize("remedy", ["stop", "disk", "link"])
def test_a_leader_whose_majority_needs_a_hanging_follower_loses_nothing(remedy):
    """The three other followers reach one another, but one of them still gets heartbeats."""
    cluster = Cluster(5, replication_factor=5)
    leader, (hanging, near, *far) = cluster.leader(), cluster.followers()
    client = Client(cluster, leader)
    assert client.ask("INCR", "k") == b":1\r\n"
    for number in far:
        cluster.disconnect(leader, number)
    cluster.held.add(hanging)
    ticket = client.send("INCR", "k")
    cluster.pass_s(15)
    assert client.replies[ticket].startswith(b"-UNKNOWN")
    if remedy == "stop":
        cluster.stop(hanging)
    elif remedy == "disk":
        cluster.held.clear()
    else:
        cluster.connect(leader, far[0])
    cluster.pass_s(4)
    assert Client(cluster, near).ask("INCR", "k") == b":3\r\n"


@pytest.mark.slow
@pytest.mark.only("paxos")
def test_stopping_a_leader_that_hangs_in_a_change_of_members_frees_its_shard():
    cluster = Cluster(4, founders=(1, 2, 3))
    leader = cluster.leader()
    near, far = (number for number in (1, 2, 3) if number != leader)
    client = Client(cluster, near)
    assert client.ask("INCR", "k") == b":1\r\n"
    cluster.disconnect(leader, far)
    cluster.held.add(leader)
    core = cluster.nodes[leader].replicas[0].core
    core.change(core.members.with_learner(4), cluster.clock.us)
    ticket = client.send("INCR", "k")
    cluster.pass_s(15)
    assert core.is_leader
    assert b"nothing was changed" in client.replies[ticket]
    cluster.stop(leader)
    cluster.pass_s(4)
    assert client.ask("INCR", "k") == b":2\r\n"
