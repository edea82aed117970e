"""A client may repeat a blocking command several times. Once it is told that the time is over, none of these
attempts may take anything."""

import pytest

from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import another_leaders_shard, key_in
from tests.unit.node.receipts.test_late_originals import connection

COMMANDS = {
    "BLMOVE {0} {1} LEFT LEFT {s}": "RPUSH {0} job",
    "BRPOPLPUSH {0} {1} {s}": "RPUSH {0} job",
    "BLPOP {0} {1} {s}": "RPUSH {0} job",
    "XREADGROUP GROUP g c BLOCK {ms} NOACK STREAMS {0} {1} > >": "XADD {0} * name job",
}


def is_null(reply):
    return reply in (b"$-1\r\n", b"*-1\r\n")


@pytest.mark.parametrize("line", COMMANDS, ids=lambda line: line.split()[0])
@pytest.mark.parametrize("spans", [False, True])
@pytest.mark.parametrize("is_waiting", [False, True])
def test_a_repetition_takes_nothing_after_another_one_has_timed_out(line, spans, is_waiting):
    cluster = Cluster(shards=4)
    keys = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster) if spans else 0, "to")
    other, late, last = Client(cluster, 1), *(connection(cluster, one, again=1) for one in (2, 3))
    for key in keys if line.startswith("X") else ():
        other.ask("XGROUP", "CREATE", key, "g", "$", "MKSTREAM")
    words = line.format(*keys, s=9, ms=9000).split()
    if is_waiting:
        late.ask(*words)
    last.ask(*line.format(*keys, s=0.05, ms=50).split())
    cluster.pass_ms(100)
    assert is_null(last.replies[1])
    other.ask(*COMMANDS[line].format(*keys).split())
    if not is_waiting:
        late.ask(*words)
    assert is_null(late.replies[1])
    assert b"job" in other.ask(*words)
    assert cluster.idle()


def test_a_repetition_whose_time_is_over_gets_what_another_one_has_taken():
    cluster = Cluster()
    words = "BLMOVE", "queue", "work", "LEFT", "LEFT"
    late, last = connection(cluster, 2, again=1), connection(cluster, 3, again=1)
    # Only the first command of a line looks.
    Client(cluster, 3).ask(*words, "0")
    last.ask(*words, "0.05")
    late.ask(*words, "0")
    cluster.slow.add((cluster.leader(), 3))
    Client(cluster, cluster.leader()).ask("RPUSH", "queue", "job")
    assert late.replies[1].endswith(b"job\r\n")
    cluster.release()
    cluster.pass_ms(100)
    assert last.replies[1] == late.replies[1]


def test_a_repetition_does_not_wait_long_for_a_leader_after_its_time():
    cluster = Cluster()
    client = connection(cluster, cluster.follower(), again=1)
    client.ask("BLMOVE", "queue", "work", "LEFT", "LEFT", "0.05")
    for node in list(cluster.nodes):
        if node != client.number:
            cluster.stop(node)
    cluster.pass_ms(1200)
    assert client.replies[1].startswith(b"-UNKNOWN maybe applied")
    assert cluster.idle()


@pytest.mark.slow
def test_a_repetition_that_has_waited_for_long_survives_another_change_of_the_leader():
    cluster = Cluster()
    client = connection(cluster, cluster.follower(), again=1)
    client.ask("BLPOP", "queue", "0")
    for _ in range(2):
        leader = cluster.leader()
        if leader == client.number:
            leader = cluster.move_leader()
        cluster.power_off(leader)
        cluster.pass_ms(300)
        cluster.settle()
        cluster.start(leader)
        cluster.pass_ms(31_000, tick_ms=100)
    Client(cluster, 1).ask("RPUSH", "queue", "job")
    assert client.replies[1].endswith(b"job\r\n")


@pytest.mark.parametrize("is_waiting", [False, True])
def test_nobody_waits_behind_a_repetition_whose_time_is_over(is_waiting):
    cluster = Cluster(shards=4)
    keys = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    node = cluster.leader(another_leaders_shard(cluster))
    repeating, worker = connection(cluster, node, again=1), Client(cluster, node)
    repeating.ask("BLPOP", *keys, "0.05")
    if is_waiting:
        worker.ask("BLPOP", keys[1], "0.1")
    cluster.slow.add((cluster.leader(0), node))
    cluster.pass_ms(60)
    assert Client(cluster, node).ask("RPUSH", keys[1], "job") == b":1\r\n"
    if not is_waiting:
        worker.ask("BLPOP", keys[1], "0.01")
    cluster.pass_ms(50)
    assert worker.replies[1].endswith(b"job\r\n")
    assert not repeating.replies
    cluster.release()
    cluster.pass_ms(50)
    assert is_null(repeating.replies[1])
    assert cluster.idle()


@pytest.mark.slow
@pytest.mark.parametrize("line", COMMANDS, ids=lambda line: line.split()[0])
def test_a_command_learns_before_its_turn_what_an_earlier_repetition_has_taken(line):
    cluster = Cluster()
    keys, producer = ("queue", "to"), Client(cluster, 1)
    for key in keys if line.startswith("X") else ():
        producer.ask("XGROUP", "CREATE", key, "g", "$", "MKSTREAM")
    broken, last = (connection(cluster, 2, again=1) for _ in range(2))
    other = Client(cluster, 2)
    for client in (broken, other, last):
        client.ask(*line.format(*keys, s=0, ms=0).split())
    producer.ask(*COMMANDS[line].format(*keys).split())
    assert b"job" in broken.replies[1]
    cluster.pass_ms(31_000, tick_ms=100)
    assert last.replies == broken.replies
    assert not other.replies


@pytest.mark.slow
def test_repetitions_that_wait_for_long_keep_their_order_and_write_nothing():
    cluster = Cluster()
    workers = [Client(cluster, 2), connection(cluster, 2, again=1), Client(cluster, 2)]
    for worker in workers:
        worker.ask("BLPOP", "queue", "0")
    state = cluster.nodes[cluster.leader()].replicas[0].state
    before = state.applied_index
    cluster.pass_ms(31_000, tick_ms=100)
    assert state.applied_index == before
    Client(cluster, 1).ask("RPUSH", "queue", "a", "b", "c")
    assert [worker.replies[1].split()[-1] for worker in workers] == [b"a", b"b", b"c"]
