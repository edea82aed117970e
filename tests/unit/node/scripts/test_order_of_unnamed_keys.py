"""Between nodes, a pipeline keeps its order only for the keys that its commands name."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import another_leaders_shard, key_in


@pytest.mark.parametrize("named", ["2", beyond("an unnamed key has no place in the order", "1")])
def test_a_write_to_another_leader_does_not_overtake_a_script(named):
    cluster = Cluster(shards=2)
    far = another_leaders_shard(cluster)
    (node,) = set(cluster.followers()) - {cluster.leader(far)}
    client, key = Client(cluster, node), key_in(cluster, far)
    cluster.slow.add((node, cluster.leader()))
    client.send("EVAL", f"redis.call('SET', '{key}', 'old')", named, key_in(cluster, 0), key)
    client.send("SET", key, "new")
    cluster.pass_ms(50)
    cluster.release()
    cluster.pass_ms(50)
    assert client.ask("GET", key) == b"$3\r\nnew\r\n"
