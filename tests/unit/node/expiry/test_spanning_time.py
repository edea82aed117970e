"""Scripts that use the same key get later and later values of TIME, whichever nodes run them."""

import pytest

from tests.unit.node.agreement.test_batches import key_of
from tests.unit.node.harness import Client, Cluster

NOTE = "local t = redis.call('TIME') redis.call('INCR', KEYS[#KEYS]) return t"


def moment(cluster, *shards):
    """The TIME of a script on one key of each of these shards. The first one's leader runs it."""
    client = Client(cluster, cluster.leader(shards[0]))
    keys = [key_of(cluster, shard) for shard in shards]
    seconds, part = client.ask("EVAL", NOTE, str(len(keys)), *keys).split(b"\r\n")[2:5:2]
    return int(seconds) * 1_000_000 + int(part)


@pytest.fixture
def cluster():
    cluster = Cluster(shards=2)
    if cluster.leader(0) == cluster.leader(1):
        cluster.move_leader(1)
    assert cluster.leader(0) != cluster.leader(1)
    cluster.pass_ms(50)
    return cluster


def test_scripts_of_different_coordinators_get_different_times(cluster):
    order = [(0,), (0,), (1, 0), (0,), (0, 1), (1,), (1,), (0, 1), (1, 0), (1, 0), (0,)]
    moments = [moment(cluster, *shards) for shards in order]
    assert moments == sorted(set(moments))


@pytest.mark.parametrize("wrong", [0, 1])
def test_a_shard_with_a_wrong_time_does_not_pass_it_on(cluster, wrong):
    replica = cluster.nodes[cluster.leader(wrong)].replicas[wrong]
    now_us = cluster.clock.wall_ms() * 1000
    cluster.clock.wall_shift_ms += 3_600_000
    replica.now_ms()
    cluster.clock.wall_shift_ms -= 3_600_000
    assert moment(cluster, wrong) > now_us + 3_000_000_000
    for shards in [(0, 1), (1, 0), (1 - wrong,)]:
        assert now_us <= moment(cluster, *shards) < now_us + 10_000
