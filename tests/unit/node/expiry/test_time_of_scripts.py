"""TIME in a script follows its shard again when the shard has lost the time of a wrong clock."""

import pytest

from quoit.data.scripts.cache import ScriptCache
from tests.unit.node.expiry.test_clock_errors import HOUR_MS, Cluster
from tests.unit.node.harness import Client
from tests.unit.node.held_letters import key_in
from tests.unit.node.splits.test_splitting import merge, split


def ahead_s(client, *keys):
    reply = client.ask("EVAL_RO", "return redis.call('TIME')[1] + 0", str(len(keys)), *keys)
    return int(reply[1:]) - client.cluster.clock.wall_ms() // 1000


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, 2], ids=["one-shard", "two-shards"])
def test_a_new_shard_does_not_get_the_time_of_one_that_had_its_slots(count):
    cluster = Cluster(size=1, shards=2)
    client, keys = Client(cluster, 1), [key_in(cluster, 1), key_in(cluster, 0)]
    slot = client.node.replicas[1].state.slot_low
    cluster.clocks[1].ahead_ms = HOUR_MS
    assert ahead_s(client, keys[0]) == 3600
    cluster.clocks[1].ahead_ms = 0
    merge(cluster)
    split(cluster, at=slot, child=2)
    assert [cluster.ahead_ms(shard) for shard in (0, 2)] == [0, 0]
    assert ahead_s(client, *keys[:count]) == 0


@pytest.mark.slow
@pytest.mark.only("paxos")
def test_a_write_all_follower_forgets_the_wrong_time_of_a_script():
    cluster = Cluster(quorum="all")
    follower = cluster.follower()
    client = Client(cluster, follower)
    cluster.pass_ms(200)
    cluster.clocks[follower].ahead_ms = HOUR_MS
    assert ahead_s(client, "k") == 3600
    cluster.clocks[follower].ahead_ms = 0
    assert ahead_s(client, "k") == 0


def test_moments_rise_after_one_from_a_clock_that_is_almost_a_second_ahead():
    scripts = ScriptCache()
    scripts.note_moment(5_999_999, 5000, 0)
    for expected_us in range(6_000_000, 6_000_005):
        scripts.moment_us = 0
        assert scripts.moment(5000, 0) == expected_us
