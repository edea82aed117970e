"""A participant that hands its leadership over tells the coordinator, which would wait with its locks."""

import pytest

from quoit.node.services.participant import Lock, Prepare
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, another_leaders_shard, key_in

SET_ALL = "for _, key in ipairs(redis.call('KEYS', 'k*')) do redis.call('INCR', key) end return 7"


def two_keys():
    """A cluster, a client at the leader of shard 0, a shard of another leader, and a key in each."""
    cluster = Cluster(shards=3)
    shard = another_leaders_shard(cluster)
    keys = key_in(cluster, 0), key_in(cluster, shard)
    client = Client(cluster, cluster.leader())
    client.ask("MSET", keys[0], "1", keys[1], "1")
    return cluster, client, shard, keys


@pytest.mark.parametrize("is_script", [False, True])
def test_a_transaction_begins_again_at_once_if_its_prepare_meets_a_hand_over(is_script):
    cluster, client, shard, keys = two_keys()
    old = cluster.leader(shard)
    letters = HeldLetters(cluster, Prepare)
    if is_script:
        ticket = client.send("EVAL", SET_ALL, "0")
    else:
        ticket = client.send_exec(*(f"INCR {key}" for key in keys))
    cluster.run()
    assert letters.held
    cluster.nodes[old].replicas[shard].core.transfer(client.number, cluster.clock.us)
    letters.release()
    cluster.pass_ms(500)
    assert cluster.leader(shard) != old
    assert client.replies.get(ticket) == (b":7\r\n" if is_script else b"*2\r\n:2\r\n:2\r\n")
    assert client.ask("MGET", *keys) == b"*2\r\n$1\r\n2\r\n$1\r\n2\r\n"
    assert cluster.idle()


def test_a_transaction_asks_the_next_leader_if_its_lock_ends_before_it_is_granted():
    cluster, client, shard, keys = two_keys()
    old = cluster.leader(shard)
    letters = HeldLetters(cluster, Lock)
    ticket = client.send_exec(*(f"INCR {key}" for key in keys))
    cluster.run()
    # The lock shares the outcome of a batch that only the next leader commits.
    third = next(one for one in cluster.nodes if one not in (old, client.number))
    cluster.held = {old}
    cluster.slow = {(third, old)}
    Client(cluster, old).send("SET", key_in(cluster, shard, "other"), "v")
    letters.release()
    cluster.nodes[old].replicas[shard].core.transfer(client.number, cluster.clock.us)
    cluster.run()
    cluster.held = set()
    cluster.release()
    cluster.pass_ms(500)
    assert cluster.leader(shard) != old
    assert client.replies.get(ticket) == b"*2\r\n:2\r\n:2\r\n"
    assert cluster.idle()
