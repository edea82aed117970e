"""Elections beside one voter whose messages take long in both directions."""

from collections import deque

import pytest

from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster

FAR = 3


def pass_with_far_voter(cluster, under_way, round_trip_ms, milliseconds):
    links = {link for near in (1, 2) for link in ((near, FAR), (FAR, near))}
    for _ in range(0, milliseconds, 20):
        while under_way and under_way[0][0] <= cluster.clock.us:
            _, source, target, payload = under_way.popleft()
            cluster.nodes[target].on_frame(source, payload)
        cluster.slow = links
        cluster.pass_ms(20, tick_ms=20)
        under_way.extend((cluster.clock.us + 500 * round_trip_ms, *one) for one in cluster.waiting)
        cluster.waiting = []


@pytest.mark.slow
@pytest.mark.only("paxos")
@pytest.mark.parametrize(
    ("quorum", "round_trip_ms"),
    [
        ("majority", 1_200),
        ("all", 400),
        beyond("the far voter elects itself before it hears of each new leader", "all", 1_200),
    ],
)
def test_a_shard_gets_a_leader_beside_a_far_voter(quorum, round_trip_ms):
    """raft-paxos-write-all.md states the limit."""
    cluster = Cluster(quorum=quorum)
    leader = cluster.leader()
    assert leader != FAR
    under_way = deque()
    pass_with_far_voter(cluster, under_way, round_trip_ms, 2_000)
    cluster.stop(leader)
    under_way = deque(frame for frame in under_way if frame[2] != leader)
    cluster.start(leader)
    pass_with_far_voter(cluster, under_way, round_trip_ms, 10_000)
    client = Client(cluster, 1)
    ticket = client.send("SET", "a", "1")
    pass_with_far_voter(cluster, under_way, round_trip_ms, 6_000)
    assert client.replies[ticket] == b"+OK\r\n"
