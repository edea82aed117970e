"""A forwarded pop is delayed on its way to a node that loses the leadership and gets it back."""

import pytest

from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.test_late_originals import connection
from tests.unit.node.test_late_repetitions import COMMANDS


def hand_over(cluster, number):
    """Let this node lead all shards."""
    for node in cluster.nodes.values():
        for shard, replica in node.serving.items():
            if cluster.leader(shard) != number:
                replica.core.transfer(number, cluster.clock.us)
    cluster.pass_ms(50)
    assert cluster.leader() == number


@pytest.mark.parametrize("line", COMMANDS, ids=lambda line: line.split()[0])
@pytest.mark.parametrize("spans", [False, True])
def test_a_nodes_delayed_repetition_takes_nothing_after_the_next_one_has_found_nothing(line, spans):
    cluster = Cluster(shards=2)
    hand_over(cluster, 1)
    keys = key_in(cluster, 0), key_in(cluster, int(spans), "to")
    producer, worker = Client(cluster, 2), Client(cluster, 3)
    for key in keys if line.startswith("X") else ():
        producer.ask("XGROUP", "CREATE", key, "g", "$", "MKSTREAM")
    cluster.slow = {(3, 1), (3, 2)}
    worker.ask(*line.format(*keys, s=0, ms=0).split())
    hand_over(cluster, 2)
    cluster.release((3, 1))
    hand_over(cluster, 1)
    hand_over(cluster, 2)
    producer.ask(*COMMANDS[line].format(*keys).split())
    cluster.release()
    cluster.pass_s(2)
    assert b"job" in worker.replies.get(1, b"")
    assert cluster.idle()


@pytest.mark.parametrize("count", [1, 80])
def test_a_pop_waits_on_if_it_learns_from_a_receipt_that_it_has_found_nothing(count):
    keys = [f"{number:01000}" for number in range(count)]
    cluster = Cluster()
    link = cluster.leader(), cluster.follower()
    producer, worker = (Client(cluster, number) for number in link)
    worker.send("BLPOP", *keys, "0")
    for _ in range(2):
        cluster.cut = {link}
        cluster.pass_ms(20)
        cluster.disconnect(*link)
        cluster.connect(*link)
    producer.ask("RPUSH", keys[0], "job")
    cluster.pass_s(2)
    assert worker.node.commands.counters["writes_repeated"] == 2
    assert worker.replies[1].endswith(b"job\r\n")


@pytest.mark.parametrize("counts", [False, True])
def test_a_delayed_pop_loses_a_job_only_if_quoits_client_has_abandoned_it(counts):
    """This limit is in what-acknowledged-means.md."""
    cluster = Cluster()
    hand_over(cluster, 1)
    producer, worker = Client(cluster, 2), (connection if counts else Client)(cluster, 3)
    cluster.slow = {(3, 1)}
    worker.ask("BLPOP", "queue", "0")
    hand_over(cluster, 2)
    worker.node.commands.close_session(worker.session)
    hand_over(cluster, 1)
    producer.ask("RPUSH", "queue", "job")
    cluster.release()
    cluster.pass_s(2)
    assert producer.ask("LLEN", "queue") == (b":0\r\n" if counts else b":1\r\n")
