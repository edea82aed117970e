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
