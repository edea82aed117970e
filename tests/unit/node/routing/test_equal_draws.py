"""Random members that are drawn in several places within one millisecond."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster

_SCRIPT = "redis.call('MGET', KEYS[2], KEYS[3]) return redis.call('SRANDMEMBER', KEYS[1], 10)"


def test_shards_draw_different_members():
    client = Client(Cluster(shards=3), 1)
    for key in "abc":
        client.ask("SADD", key, *map(str, range(50)))
    assert len({client.ask("SPOP", key, "10") for key in "abc"}) == 3


@pytest.mark.slow
@pytest.mark.only("paxos")
@pytest.mark.parametrize(
    ("quorum", "command"),
    [("all", ["SRANDMEMBER", "a", "10"]), ("majority", ["EVAL_RO", _SCRIPT, "3", "a", "b", "c"])],
)
@pytest.mark.parametrize(
    "pause_us", [1000, beyond("two nodes can draw the same members within a millisecond", 0)]
)
def test_nodes_draw_different_members(quorum, command, pause_us):
    cluster = Cluster(shards=3, quorum=quorum)
    Client(cluster, 1).ask("SADD", "a", *map(str, range(50)))
    cluster.pass_ms(300)
    drawn = set()
    for node in cluster.nodes:
        drawn.add(Client(cluster, node).ask(*command))
        cluster.clock.us += pause_us
    assert len(drawn) == len(cluster.nodes)
