"""A node has missed a push, and the first commands in its line can take nothing any more."""

import pytest

from quoit.node import numbering
from quoit.node.numbering import TOO_OLD, Claim, Counted
from quoit.shard.receipts import OVERTAKEN
from tests.unit.node.harness import Client, Cluster

POPS = ["BLPOP b 0", "BLPOP a b 0", "BLMOVE b {b}taken LEFT LEFT 0"]


def workers(cluster: Cluster, node: int, *lines: str, **claim: int) -> list[Client]:
    """New connections of the same three clients, which count their commands, send these lines."""
    clients = [Client(cluster, node) for _ in range(3)]
    for number, client in enumerate(clients):
        counted = Counted(Claim(b"worker-%d" % number, 1, len(lines), **claim), 1)
        counted.set_deadline(cluster.clock.us, None)
        client.session.numbering = counted
        for line in lines:
            client.send(*line.split())
    cluster.run()
    return clients


def pop_after_missed_push(cluster: Cluster, node: int) -> bytes:
    """What a new client of the node gets before the node looks a second time."""
    leader = cluster.leader()
    cluster.disconnect(node, leader)
    Client(cluster, leader).ask("RPUSH", "b", *["job"] * 4)
    cluster.connect(node, leader)
    client = Client(cluster, node)
    client.send("BLPOP", "b", "1")
    cluster.pass_ms(300, tick_ms=50)
    return client.replies.get(1, b"")


@pytest.mark.parametrize("pop", POPS)
def test_pops_that_were_repeated_elsewhere_do_not_hold_up_their_line(pop: str) -> None:
    cluster = Cluster()
    old, new = cluster.followers()
    originals = workers(cluster, old, pop)
    repetitions = workers(cluster, new, pop, again=1)
    assert pop_after_missed_push(cluster, old).endswith(b"job\r\n")
    assert all(one.replies[1] == OVERTAKEN for one in originals)
    assert all(one.replies[1].endswith(b"job\r\n") for one in repetitions)


@pytest.mark.parametrize("pop", POPS)
def test_repetitions_that_are_too_old_do_not_hold_up_their_line(pop: str) -> None:
    cluster = Cluster()
    node, age_ms = cluster.follower(), numbering._BEGIN_MS_MAX - 50
    repetitions = workers(cluster, node, pop, "INCR done", again=2, age_ms=age_ms)
    cluster.pass_ms(100, tick_ms=50)
    assert pop_after_missed_push(cluster, node).endswith(b"job\r\n")
    assert all(one.replies[1] == TOO_OLD for one in repetitions)
    assert Client(cluster, node).ask("LLEN", "b") == b":3\r\n"


def test_a_delayed_attempt_gives_its_job_back_once_the_write_behind_it_is_too_old() -> None:
    cluster = Cluster()
    node, other = cluster.follower(), Client(cluster, cluster.leader())
    age_ms = numbering._BEGIN_MS_MAX - 50
    repetitions = workers(cluster, node, "BLPOP b 0", "INCR done", again=2, age_ms=age_ms)
    cluster.slow = {(node, other.number)}
    other.ask("RPUSH", "b", "job")
    cluster.pass_ms(100, tick_ms=50)
    cluster.release()
    cluster.run()
    assert all(one.replies[1] == TOO_OLD for one in repetitions)
    assert other.ask("LLEN", "b") == b":1\r\n"
    assert other.ask("EXISTS", "done") == b":0\r\n"
