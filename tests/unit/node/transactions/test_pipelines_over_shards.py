"""What other clients see of a pipeline whose commands go to different shards."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in


@pytest.mark.parametrize("shard", [1, beyond("shards run their parts of a pipeline at once", 0)])
def test_nobody_sees_the_second_write_of_a_pipeline_without_the_first(shard):
    cluster = Cluster(shards=2)
    writer, reader = Client(cluster, cluster.leader(0)), Client(cluster, cluster.leader(1))
    data, ready = key_in(cluster, 1, "data"), key_in(cluster, shard, "ready")
    cluster.slow.add((writer.number, reader.number))
    writer.send("SET", data, "1")
    writer.send("SET", ready, "1")
    cluster.run()
    is_ready = Client(cluster, cluster.leader(shard)).ask("EXISTS", ready)
    assert (is_ready, reader.ask("EXISTS", data)) == (b":0\r\n", b":0\r\n")
