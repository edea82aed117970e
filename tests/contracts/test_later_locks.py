"""A split asks to lock its shard in the batch of an earlier write, whose contract uses a key."""

import pytest

from tests.contracts.shop import library
from tests.contracts.test_batches import load
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_splitting import split

pytestmark = pytest.mark.slow


def replies_before_a_split(*commands):
    cluster = Cluster()
    leader = cluster.leader()
    client = Client(cluster, leader)
    load(client, library("shop", "redis.call('INCR', '{shop}writes')"))
    splitting, tickets = cluster.members[leader].splitting, []
    lock = splitting._lock

    def send_and_lock(*args):
        if not tickets:
            tickets.extend(client.send(*words) for words in commands)
        lock(*args)

    splitting._lock = send_and_lock
    split(cluster)
    return [client.replies[ticket] for ticket in tickets], client.ask("GET", "{shop}writes")


def test_a_pipeline_keeps_its_order():
    replies, count = replies_before_a_split(*[("INCR", "shop")] * 3)
    assert (replies, count) == ([b":1\r\n", b":2\r\n", b":3\r\n"], b"$1\r\n3\r\n")


@pytest.mark.xfail(strict=True, reason="a contract sees the lock of a later request in its batch")
def test_a_sql_commit_is_not_refused():
    commit = ("SQL.COMMIT", "shop", "0", "owner", "0", "4096", "0", "x" * 4096)
    (reply,), count = replies_before_a_split(commit)
    assert reply.startswith(b":")
    assert count == b"$1\r\n1\r\n"
