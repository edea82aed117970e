"""Where the change feed begins if a leader's clock is a little ahead, and not all nodes have heard of it."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.backups.test_feed import Consumer
from tests.unit.node.expiry.test_clock_errors import OK, Cluster
from tests.unit.node.harness import Client
from tests.unit.node.held_letters import key_in


@pytest.mark.slow
@pytest.mark.parametrize("start", ["+", beyond("$ goes by the moments that its node knows", "$")])
def test_a_new_consumer_does_not_get_a_write_that_was_acknowledged_before_it_began(start):
    cluster = Cluster(size=5, shards=5)
    cluster.pass_ms(500)
    writer, key = Client(cluster, cluster.leader()), key_in(cluster, 0)
    for node in [number for number in cluster.nodes if 0 not in cluster.nodes[number].replicas]:
        cluster.clocks[writer.number].ahead_ms += 20
        assert writer.ask("SET", key, "old") == OK
        consumer = Consumer(cluster, node, start)
        consumer.send("BLOCK", "1000")
        assert writer.ask("SET", key, "new") == OK
        consumer.take()
        assert consumer.read_all() == [(key, "new")]
