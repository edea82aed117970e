"""A node stops while it leads a shard that nobody can take over, as the workers of a machine do."""

import pytest

from quoit.node.runner import POLL_US, Ending
from tests.unit.node.harness import Client, Cluster

GRACE_US = 5_000_000
JOBS = 2000


@pytest.fixture
def cluster():
    cluster = Cluster(size=2, replication_factor=1)
    Client(cluster, cluster.leader()).ask("RPUSH", "q", *["job"] * JOBS)
    return cluster


def _ending(cluster):
    node = cluster.nodes[cluster.leader()]
    node.begin_stop()
    return Ending(node, None, cluster.clock.now_us(), GRACE_US)


def _is_over(cluster, ending):
    return ending.is_over(cluster.clock.now_us(), turn_due=False)


@pytest.mark.slow
def test_it_stays_while_another_stopping_node_serves_its_clients(cluster):
    client = Client(cluster, 3 - cluster.leader())
    ending = _ending(cluster)
    while cluster.clock.now_us() <= ending.leave_us:
        assert client.ask("LPOP", "q") == b"$3\r\njob\r\n"
        assert not _is_over(cluster, ending)
        cluster.pass_ms(10)
    while not _is_over(cluster, ending):
        cluster.pass_ms(10)
    assert cluster.clock.now_us() < ending.leave_us + 500_000


def test_it_ends_at_once_if_nobody_uses_it(cluster):
    ending = _ending(cluster)
    assert [_is_over(cluster, ending) for _ in range(2)] == [False, True]


@pytest.mark.slow
def test_it_answers_every_pop_that_it_runs_although_they_never_pause(cluster):
    leader = cluster.leader()
    ending, clients = _ending(cluster), []
    while len(clients) < 3 or not _is_over(cluster, ending):
        clients.append(Client(cluster, 3 - leader))
        clients[-1].send("LPOP", "q")
        cluster.clock.us += 5 * POLL_US
        for node in cluster.nodes.values():
            node.tick()
        cluster.step()
    cluster.stop(leader)
    cluster.pass_s(6)
    cluster.start(leader)
    cluster.settle()
    taken = sum(client.replies[1] == b"$3\r\njob\r\n" for client in clients)
    assert taken
    assert Client(cluster, leader).ask("LLEN", "q") == b":%d\r\n" % (JOBS - taken)


def _transaction_on_two_shards(size):
    """A cluster, a client of shard 1's leader, and an MSET that only locks a key of shard 0."""
    cluster = Cluster(size=size, shards=2, replication_factor=1)
    keys = {cluster.nodes[1].commands.router.shard(0, key): key for key in (b"a", b"b")}
    return cluster, Client(cluster, cluster.leader(1)), ("MSET", keys[1], "1", keys[0], "1")


@pytest.mark.slow
def test_it_stays_for_the_transactions_of_another_node():
    cluster, client, command = _transaction_on_two_shards(size=2)
    ending = _ending(cluster)
    while cluster.clock.now_us() <= ending.leave_us:
        assert client.ask(*command) == b"+OK\r\n"
        assert not _is_over(cluster, ending)
        cluster.pass_ms(50, tick_ms=50)
    assert not ending.node.counters["forwards_received"]
    assert any(_is_over(cluster, ending) for _ in range(50))


def test_a_lone_node_does_not_stay_for_its_own_transactions():
    cluster, client, command = _transaction_on_two_shards(size=1)
    assert client.ask(*command) == b"+OK\r\n"
    ending = _ending(cluster)
    assert [_is_over(cluster, ending) for _ in range(2)] == [False, True]


@pytest.mark.slow
def test_other_commands_wait_while_transactions_keep_it_until_the_end():
    """docs/how-to/run-a-cluster.md states this limit."""
    cluster, client, command = _transaction_on_two_shards(size=2)
    ending, reader = _ending(cluster), Client(cluster, client.number)
    while cluster.clock.now_us() < ending.end_us:
        assert client.ask(*command) == b"+OK\r\n"
        assert not _is_over(cluster, ending)
        if cluster.clock.now_us() >= ending.refuse_us:
            reader.send("GET", command[3])
        cluster.pass_ms(50, tick_ms=50)
    assert reader.ticket and not reader.replies
