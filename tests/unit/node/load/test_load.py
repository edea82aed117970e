"""How many commands may wait on a node."""

import pytest

from quoit.node.load import WAIT_US, Load
from tests.unit.node.harness import Client, Cluster


def test_half_a_second_of_work_may_wait():
    load = Load(1_000, 0)
    assert load.target == 1_000
    for tenth in range(1, 21):
        load.tick(tenth * 100_000, tenth * 2_000)
    assert load.target == 1_000 + 2_000 * WAIT_US // 100_000


def test_a_node_that_becomes_slow_soon_lets_fewer_wait():
    load = Load(1_000, 0)
    for tenth in range(1, 21):
        load.tick(tenth * 100_000, tenth * 2_000)
    for tenth in range(21, 27):
        load.tick(tenth * 100_000, 40_000)
    assert load.target == 1_000


def test_errors_do_not_count_as_work():
    cluster = Cluster(pending_commands_min=10, leader_wait_us=100_000)
    number = cluster.follower()
    client = Client(cluster, number)
    for other in cluster.nodes:
        if other != number:
            cluster.disconnect(number, other)
    cluster.pass_ms(1_000)
    tickets = [client.send("INCR", "n") for _ in range(50)]
    cluster.pass_ms(400)
    assert all(client.replies[ticket].startswith(b"-CLUSTERDOWN") for ticket in tickets)
    assert cluster.nodes[number].commands.load.target == 10


def test_each_client_may_always_send_a_command():
    cluster = Cluster(pending_commands_min=10)
    number = cluster.leader()
    commands = cluster.nodes[number].commands
    cluster.held = {1, 2, 3}
    client = Client(cluster, number)
    rooms = []
    for _ in range(12):
        rooms.append(commands.room())
        client.send("INCR", "n")
    assert rooms == [10, 9, 8, 7, 6, 5, 4, 3, 2, 1, 1, 1]
    cluster.held = set()
    cluster.run()
    assert cluster.idle() and commands.room() == 10


def test_after_an_election_waiting_commands_begin_in_parts(monkeypatch):
    monkeypatch.setattr("quoit.base.limits.RELEASED_COMMANDS_MAX", 10)
    cluster = Cluster()
    number = cluster.follower()
    clients = [Client(cluster, number) for _ in range(6)]
    node = cluster.nodes[number]
    node.commands.leaders.retry_us[0] = cluster.clock.us + 50_000  # as after a refusal
    for client in clients:
        for _ in range(5):
            client.send("INCR", "n")
    cluster.clock.us += 100_000
    counts = []
    for _ in range(3):
        node.end_turn()
        counts.append(len(node.commands.forwarder.sent))
    assert counts == [10, 20, 30]


def test_commands_from_other_nodes_begin_in_parts(monkeypatch):
    monkeypatch.setattr("quoit.base.limits.TURN_COMMANDS_MAX", 10)
    cluster = Cluster()
    leader, follower = cluster.leader(), cluster.follower()
    client = Client(cluster, follower)
    for _ in range(35):
        client.send("INCR", "n")
    ((_, payload),) = cluster.nodes[follower].end_turn().frames
    node = cluster.nodes[leader]
    before = node.counters["forwards_received"]
    node.on_frame(follower, payload)
    counts = []
    for _ in range(5):
        counts.append(node.counters["forwards_received"] - before)
        assert node.end_turn().more == (len(counts) < 4)
    assert counts == [10, 10, 20, 30, 35]


@pytest.mark.parametrize("reason", ["blocks", "does not read"])
def test_commands_that_wait_for_their_own_client_leave_room_for_the_pipelines_of_others(reason):
    cluster = Cluster(size=1, pending_commands_min=100, pending_commands_max=1_000)
    commands = cluster.nodes[1].commands
    stalled = Client(cluster, 1)
    stalled.send("BLPOP", "jobs", "0" if reason == "blocks" else "0.01")
    stalled.session.blocked = reason == "does not read"
    for _ in range(300):
        stalled.send("INCR", "n")
    cluster.pass_ms(100)
    assert commands.pending == 300 and commands.room() == 10

    # The node must not come near the number at which it refuses everybody.
    for _ in range(200):
        stalled.send("INCR", "n")
    cluster.pass_ms(100)
    assert commands.room() == 1

    stalled.session.blocked = False
    Client(cluster, 1).ask("RPUSH", "jobs", "job")
    cluster.pass_s(1)
    assert cluster.idle() and commands.room() == 100
