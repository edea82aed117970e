"""A node with the only copy of a shard leads it before its peers have connected and sent their scripts."""

from tests.unit.node.harness import Client, Cluster

KEYS = ("a", "b")
"""One key of each shard."""


def loaded():
    """Two nodes that lead one shard each, a client of the first, and the name of its script."""
    cluster = Cluster(size=2, shards=2, replication_factor=1)
    assert {cluster.leader(0), cluster.leader(1)} == {1, 2}
    client = Client(cluster, 1)
    name = client.ask("SCRIPT", "LOAD", "return redis.call('INCR', KEYS[1])").split()[1]
    return cluster, client, name


def start_alone(cluster):
    cluster.start(2)
    cluster.disconnect(1, 2)
    cluster.pass_ms(1000)
    assert cluster.nodes[2].serving


def test_a_restarted_leader_gets_the_loaded_scripts():
    cluster, client, name = loaded()
    cluster.stop(2)
    start_alone(cluster)
    cluster.connect(1, 2)
    cluster.pass_ms(500)
    assert [client.ask("EVALSHA", name, "1", key) for key in KEYS] == [b":1\r\n"] * 2


def test_a_pipeline_that_waits_for_the_restart_finds_its_script():
    cluster, client, name = loaded()
    cluster.stop(2)
    tickets = [client.send("EVALSHA", name, "1", key) for key in KEYS]
    start_alone(cluster)
    cluster.connect(1, 2)
    cluster.pass_ms(500)
    assert [client.replies[ticket] for ticket in tickets] == [b":1\r\n"] * 2


def test_scripts_that_arrive_after_a_flush_do_not_undo_it():
    cluster, _, name = loaded()
    cluster.stop(2)
    start_alone(cluster)
    cluster.slow = {(1, 2)}
    cluster.connect(1, 2)
    cluster.run()
    flushing = Client(cluster, 2)
    flushing.send_exec("SCRIPT FLUSH")
    cluster.pass_ms(20)
    assert list(flushing.replies.values()) == [b"*1\r\n+OK\r\n"]
    cluster.release()
    cluster.pass_ms(500)
    assert name not in cluster.nodes[2].commands.scripts.sources
