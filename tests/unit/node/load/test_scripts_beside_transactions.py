"""A transaction over several shards has locked keys, and another client uses a different key."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster

INCREMENT = "return redis.call('incr', KEYS[1])"


@pytest.mark.parametrize(
    "words",
    [("INCR",), beyond("a script waits for every lock of its shard", ("EVAL", INCREMENT, "1"))],
)
def test_a_command_does_not_wait_for_the_locks_of_other_keys(words):
    cluster = Cluster(shards=2)
    leader = cluster.leader(0)
    locks = cluster.nodes[leader].replicas[0].locks
    Client(cluster, cluster.follower()).send("MSET", "a", "1", "b", "1")
    for _ in range(20):
        if not locks.grants:
            cluster.step()
    Client(cluster, leader).send(*words, "{b}other")
    cluster.step()
    assert locks.grants and not locks.waiting
