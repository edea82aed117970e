"""Long reads over several shards run at the client's node, which must go on sending heartbeats."""

from collections import Counter

import pytest

from quoit.data.scripts.cache import TURN_US
from quoit.node.services.coordinator import Coordinator
from quoit.shard.borrowed import Borrowed
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in


@pytest.fixture
def cluster():
    return Cluster(shards=2)


@pytest.fixture
def runs(cluster, monkeypatch):
    """Lets each read take longer than a turn should. Counts the reads of each turn of node 1."""
    counts, turns = Counter(), []
    run, turn = Borrowed.run, cluster.turn

    def slow(borrowed, *args):
        borrowed.runner.context.scripts.spent_us += TURN_US + 1
        counts[turns.count(1)] += 1
        return run(borrowed, *args)

    monkeypatch.setattr(Borrowed, "run", slow)
    monkeypatch.setattr(cluster, "turn", lambda number: turn(number) or turns.append(number))
    return counts


def begin_reads(cluster, count):
    keys = [key_in(cluster, shard) for shard in range(2)]
    for key in keys:
        Client(cluster, 1).ask("SADD", key, "both", key)
    clients = [Client(cluster, 1) for _ in range(count)]
    for client in clients:
        client.send("SINTERCARD", "2", *keys)
        client.send("SREM", keys[0], "nobody")
    cluster.run()
    return clients


def test_long_reads_whose_records_arrive_together_run_in_different_turns(cluster, runs):
    clients = begin_reads(cluster, 8)
    cluster.pass_ms(100)
    assert [list(client.replies.values()) for client in clients] == [[b":1\r\n", b":0\r\n"]] * 8
    assert max(runs.values()) == 1
    assert cluster.idle()


def test_paused_reads_go_on_although_other_commands_fill_every_turn(cluster, runs):
    clients = begin_reads(cluster, 4)
    for _ in clients:
        cluster.nodes[1].commands.scripts.spent_us = TURN_US + 1
        cluster.pass_ms(10)
    assert all(client.replies for client in clients)


def test_a_paused_read_sees_the_keys_as_they_were_when_it_read_them(cluster, runs):
    keys = [key_in(cluster, shard) for shard in range(2)]
    for key in keys:
        Client(cluster, 1).ask("SET", key, "v", "PX", "50")
    clients = [Client(cluster, 1) for _ in range(8)]
    for client in clients:
        client.send("MGET", *keys)
    cluster.run()
    cluster.pass_s(1)
    assert {client.replies[1] for client in clients} == {b"*2\r\n$1\r\nv\r\n$1\r\nv\r\n"}


def pause_transaction(cluster, monkeypatch):
    """Returns the client of an MSET whose last lock has arrived in a turn without time for it."""
    granted = Coordinator._granted

    def late(coordinator, message, running):
        if message.shard == 1:
            coordinator.commands.scripts.spent_us = TURN_US + 1
        granted(coordinator, message, running)

    monkeypatch.setattr(Coordinator, "_granted", late)
    writer, keys = Client(cluster, 1), [key_in(cluster, shard, "other") for shard in range(2)]
    assert writer.ask("MSET", keys[0], "v", keys[1], "v") is None
    return writer


def test_paused_reads_do_not_hold_up_a_transaction_that_has_its_locks(monkeypatch):
    cluster = Cluster(size=1, shards=2)
    scripts, run = cluster.nodes[1].commands.scripts, Borrowed.run
    begin_reads(cluster, 0)

    def slow(*args):
        scripts.spent_us += TURN_US + 1
        return run(*args)

    monkeypatch.setattr(Borrowed, "run", slow)
    readers = [Client(cluster, 1) for _ in range(20)]
    for reader in readers:
        reader.send("SINTERCARD", "2", key_in(cluster, 0), key_in(cluster, 1))
    cluster.run()
    writer = pause_transaction(cluster, monkeypatch)
    cluster.pass_ms(30)
    assert writer.replies == {1: b"+OK\r\n"}
    assert not all(reader.replies for reader in readers)


def test_a_paused_transaction_goes_on_although_a_long_read_precedes_every_tick(monkeypatch):
    cluster = Cluster(size=1, shards=2)
    writer = pause_transaction(cluster, monkeypatch)
    for _ in range(3):
        writer.node.commands.scripts.spent_us = TURN_US + 1
        cluster.pass_ms(10)
    assert writer.replies == {1: b"+OK\r\n"}
