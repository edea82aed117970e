"""A shard that a wrong clock has put ahead stays ahead under its next leader."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.expiry.test_clock_errors import OK, Cluster, hand_over
from tests.unit.node.harness import Client


@pytest.mark.slow
@pytest.mark.parametrize("ahead_ms", [0, beyond("a new leader keeps the shard's time", 4000)])
def test_an_absolute_time_is_right_once_real_time_has_passed_the_last_write(ahead_ms):
    cluster = Cluster()
    client, clock = Client(cluster, 1), cluster.clocks[cluster.leader()]
    clock.ahead_ms = ahead_ms
    client.ask("SET", "x", "1")
    clock.ahead_ms = 0
    cluster.pass_s(5)
    hand_over(cluster, cluster.follower())
    assert client.ask("SET", "k", "v", "PXAT", str(clock.wall_ms() + 2000)) == OK
    assert client.ask("EXISTS", "k") == b":1\r\n"
