"""A shard's time can fall behind with its leader's clock. When it catches up, keys expire early."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.blocking.test_late_returns import cut_off
from tests.unit.node.expiry.test_clock_errors import HOUR_MS, OK, Cluster, hand_over
from tests.unit.node.harness import Client
from tests.unit.node.held_letters import key_in
from tests.unit.node.splits.test_splitting import split

pytestmark = [
    pytest.mark.slow,
    pytest.mark.parametrize(
        "behind_ms", [0, beyond("a leader whose clock is behind shortens times to live", HOUR_MS)]
    ),
]


def survives_a_change_of_leaders(cluster, shard=0):
    """Whether a new key with three seconds to live does."""
    client, key = Client(cluster, 1), key_in(cluster, shard)
    assert client.ask("SET", key, "v", "EX", "3") == OK
    cluster.move_leader(shard)
    return client.ask("EXISTS", key) == b":1\r\n"


def with_a_wrong_follower(behind_ms):
    cluster = Cluster()
    wrong = cluster.follower()
    cluster.clocks[wrong].ahead_ms = -behind_ms
    return cluster, wrong


def write_and_rest(cluster):
    assert Client(cluster, cluster.leader()).ask("SET", "x", "1") == OK
    cluster.pass_s(5)


def test_a_key_outlives_a_leader_that_has_restarted(behind_ms):
    cluster, wrong = with_a_wrong_follower(behind_ms)
    write_and_rest(cluster)
    cluster.stop(wrong)
    cluster.start(wrong)
    cluster.pass_s(1)
    hand_over(cluster, wrong)
    assert survives_a_change_of_leaders(cluster)


def test_a_key_outlives_the_first_leader_of_a_new_shard(behind_ms):
    cluster, wrong = with_a_wrong_follower(behind_ms)
    write_and_rest(cluster)
    hand_over(cluster, wrong)
    split(cluster)
    assert survives_a_change_of_leaders(cluster, 1)


def test_a_key_outlives_a_former_leader_that_has_caught_up_late(behind_ms):
    cluster = Cluster()
    wrong = cluster.leader()
    Client(cluster, wrong).ask("SET", "x", "0")
    hand_over(cluster, cluster.follower())
    cluster.clocks[wrong].ahead_ms = -behind_ms
    with cut_off(cluster, wrong):
        write_and_rest(cluster)
    cluster.pass_s(1)
    hand_over(cluster, wrong)
    assert survives_a_change_of_leaders(cluster)


def test_the_first_key_of_a_store_survives_when_the_clock_is_set(behind_ms):
    cluster = Cluster(size=1)
    cluster.stop(1)
    cluster.clocks[1].ahead_ms = -behind_ms
    cluster.start(1)
    cluster.settle()
    client = Client(cluster, 1)
    assert client.ask("SET", "k", "v", "EX", "1800") == OK
    cluster.clocks[1].ahead_ms = 0
    cluster.pass_ms(100)
    assert client.ask("EXISTS", "k") == b":1\r\n"
