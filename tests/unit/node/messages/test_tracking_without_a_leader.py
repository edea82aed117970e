"""A node without a connection to a shard's leader hears of no changes there
(docs/how-to/connect-redis-clients.md)."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.messages.test_tracking import Cache

pytestmark = pytest.mark.slow
SCRIPT = "return redis.call('GET', KEYS[2])"


def _cache_that_has_read(is_cut):
    """Returns the cluster, a cache that has read a key through a third node, the key, and its leader."""
    cluster = Cluster(shards=2)
    if cluster.leader(0) == cluster.leader(1):
        cluster.move_leader(1)
    home, far, key = cluster.leader(0), cluster.leader(1), key_in(cluster, 1)
    (number,) = set(cluster.nodes) - {home, far}
    Client(cluster, far).ask("SET", key, "old")
    cache = Cache(cluster, number)
    if is_cut:
        cluster.disconnect(number, far)
    cluster.pass_ms(1500)
    cache.tracking.note(cache, [key.encode()])
    cache.news()
    assert cache.client.ask("EVAL", SCRIPT, "2", key_in(cluster, 0), key) == b"$3\r\nold\r\n"
    return cluster, cache, key, far


@pytest.mark.parametrize("is_cut", [False, beyond("only the leader names changed keys", True)])
def test_a_cache_hears_of_a_key_that_a_script_has_read_through_a_third_node(is_cut):
    cluster, cache, key, leader = _cache_that_has_read(is_cut)
    Client(cluster, leader).ask("SET", key, "new")
    cluster.pass_ms(2500)
    assert cache.news()


def test_such_a_cache_is_emptied_when_the_connection_returns():
    cluster, cache, key, leader = _cache_that_has_read(is_cut=True)
    Client(cluster, leader).ask("SET", key, "new")
    cluster.connect(cache.client.number, leader)
    cluster.pass_ms(100)
    assert None in cache.news()
