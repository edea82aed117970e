"""Scripts use TIME as a unique name. A node also keeps it unique among its shards, but only in memory."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.blocking.test_delayed_pops import hand_over
from tests.unit.node.expiry.test_clock_errors import Cluster
from tests.unit.node.harness import Client
from tests.unit.node.held_letters import key_in

RECORD = "return redis.call('SADD', KEYS[1], table.concat(redis.call('TIME'), ' '))"
REASON = "a new leader does not know that another shard has put the time of scripts ahead"


@pytest.mark.slow
@pytest.mark.parametrize("ahead_ms", [0, beyond(REASON, 200)])
def test_a_new_leader_does_not_repeat_the_time_of_an_earlier_script(ahead_ms):
    cluster = Cluster(shards=2)
    wrong, right = cluster.leader(0), cluster.leader(1)
    assert wrong != right
    client = Client(cluster, right)

    def record(shard):
        return client.ask("EVAL", RECORD, "1", key_in(cluster, shard))

    cluster.clocks[wrong].ahead_ms = ahead_ms
    record(0)
    cluster.clocks[wrong].ahead_ms = 0
    hand_over(cluster, right)
    record(0)
    replies = {record(1)}
    hand_over(cluster, wrong)
    for _ in range(20):
        replies |= {record(1), record(1)}
        cluster.pass_ms(10)
    assert replies == {b":1\r\n"}
