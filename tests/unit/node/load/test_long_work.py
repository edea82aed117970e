"""Patience with nodes that work on long commands ends."""

import pytest

from quoit.base import limits
from quoit.node.services.long_work import STILL_WORKING
from tests.unit.node.harness import Client, Cluster


@pytest.fixture(autouse=True)
def short_patience(monkeypatch):
    monkeypatch.setattr(limits, "LONG_WORK_US", 1_000_000)
    monkeypatch.setattr(limits, "COMMAND_US", 1_000_000)


def pass_late(cluster, times):
    """All nodes are late again and again."""
    for _ in range(times):
        cluster.clock.us += 150_000
        for member in cluster.members.values():
            member.long_work.was_away(150_000, cluster.clock.us)
            member.node.tick()
        cluster.run()


def pass_working(cluster, worker, hearers):
    """Two seconds pass, in which these nodes hear only that `worker` still works."""
    for _ in range(20):
        cluster.pass_ms(100)
        for hearer in hearers:
            cluster.nodes[hearer].on_frame(worker, STILL_WORKING)


def test_nodes_that_are_always_late_replace_a_dead_leader():
    cluster = Cluster()
    cluster.stop(cluster.leader())
    pass_late(cluster, 20)
    assert cluster.leader()


def test_a_leader_that_is_always_late_notices_that_it_is_alone():
    cluster = Cluster()
    leader = cluster.leader()
    for number in cluster.followers():
        cluster.stop(number)
    pass_late(cluster, 20)
    assert not cluster.nodes[leader].serving


def test_a_busy_voter_does_not_keep_a_leader_without_a_quorum():
    cluster = Cluster()
    leader = cluster.leader()
    worker, other = cluster.followers()
    cluster.stop(other)
    cluster.cut = {(leader, worker), (worker, leader)}
    pass_working(cluster, worker, [leader])
    assert not cluster.nodes[leader].serving


def test_a_node_that_works_for_ever_loses_its_leadership():
    cluster = Cluster()
    leader, others = cluster.leader(), cluster.followers()
    cluster.cut = {(leader, other) for other in others}
    pass_working(cluster, leader, others)
    assert any(cluster.nodes[other].serving for other in others)


@pytest.mark.only("paxos")
def test_a_write_that_cannot_be_chosen_is_answered_although_a_voter_is_busy():
    cluster = Cluster(quorum="all", outcome_wait_us=500_000)
    leader = cluster.leader()
    worker, other = cluster.followers()
    cluster.stop(other)
    client = Client(cluster, leader)
    client.send("SET", "k", "v")
    pass_working(cluster, worker, [leader])
    assert client.replies[1].startswith(b"-UNKNOWN maybe applied")


def test_a_lost_reply_of_a_busy_node_is_not_awaited_for_ever():
    cluster = Cluster(receipts=False, outcome_wait_us=500_000)
    leader, number = cluster.leader(), cluster.follower()
    client = Client(cluster, number)
    cluster.edit = lambda source, target, frame: None if frame.forwards else frame
    client.send("SET", "k", "v")
    pass_working(cluster, leader, [number])
    assert client.replies[1].startswith(b"-UNKNOWN maybe applied")


def test_a_command_that_was_sent_after_a_long_one_waits_no_longer_than_others():
    """Besides, its deadline would delay those of all later commands."""
    cluster = Cluster(receipts=False, outcome_wait_us=500_000)
    client = Client(cluster, cluster.follower())
    cluster.edit = lambda source, target, frame: None if frame.forwards else frame
    cluster.clock.us += 60_000_000
    client.send("SET", "k", "v")
    for member in cluster.members.values():
        member.long_work.was_away(60_000_000, cluster.clock.us)
    cluster.pass_ms(1_000)
    assert client.replies[1].startswith(b"-UNKNOWN maybe applied")


@pytest.mark.only("paxos")
def test_a_forwarded_write_waits_for_a_busy_voter_behind_its_leader():
    cluster = Cluster(quorum="all", outcome_wait_us=300_000)
    leader = cluster.leader()
    worker, number = cluster.followers()
    client = Client(cluster, number)
    cluster.slow = {(leader, worker)}
    client.send("SET", "k", "v")
    for _ in range(6):
        cluster.pass_ms(100)
        for hearer in (leader, number):
            cluster.nodes[hearer].on_frame(worker, STILL_WORKING)
    cluster.release()
    cluster.pass_ms(100)
    assert client.replies[1] == b"+OK\r\n"


def test_scripts_may_be_long_again_after_a_connection_in_one_direction_broke():
    cluster = Cluster()
    one, other = (cluster.nodes[number] for number in (1, 2))
    usual_us = one.commands.scripts.run_us_max
    assert usual_us == one.config.script_us_max
    one.on_peer(2, False)
    cluster.run()
    one.on_peer(2, True)
    cluster.pass_ms(100)
    assert one.commands.scripts.run_us_max == usual_us
    assert other.commands.scripts.run_us_max == usual_us


@pytest.mark.parametrize("receipts", [True, False])
def test_scripts_stay_long_while_a_node_starts_again(receipts):
    """Unless it may run an older release now."""
    cluster = Cluster(receipts=receipts)
    one = cluster.nodes[1]
    cluster.disconnect(1, 2)
    cluster.slow = {(2, 1)}
    cluster.connect(1, 2)
    cluster.run()
    limit_us = one.commands.scripts.run_us_max
    assert limit_us == (
        one.config.script_us_max if receipts else one.config.election_timeout_us // 2
    )
    cluster.release()
    cluster.run()
    assert one.commands.scripts.run_us_max == one.config.script_us_max


def test_a_node_that_was_frozen_forwards_no_old_write_again():
    """Its client has given up meanwhile, and perhaps written something newer."""
    cluster = Cluster(receipts=False, outcome_wait_us=500_000)
    leader, number = cluster.leader(), cluster.follower()
    client = Client(cluster, number)
    cluster.edit = lambda source, target, frame: None if frame.forwards else frame
    client.send("SET", "k", "old")
    cluster.clock.us += 900_000
    member = cluster.members[number]
    member.long_work.was_away(900_000, cluster.clock.us, frozen=True)
    member.node.tick()
    cluster.run()
    assert client.replies[1].startswith(b"-UNKNOWN maybe applied")
    assert cluster.leader() == leader


def test_a_leader_that_was_frozen_runs_no_old_command_of_another_node():
    """It had arrived, but there was no time for it in that turn."""
    cluster = Cluster()
    leader = cluster.leader()
    client = Client(cluster, cluster.follower())
    receiver = cluster.nodes[leader].commands.receiver
    receiver._room = 0
    client.send("SET", "k", "old")
    for frame in cluster.nodes[client.number].end_turn().frames:
        cluster.deliver(client.number, *frame)
    assert receiver.arrived
    cluster.members[leader].long_work.was_away(8_000_000, cluster.clock.us, frozen=True)
    cluster.run()
    reader = Client(cluster, leader)
    reader.send("GET", "k")
    cluster.run()
    assert reader.replies[1] == b"$-1\r\n"


@pytest.mark.only("raft")
def test_a_leader_that_has_restarted_is_replaced_although_it_says_hello():
    """Its process says hello on each new connection, but no longer leads."""
    cluster = Cluster()
    leader, followers = cluster.leader(), cluster.followers()
    cluster.stop(leader)
    cluster.pass_ms(100)
    cluster.start(leader)
    for _ in range(4):
        cluster.pass_ms(150)
        for follower in followers:
            cluster.disconnect(leader, follower)
            cluster.connect(leader, follower)
    assert cluster.leader()
