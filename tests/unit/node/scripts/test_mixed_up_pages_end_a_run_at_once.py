"""A script that lists keys can lose its lock, and then read a renamed collection under both names."""

import pytest

from quoit.data.collections.tree import Tree
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldReads, another_leaders_shard, key_in

FILL = "for i = 1, ARGV[1] do redis.call('XADD', KEYS[1], '*', 'a', i) end"


@pytest.mark.slow
def test_a_cycle_of_mixed_up_pages_does_not_hold_up_the_node(monkeypatch):
    """The new pages of the old name replace some of the new name. Following their cycle until the time is
    over would take five seconds and a gigabyte."""
    cluster = Cluster(shards=3)
    far = another_leaders_shard(cluster)
    old, new = (f"{{{key_in(cluster, far)}}}{name}" for name in "ab")
    client, other = Client(cluster, cluster.leader()), Client(cluster, cluster.leader())
    other.ask("EVAL", FILL, "1", old, "2000")
    script = """redis.call('KEYS', '*b')
        for i = 1, 60 do redis.call('XADD', KEYS[2], '*', 'a', i) end
        return redis.call('XTRIM', KEYS[2], 'MAXLEN', 5)"""
    reads = HeldReads(cluster, b"MATCHING")
    client.ask("EVAL", script, "2", key_in(cluster, 0), old)
    cluster.move_leader(far)
    assert other.ask("RENAME", old, new) == b"+OK\r\n"
    other.ask("EVAL", FILL, "1", new, "1810")
    load = Tree._load

    def timed(tree, number):
        cluster.clock.us += 100
        return load(tree, number)

    monkeypatch.setattr(Tree, "_load", timed)
    began_us = cluster.clock.us
    reads.release()
    assert cluster.clock.us - began_us < 1_000_000
    cluster.pass_ms(1500)
    assert client.replies[1] == b":55\r\n"
    assert other.ask("XLEN", new) == b":3810\r\n"
