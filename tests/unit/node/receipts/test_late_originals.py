"""A client is told that its repetition has changed nothing. The original must not run when it arrives."""

import pytest

from quoit.shard.receipts import OVERTAKEN
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import another_leaders_shard, key_in
from tests.unit.node.receipts.test_receipts import count

UNCHANGED = b"-TRYAGAIN this command changed nothing"


def connection(cluster, number, **more):
    """A connection of the client whose next command has the number 1."""
    client = Client(cluster, number)
    count(client, 1, **more)
    return client


def overtake(cluster, key, number):
    """Run only the last command of a pipeline, as if the node had refused the others."""
    client = connection(cluster, 1, depth=number, again=number)
    client.ticket += number - 1
    assert client.ask("INCR", key) == b":1\r\n"


@pytest.mark.parametrize("spans", [False, True])
def test_an_original_does_not_run_after_its_repetition_was_overtaken(spans):
    cluster = Cluster(shards=4)
    key, far = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    words = ("MSET", key, "1", far, "1") if spans else ("INCR", key)
    overtake(cluster, key_in(cluster, 0, "later"), 2)
    assert connection(cluster, 2, depth=2, again=2).ask(*words).startswith(UNCHANGED)
    assert connection(cluster, 1, depth=2).ask(*words) == OVERTAKEN
    assert connection(cluster, 3, depth=2, again=2).ask(*words).startswith(UNCHANGED)
    assert Client(cluster, 1).ask("EXISTS", key, far) == b":0\r\n"
    assert cluster.idle()


def test_the_overtaken_commands_of_a_batch_share_one_entry():
    cluster = Cluster()
    overtake(cluster, "later", 51)
    replica = cluster.nodes[cluster.leader()].replicas[0]
    before = replica.state.applied_index
    client = connection(cluster, cluster.leader(), depth=51, again=51)
    tickets = [client.send("INCR", "n") for _ in range(50)]
    cluster.run()
    assert all(client.replies[ticket].startswith(UNCHANGED) for ticket in tickets)
    assert replica.state.applied_index == before + 1


@pytest.mark.parametrize("name", ["BLMOVE", "BLPOP"])
@pytest.mark.parametrize("spans", [False, True])
@pytest.mark.parametrize("depth", [1, 2])
def test_an_original_takes_nothing_after_its_repetition_has_timed_out(name, spans, depth):
    cluster = Cluster(shards=4)
    queue = key_in(cluster, 0)
    work = key_in(cluster, another_leaders_shard(cluster) if spans else 0, "work")
    words = name, queue, work, *(("LEFT", "LEFT") if name == "BLMOVE" else ()), "0.05"
    second, other = connection(cluster, 2, depth=depth, again=depth), Client(cluster, 3)
    ticket = second.send(*words)
    cluster.pass_ms(100)
    assert second.replies[ticket][1:3] == b"-1"
    other.ask("RPUSH", queue, "job")
    assert connection(cluster, 1, depth=depth).ask(*words) == OVERTAKEN
    assert other.ask("LLEN", queue) == b":1\r\n"


def test_an_original_does_not_wait_beside_its_repetition():
    cluster = Cluster()
    words = "BLMOVE", "queue", "work", "LEFT", "LEFT", "0"
    connection(cluster, 2, again=1).ask(*words)
    assert connection(cluster, 1).ask(*words) == OVERTAKEN


@pytest.mark.parametrize("name", ["BLMOVE", "BLPOP"])
def test_a_repetition_that_has_found_nothing_takes_one_element_later(name):
    cluster = Cluster()
    words = name, "queue", "work", *(("LEFT", "LEFT") if name == "BLMOVE" else ()), "0"
    second, other = connection(cluster, 2, again=1), Client(cluster, 3)
    ticket = second.send(*words)
    cluster.run()
    other.ask("RPUSH", "queue", "one", "two")
    cluster.run()
    assert second.replies[ticket].endswith(b"one\r\n")
    assert connection(cluster, 1, again=1).ask(*words) == second.replies[ticket]
    assert other.ask("LLEN", "queue") == b":1\r\n"


def test_a_merge_keeps_the_receipt_of_a_move_and_not_the_void_one_from_before_the_split():
    cluster = Cluster()
    words = "BLMOVE", "queue", "work", "LEFT", "LEFT", "0"
    connection(cluster, 2, again=1).send(*words)
    cluster.run()
    receipts = cluster.nodes[cluster.leader()].replicas[0].receipts
    void = receipts.copy_for(7)
    Client(cluster, 3).ask("RPUSH", "queue", "one")
    cluster.run()
    assert void
    assert not receipts.merge(void.items())


def test_a_void_receipt_does_not_replace_that_of_a_newer_command_in_its_batch():
    cluster = Cluster()
    leader = cluster.leader()
    other, newer, again = (Client(cluster, leader) for _ in range(3))
    other.ask("RPUSH", "queue", "one", "two")
    connection(cluster, leader, depth=2, again=2).send("BLPOP", "empty", "0")
    count(newer, 3, depth=2)
    ticket = newer.send("LPOP", "queue")
    cluster.run()
    count(again, 3, depth=2, again=2)
    assert again.ask("LPOP", "queue") == newer.replies[ticket]


@pytest.mark.parametrize("spans", [False, True])
def test_an_original_takes_nothing_after_its_repetition_has_found_another_type(spans):
    cluster = Cluster(shards=2)
    key, producer = key_in(cluster, 0), Client(cluster, 1)
    words = "BLPOP", key, key_in(cluster, int(spans), "other"), "0"
    producer.ask("SET", key, "text")
    assert connection(cluster, 2, again=1).ask(*words).startswith(b"-WRONGTYPE")
    producer.transact(f"DEL {key}", f"RPUSH {key} job")
    assert connection(cluster, 3).ask(*words) == OVERTAKEN
    assert connection(cluster, 1, again=1).ask(*words).endswith(b"job\r\n")
    assert cluster.idle()


@pytest.mark.parametrize("line", ["INCR n", "BLPOP q 0"])
def test_an_older_write_in_the_same_batch_does_not_replace_the_receipt_of_a_repetition(line):
    """The client has given up its first write, whose place the pipeline behind it uses again."""
    cluster = Cluster()
    leader = cluster.leader()
    older, later = connection(cluster, leader), Client(cluster, leader)
    repetition, original = Client(cluster, leader), Client(cluster, cluster.follower())
    if line == "INCR n":
        count(later, 2, depth=2, again=2)
        later.ticket += 1
        assert later.ask("INCR", "later") == b":1\r\n"
    count(repetition, 2, depth=2, again=2)
    count(original, 2, depth=2)
    older.send("INCR", "older")
    repetition.ask(*line.split())
    assert original.ask(*line.split()) == OVERTAKEN
