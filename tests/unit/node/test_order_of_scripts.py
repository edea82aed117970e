"""SCRIPT FLUSH keeps its place in a pipeline, although all shards of a node share one cache."""

import pytest

from quoit.node.services.participant import Vote
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, another_leaders_shard, key_in

SOURCE = "return 7"


@pytest.mark.parametrize("in_multi", [False, True])
@pytest.mark.parametrize("is_parked", [False, True])
@pytest.mark.parametrize("at_leader", [False, True])
def test_a_flush_does_not_overtake_a_script_that_waits_for_a_lock(at_leader, is_parked, in_multi):
    cluster = Cluster(shards=6)
    key, other = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    client = Client(cluster, cluster.leader() if at_leader else cluster.follower())
    name = client.ask("SCRIPT", "LOAD", SOURCE).split()[1]
    letters = HeldLetters(cluster, Vote)
    Client(cluster, cluster.leader()).ask("MSET", key, "v", other, "v")
    if is_parked:
        client.send_watch(key_in(cluster, 0, "free"))
    script = client.send("EVALSHA", name, "1", key)
    flush = client.send_exec("SCRIPT FLUSH") if in_multi else client.send("SCRIPT", "FLUSH")
    later = client.send("EVALSHA", name, "1", key)
    cluster.run()
    assert script not in client.replies
    letters.release()
    cluster.pass_ms(100)
    assert client.replies[script] == b":7\r\n"
    assert client.replies[flush].endswith(b"+OK\r\n")
    assert client.replies[later].startswith(b"-NOSCRIPT")
    assert cluster.idle()
