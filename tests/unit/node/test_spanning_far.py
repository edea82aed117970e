"""Transactions over several shards whose leaders are far from each other."""

import pytest

from tests.unit.node.harness import Client, Cluster
from tests.unit.node.test_spanning import NIL, OK, key_in, settled


def ask_slowly(cluster, client, delay_ms, *words):
    """The reply to a command, if every frame between nodes takes `delay_ms`."""
    cluster.slow = {(one, other) for one in cluster.nodes for other in cluster.nodes}
    ticket = client.send(*words)
    for _ in range(0, 10_000, delay_ms):
        cluster.pass_ms(delay_ms)
        arriving, cluster.waiting = cluster.waiting, []
        for source, target, payload in arriving:
            cluster.nodes[target].on_frame(source, payload)
        if ticket in client.replies:
            break
    cluster.release()
    return client.replies.get(ticket)


def write_everywhere(shards, delay_ms, is_forwarded):
    """The reply to an MSET of a key in each shard, and what the keys have afterwards."""
    cluster = Cluster(shards=shards, election_timeout_us=1_500_000)
    keys = [key_in(cluster, shard) for shard in range(shards)]
    client = Client(cluster, cluster.follower() if is_forwarded else cluster.leader())
    words = [word for key in keys for word in (key, "1")]
    reply = ask_slowly(cluster, client, delay_ms, "MSET", *words)
    assert settled(cluster)
    return reply, {client.ask("GET", key) for key in keys}


@pytest.mark.parametrize("is_forwarded", [False, True])
@pytest.mark.parametrize(("shards", "delay_ms"), [(3, 150), (16, 80)])
def test_a_transaction_goes_on_while_shards_grant_their_locks(shards, delay_ms, is_forwarded):
    assert write_everywhere(shards, delay_ms, is_forwarded) == (OK, {b"$1\r\n1\r\n"})


@pytest.mark.parametrize("is_forwarded", [False, True])
def test_a_transaction_that_cannot_get_its_locks_in_time_changes_nothing(is_forwarded):
    reply, values = write_everywhere(24, 150, is_forwarded)
    assert b"nothing was changed" in reply
    assert values == {NIL}
