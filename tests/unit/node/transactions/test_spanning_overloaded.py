"""Transactions on several shards while every step between the nodes is slow, as on overloaded machines."""

from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import another_leaders_shard, key_in
from tests.unit.node.transactions.test_spanning import settled


def test_slow_nodes_refuse_a_transaction_on_several_shards_but_run_one_with_a_tag():
    """This is a documented limit. Nobody else uses the keys."""
    cluster = Cluster(shards=3, election_timeout_us=1_000_000)
    here, there = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    spanning, tagged = Client(cluster, cluster.leader()), Client(cluster, cluster.leader())
    spanning.send_exec(f"INCR {here}", f"INCR {there}")
    tagged.send_exec(f"INCR {{{there}}}a", f"INCR {{{there}}}b")
    for _ in range(40):
        cluster.step()
        cluster.clock.us += 200_000
        for node in cluster.nodes.values():
            node.tick()
    assert tagged.replies[1] == b"*2\r\n:1\r\n:1\r\n"
    assert spanning.replies[1].startswith(b"-CLUSTERDOWN")
    cluster.pass_s(2)
    assert spanning.ask("EXISTS", here, there) == b":0\r\n"
    assert settled(cluster)
