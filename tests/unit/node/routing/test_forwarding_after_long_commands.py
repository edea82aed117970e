"""A node reads no frames during a long command. That says nothing about the leaders of other shards."""

import pytest

from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in

SCRIPT_US = 3_500_000


def compute(cluster, number):
    """Let as much time pass as a long script takes on this node."""
    cluster.clock.us += SCRIPT_US
    cluster.members[number].long_work.was_away(SCRIPT_US, cluster.clock.us)


@pytest.mark.parametrize("ticks", [False, True])
def test_a_node_forwards_commands_right_after_its_own_long_script(ticks):
    cluster = Cluster(shards=3)
    client = Client(cluster, cluster.follower(1))
    compute(cluster, client.number)
    if ticks:
        client.node.tick()
    client.send("INCR", key_in(cluster, 1))
    assert client.node.commands.forwarder.sent
    cluster.run()
    assert client.replies == {1: b":1\r\n"}


def test_a_silent_leader_stays_silent_after_a_long_script():
    cluster = Cluster(size=4)
    node = next(node for node in cluster.nodes.values() if not node.replicas)
    cluster.pass_s(1)
    cluster.cut.add((cluster.leader(), node.config.node_id))
    cluster.pass_s(4)
    compute(cluster, node.config.node_id)
    node.tick()
    assert node.commands.leader_of(0) and not node.commands.leaders.reached(0)


def _pop_before_two_scripts(cluster):
    """A client whose pop has run at the leader. Its node has ticked after the scripts, but read nothing."""
    client = Client(cluster, 3 - cluster.leader())
    client.ask("RPUSH", "jobs", "a")
    cluster.slow.add((cluster.leader(), client.number))
    client.send("LPOP", "jobs")
    cluster.run()
    for _ in range(2):
        compute(cluster, client.number)
        client.node.tick()
    return client


def test_a_reply_that_has_arrived_during_long_scripts_counts():
    cluster = Cluster(size=2, replication_factor=1)
    client = _pop_before_two_scripts(cluster)
    cluster.slow.clear()
    for frame in cluster.waiting:
        cluster.deliver(*frame)
    cluster.run()
    assert client.replies[client.ticket] == b"$1\r\na\r\n"


def test_a_node_that_runs_one_script_after_another_stops_waiting_for_a_reply():
    cluster = Cluster(size=2, replication_factor=1)
    client = _pop_before_two_scripts(cluster)
    compute(cluster, client.number)
    client.node.tick()
    cluster.run()
    assert client.replies[client.ticket].startswith(b"-UNKNOWN")


def test_a_leader_gives_up_on_a_write_although_its_acknowledgements_came_during_long_scripts():
    """This pins a limit (docs/reference/limits.md)."""
    cluster = Cluster()
    client = Client(cluster, cluster.leader())
    client.ask("RPUSH", "jobs", "a")
    cluster.slow.update((number, client.number) for number in cluster.nodes)
    pop = client.send("LPOP", "jobs")
    for _ in range(2):
        cluster.run()
        compute(cluster, client.number)
        client.node.tick()
    cluster.slow.clear()
    for frame in cluster.waiting:
        cluster.deliver(*frame)
    cluster.run()
    assert client.replies[pop].startswith(b"-UNKNOWN")
    assert client.ask("LLEN", "jobs") == b":0\r\n"
