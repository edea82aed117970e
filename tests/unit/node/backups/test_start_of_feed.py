"""Where the change feed begins if a leader's clock is a little ahead, and not all nodes have heard of it."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.backups.test_feed import Consumer
from tests.unit.node.expiry.test_clock_errors import OK, Cluster, hand_over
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


@pytest.mark.slow
def test_the_present_id_follows_a_write_in_a_shard_of_which_the_node_has_not_heard_yet():
    cluster = Cluster(size=5, shards=2)
    cluster.pass_ms(500)
    holders = [number for number, node in cluster.nodes.items() if 1 in node.replicas]
    late = next(number for number in cluster.nodes if number not in holders)
    parent = cluster.leader(1)
    ahead = next(number for number in holders if number != parent)
    # The XREAD first asks shard 0 whether a key has the stream's name.
    hand_over(cluster, late)
    cluster.slow = {(number, late) for number in holders}
    cluster.members[parent].splitting.begin(1, 12_000, 2, 0)
    cluster.pass_ms(200)
    cluster.nodes[cluster.leader(2)].replicas[2].core.transfer(ahead, cluster.clock.us)
    cluster.pass_ms(100)
    assert cluster.leader(2) == ahead
    assert cluster.nodes[late].commands.router.all_shards == [0, 1]

    cluster.slow.add((ahead, parent))
    cluster.clocks[ahead].ahead_ms = 20
    writer = Client(cluster, ahead)
    assert writer.ask("SET", "a", "old") == OK
    consumer = Consumer(cluster, late, "+")
    consumer.send()
    cluster.release()
    assert consumer.take() == [{"progress": "1"}]
    assert writer.ask("SET", "a", "new") == OK
    assert consumer.read_all() == [("a", "new")]
