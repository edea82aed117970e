"""A majority that needs a lagging voter, on links that need several time-outs for what it lacks."""

from collections import defaultdict, deque

import pytest

from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster

LARGE = 100_000
CROSSING_US = 1_400_000
"""A value of 16 MiB needs this long at 100 Mbit/s."""


class SlowValues(Cluster):
    """A large frame needs `crossing_us`, and later frames on its link wait behind it.

    queues  (from, to) -> when each frame on that link arrives, and the frame
    """

    def __init__(self, **settings):
        self.crossing_us = 0
        self.queues = defaultdict(deque)
        super().__init__(**settings)

    def deliver(self, source, target, payload):
        queue = self.queues[source, target]
        begins_us = max(self.clock.us, queue[-1][0]) if queue else self.clock.us
        queue.append((begins_us + (self.crossing_us if len(payload) > LARGE else 0), payload))
        self._deliver_arrived(source, target)

    def _deliver_arrived(self, source, target):
        queue = self.queues[source, target]
        while queue and queue[0][0] <= self.clock.us:
            super().deliver(source, target, queue.popleft()[1])

    def run(self):
        for link in self.queues:
            self._deliver_arrived(*link)
        super().run()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("voters", "election_timeout_us"),
    [
        (3, 300_000),
        (5, 1_500_000),
        beyond("two voters replace each other before the entry of either arrives", 5, 300_000),
    ],
)
def test_a_shard_serves_again_although_its_majority_needs_a_voter_that_lacks_a_large_value(
    voters, election_timeout_us
):
    cluster = SlowValues(
        size=voters, replication_factor=voters, election_timeout_us=election_timeout_us
    )
    cluster.stop(voters)
    cluster.settle()
    leader = cluster.leader()
    assert Client(cluster, leader).ask("SET", "k", "v" * LARGE) == b"+OK\r\n"
    for number in [number for number in cluster.nodes if number != leader][: voters // 2]:
        cluster.stop(number)
    cluster.pass_s(4)
    cluster.crossing_us = CROSSING_US
    cluster.start(voters)
    cluster.pass_s(20)
    assert any(node.serving for node in cluster.nodes.values())
    assert Client(cluster, voters).ask("STRLEN", "k") == b":%d\r\n" % LARGE
